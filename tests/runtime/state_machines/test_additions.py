"""What format 3 added: work that is finished late, items with keys, and the blame of one item."""

import pytest

from raycons.runtime.state_machines.kv.commands import Failed, FailureCode
from raycons.runtime.state_machines.kv.coordination import (
    Claim,
    ClaimState,
    Pushed,
    Release,
    RetryOrDiscardAll,
    RevokeLease,
    Take,
)
from raycons.runtime.state_machines.kv.format3 import PushDeduplicated, ResumeClaim, TakeAnother
from raycons.runtime.state_machines.kv.queues import idempotency_keys
from tests.runtime.state_machines.dict_state import rows
from tests.runtime.state_machines.test_leases import SECOND_US, TTL_US, Group
from tests.runtime.state_machines.test_queues import JOBS, Queue


@pytest.fixture
def group() -> Queue:
    return Queue()


def resumed(group: Group, former: int, token: int) -> int:
    """The token of a claim that is resumed under a new lease; 0: it cannot be."""
    claimed = group.do(ResumeClaim(group.lease(), 1, former, token))
    assert isinstance(claimed, ClaimState)
    assert not claimed.waits
    return claimed.token


def test_a_lock_that_lapsed_is_resumed_if_nobody_had_it_since(group: Queue) -> None:
    owner, other = group.lease(), group.lease()
    token = group.token(owner)
    group.do(RevokeLease(owner))
    assert resumed(group, owner, token) > token
    assert group.token(other) == 0  # it waits
    assert resumed(group, owner, token) == 0  # once


def test_a_lock_that_somebody_had_since_is_not_resumed_though_it_is_free(group: Queue) -> None:
    owner, other = group.lease(), group.lease()
    token = group.token(owner)
    group.do(RevokeLease(owner))
    assert group.token(other) > token
    group.do(Release(other, 1))
    assert resumed(group, owner, token) == 0


def test_an_expired_holder_cannot_resume_ahead_of_a_waiter(group: Queue) -> None:
    owner, other = group.lease(), group.lease()
    token = group.token(owner)
    assert group.token(other) == 0
    assert resumed(group, owner, token) == 0  # which also ends the former lease
    assert group.token(other) > token


def test_a_released_lock_is_not_resumed(group: Queue) -> None:
    owner = group.lease()
    token = group.token(owner)
    group.do(Release(owner, 1))
    assert resumed(group, owner, token) == 0


def test_a_late_copy_resumes_nothing(group: Queue) -> None:
    owner, successor = group.lease(), group.lease()
    token = group.token(owner)
    group.do(RevokeLease(owner))
    resume = ResumeClaim(successor, 1, owner, token)
    first = group.do(resume)
    assert group.do(resume) == first
    group.do(Release(successor, 1))
    assert group.do(resume) == ClaimState(0, False)


def test_each_holder_of_a_semaphore_can_resume(group: Queue) -> None:
    owners = [group.lease() for _ in range(2)]
    seats = [group.do(Claim(owner, 1, b"seats", 1, 2)) for owner in owners]
    for owner in owners:
        group.do(RevokeLease(owner))
    for owner, seat in zip(owners, seats, strict=True):
        assert isinstance(seat, ClaimState)
        assert resumed(group, owner, seat.token) > 0


@pytest.mark.parametrize("most", [0, 1])
def test_an_item_whose_work_was_finished_late_leaves_the_queue(group: Queue, most: int) -> None:
    group.push(b"a", b"b")
    owner, successor = group.lease(), group.lease()
    taken = group.do(Take(owner, 1, JOBS, True, 0, most))
    assert isinstance(taken, ClaimState)
    group.do(RevokeLease(owner))
    assert group.length() == ((2, 0, 0) if most == 0 else (1, 0, 1))
    group.restart()
    again = group.do(ResumeClaim(successor, 1, owner, taken.token))
    assert isinstance(again, ClaimState)
    assert again.item == taken.item
    assert group.length() == (1, 1, 0)
    group.do(Release(successor, 1, done=True))
    assert group.length() == (1, 0, 0)
    assert group.take(successor, 2) == b"b"


def test_an_item_that_another_worker_took_or_that_was_discarded_is_lost(group: Queue) -> None:
    group.push(b"a")
    owner, other = group.lease(), group.lease()
    taken = group.do(Take(owner, 1, JOBS, True, 0, 1))
    assert isinstance(taken, ClaimState)
    group.do(RevokeLease(owner))
    group.do(RetryOrDiscardAll(JOBS, retry=False))
    assert resumed(group, owner, taken.token) == 0
    group.push(b"b")
    taken = group.do(Take(other, 1, JOBS))
    assert isinstance(taken, ClaimState)
    group.do(RevokeLease(other))
    assert group.take(group.lease()) == b"b"
    assert resumed(group, other, taken.token) == 0


def test_entries_of_the_released_format_note_no_lapsed_claims(group: Queue) -> None:
    owner = group.lease()
    group.token(owner)
    before = rows(group.state)
    group.do(RevokeLease(owner), version=2)
    assert len(rows(group.state)) == len(before) - 2  # the lease and its claim


# --- keys -----------------------------------------------------------------------------------------


def test_an_item_enters_its_queue_once_and_is_known_after_its_end(group: Queue) -> None:
    put = PushDeduplicated(JOBS, b"a", b"order 7")
    pushed = group.do(put)
    assert isinstance(pushed, Pushed)
    assert pushed.item_id > 0
    assert group.do(put) == Pushed(0)
    assert group.do(PushDeduplicated(b"queue/others", b"a", b"order 7")) != Pushed(0)
    lease = group.lease(TTL_US * 10**6)
    assert group.take(lease) == b"a"
    group.restart()
    group.do(Release(lease, 1))
    assert group.take(lease, 2) == b"a"
    group.do(Release(lease, 2, done=True))
    group.now_us += idempotency_keys.RETENTION_US
    assert group.do(put) == Pushed(0)
    group.now_us += SECOND_US
    group.do(PushDeduplicated(JOBS, b"b", b"order 8"))  # this removes the old key
    assert group.do(put) != Pushed(0)


def test_an_item_without_a_key_is_refused_as_keyed(group: Queue) -> None:
    refused = group.do(PushDeduplicated(JOBS, b"a", b""))
    assert isinstance(refused, Failed)
    assert refused.reason is FailureCode.INVALID


# --- blame ----------------------------------------------------------------------------------------


def batch(group: Queue, lease: int, number: int, size: int, most: int) -> list[bytes]:
    """Take items together; the numbers of their claims begin with `number`."""
    first = group.take(lease, number, most=most)
    others = [group.do(TakeAnother(lease, number + 1 + n, JOBS, number)) for n in range(size - 1)]
    items = [each.item for each in others if isinstance(each, ClaimState)]
    return [value for value in (first, *(item and item.value for item in items)) if value]


def give_back(group: Queue, lease: int, number: int, size: int) -> None:
    for each in range(number, number + size):
        group.do(Release(lease, each))


@pytest.mark.parametrize("most", [1, 2, 5])
def test_returned_items_come_back_one_by_one_and_only_the_guilty_is_dead_lettered(
    group: Queue, most: int
) -> None:
    group.push(b"a", b"guilty", b"c")
    lease = group.lease()
    assert batch(group, lease, 1, 32, most) == [b"a", b"guilty", b"c"]
    give_back(group, lease, 1, 3)
    group.push(b"d", b"e")
    number, done = 100, []
    while group.length()[0]:
        number += 100
        taken = batch(group, lease, number, 32, most)
        if b"guilty" in taken:
            assert taken == [b"guilty"]
            group.do(Release(lease, number))
            continue
        done.append(taken)
        for each in range(len(taken)):
            group.do(Release(lease, number + each, done=True))
    assert done == [[b"a"], [b"c"], [b"d", b"e"]]
    assert group.length() == (0, 0, 1)


def test_nothing_is_taken_beside_a_claim_that_waits(group: Queue) -> None:
    lease = group.lease()
    assert batch(group, lease, 1, 3, 5) == []
    group.push(b"a", b"b")
    assert group.length() == (1, 1, 0)
