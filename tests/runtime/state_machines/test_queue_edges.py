"""Queues in a quiet group, behind many expired items, and with commands that no client sends."""

import msgspec
import pytest

from raycons.runtime.member.disk_space import adds_data
from raycons.runtime.state_machines.kv.commands import Failed
from raycons.runtime.state_machines.kv.coordination import (
    ClaimState,
    GetClaimState,
    RevokeLease,
    Take,
)
from raycons.runtime.state_machines.kv.format3 import ResumeClaim
from raycons.runtime.state_machines.kv.formats import AnyResults
from raycons.runtime.state_machines.kv.queues import table
from raycons.runtime.state_machines.kv.queues.messages import (
    Disposition,
    ExtendClaims,
    FinishItems,
    ItemState,
    RejectItems,
    ReplaceSchedule,
    RetryOrDiscard,
    SetPaused,
    SetSchedule,
)

from .test_leases import SECOND_US
from .test_queue_options import Work
from .test_queues import JOBS


def test_a_change_of_leader_adds_little_to_a_delay_in_a_quiet_group() -> None:
    work = Work()
    item_id = work.put(b"a", after_us=100 * SECOND_US)
    logged_us, index = work.now_us, work.index
    for _ in range(95):
        before = work.index
        work.pass_time(SECOND_US)
        logged_us = work.now_us if work.index > before else logged_us
    assert work.index - index < 10
    work.now_us = logged_us  # where the next leader's time begins
    work.restart()
    work.pass_time(10 * SECOND_US)
    assert work.stage(item_id) is ItemState.FREE
    work.do(RevokeLease(work.worker))
    assert work.machine.due_command(work.now_us + 1000 * SECOND_US) is None


@pytest.mark.parametrize("discards", [False, True])
def test_a_claim_that_waits_behind_expired_items_is_served_when_they_are_gone(
    discards: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(table, "_MAX_TIMED", 2)
    work = Work()
    last = work.put(b"old", b"old", b"old", expires_us=1) + 2
    work.put(b"new")
    work.now_us += 1
    assert work.do(Take(work.worker, 1, JOBS)) == ClaimState(0, True)
    if discards:
        work.do(RetryOrDiscard(JOBS, (last,), retry=False))
    else:
        assert work.do(Take(work.worker, 2, JOBS, waits=False)) == ClaimState(0, False)
    assert work.ask(GetClaimState(work.worker, 1)).item.value == b"new"


def test_the_pause_of_a_queue_without_items_survives_a_restart() -> None:
    work = Work()
    assert [work.do(SetPaused(JOBS, True), version=5).ended for _ in range(2)] == [True, False]
    work.restart()
    work.put(b"a")
    assert work.do(Take(work.worker, 1, JOBS)) == ClaimState(0, True)
    assert work.do(SetPaused(JOBS, False), version=5).ended
    assert work.ask(GetClaimState(work.worker, 1)).item.value == b"a"


def test_an_extended_claim_ends_later_also_after_a_restart() -> None:
    work = Work()
    limited, unlimited = work.put(b"a"), work.put(b"b")
    work.do(Take(work.worker, 1, JOBS, True, 2 * SECOND_US))
    work.do(Take(work.worker, 2, JOBS))
    claims = tuple((work.worker, number) for number in (1, 2, 3))
    assert isinstance(work.do(ExtendClaims(claims, -1), version=6), Failed)
    assert work.do(ExtendClaims(claims, 5 * SECOND_US), version=6).ended
    assert not work.do(ExtendClaims(claims, SECOND_US), version=6).ended, "it never shortens"
    work.restart()
    work.pass_time(4 * SECOND_US)
    assert work.stage(limited) is ItemState.TAKEN
    work.pass_time(2 * SECOND_US)
    assert (work.stage(limited), work.stage(unlimited)) == (ItemState.FREE, ItemState.TAKEN)


def test_an_error_that_is_no_text_is_refused() -> None:
    work = Work()
    body = msgspec.msgpack.encode([FinishItems(work.worker, (1,), Disposition.FAILED, error="why")])
    answer = work.apply(body.replace(b"why", b"\xff\xff\xff"))
    assert isinstance(msgspec.msgpack.decode(answer, type=AnyResults)[0], Failed)


def test_a_claim_is_not_resumed_under_the_lease_that_this_would_end() -> None:
    work = Work()
    work.put(b"a")
    token = work.do(Take(work.worker, 1, JOBS)).token
    assert isinstance(work.do(ResumeClaim(work.worker, 2, work.worker, token)), Failed)


def test_full_disks_accept_small_results_also_for_many_items() -> None:
    assert not adds_data(FinishItems(1, tuple(range(32)), Disposition.DONE, (b"r" * 200,) * 32))
    assert adds_data(FinishItems(1, (1, 2), Disposition.DONE, (None, b"r" * 5000)))
    assert not adds_data(RejectItems(1, (1,), Disposition.FAILED, (), "why"))


@pytest.mark.parametrize("kind", [SetSchedule, ReplaceSchedule])
def test_full_disks_refuse_a_schedule(kind: type[SetSchedule]) -> None:
    assert adds_data(kind(JOBS, b"nightly", b"rule", 0, b"value"))
