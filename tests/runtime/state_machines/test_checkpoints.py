"""Replicated time passes in a quiet group, however often its leader changes."""

from collections.abc import Callable

import msgspec
import pytest

from raycons.runtime.state_machines.kv.commands import Failed, Put
from raycons.runtime.state_machines.kv.coordination import Claim, PutAttached, RevokeLease
from raycons.runtime.state_machines.kv.formats import AnyResults
from raycons.runtime.state_machines.kv.queues.messages import ItemState

from .test_leases import SECOND_US, Group
from .test_queue_options import Work

WAIT_US = 100 * SECOND_US
HasEnded = Callable[[], bool]


def a_key(work: Work) -> HasEnded:
    work.do(PutAttached(Put(b"k", b"1"), ttl_us=WAIT_US))
    return lambda: work.get(b"k") is None


def a_lease(work: Work) -> HasEnded:
    work.do(PutAttached(Put(b"k", b"1"), lease=work.lease(WAIT_US)))
    return lambda: work.get(b"k") is None


def a_time_limit_of_a_claim(work: Work) -> HasEnded:
    work.do(Claim(work.lease(1000 * WAIT_US), 1, b"lock", at_most_us=WAIT_US))
    revision = work.machine.revision
    work.do(Claim(work.lease(1000 * WAIT_US), 1, b"lock"))
    return lambda: work.machine.revision > revision


def a_delay(work: Work) -> HasEnded:
    place = work.put(b"a", after_us=WAIT_US)
    return lambda: work.stage(place) is ItemState.FREE


@pytest.mark.parametrize("begin", [a_key, a_lease, a_time_limit_of_a_claim, a_delay])
@pytest.mark.parametrize("term_s", [2, 8, 16, 60])
def test_a_change_of_leader_loses_at_most_ten_seconds_and_half_the_term(
    begin: Callable[[Work], HasEnded], term_s: int
) -> None:
    work = Work()
    work.do(RevokeLease(work.worker))  # so that nothing else expires
    has_ended, passed_s = begin(work), 0
    recorded_us = work.now_us
    while not has_ended():
        if passed_s % term_s == 0:
            work.now_us = recorded_us  # where the next leader's time begins
            work.machine.leader_changed()
        index = work.index
        work.pass_time(SECOND_US)
        recorded_us = work.now_us if work.index > index else recorded_us
        passed_s += 1
        assert passed_s <= 101 + passed_s // term_s * min(10, term_s / 2)
    assert passed_s >= 100


def test_a_group_writes_few_checkpoints_and_none_while_nothing_expires() -> None:
    group = Group()
    lease = group.lease(1000 * WAIT_US)
    group.machine.leader_changed()
    for _ in range(1000):
        group.pass_time(SECOND_US)
    assert group.index < 110
    group.do(RevokeLease(lease))
    assert group.machine.due_command(group.now_us + WAIT_US) is None


def test_a_group_of_the_first_format_with_leases_can_decode_a_checkpoint() -> None:
    group = Group()
    group.do(PutAttached(Put(b"k", b"1"), ttl_us=WAIT_US), version=2)
    group.now_us += 10 * SECOND_US
    body = group.machine.due_command(group.now_us)
    assert body is not None
    (result,) = msgspec.msgpack.decode(group.apply(body, version=2), type=AnyResults)
    assert not isinstance(result, Failed)
    assert group.machine.due_command(group.now_us) is None
