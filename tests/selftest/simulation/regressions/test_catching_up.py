"""A member that was away catches up with one snapshot, while a client keeps writing."""

import itertools
from collections.abc import Callable
from typing import Any

import pytest

from raycons.config import MemberSettings, Roles
from raycons.consensus.messages import SnapshotChunk
from raycons.runtime.member.storage.log_size import FAR_TOO_LONG, LOG_PER_SNAPSHOT_BYTE
from raycons.selftest.simulation.members import VirtualMember

from .group import Group

KEYS, VALUE_BYTES = 300, 1000
STATE_BYTES = KEYS * VALUE_BYTES
LOG_LIMIT_BYTES = 6000
SETUPS: dict[str, dict[str, Any]] = {
    "raft": {},
    "multipaxos": {"protocol": "multipaxos", "window": 5},
    "separate roles": {"protocol": "multipaxos", "window": 5, "roles": Roles(proxies=1)},
}

pytestmark = pytest.mark.slow


class Comeback(Group):
    """A group whose member `away` has just restarted, 40 ms away and far behind every log."""

    def __init__(self, setup: str) -> None:
        member = MemberSettings(
            log_limit_bytes=LOG_LIMIT_BYTES, snapshot_chunk_bytes=500, write_behind_s=0.02
        )
        super().__init__(member=member, keep_revisions=50, **SETUPS[setup])
        self._numbers = itertools.count()
        leader = self.await_leader()
        self.away = next(it for it in self.replicas() if it.duty.applies and it is not leader)
        self.away.crash()
        for _ in range(KEYS):
            self.write()
        self.delay(self.away, 0.04)
        self.away.restart()

    def replicas(self) -> list[VirtualMember]:
        return [it for it in self.members.values() if isinstance(it, VirtualMember) and it.running]

    def write(self) -> None:
        number = next(self._numbers)
        result = self.put(b"k%d" % (number % KEYS), (b"%d" % number).ljust(VALUE_BYTES))
        assert not isinstance(result, Exception), result

    def write_until(self, is_done: Callable[[], bool], every_s: float = 0.005) -> None:
        for _ in range(600):
            if is_done():
                return
            self.write()
            self.wait(every_s)
        raise AssertionError(f"not within 600 writes: {status(self.away)}")

    def write_for(self, seconds: float, every_s: float = 0.005) -> None:
        end = self.client.now + seconds
        self.write_until(lambda: self.client.now >= end, every_s)

    def is_midway(self) -> bool:
        return bool(status(self.away)["snapshot_bytes_moved"] > STATE_BYTES // 3)

    def has_caught_up(self) -> bool:
        return bool(status(self.away)["applied"] > status(self.await_leader())["commit"] - 10)

    def sender(self) -> VirtualMember:
        with_state = (it for it in self.replicas() if it.duty.applies)
        return max(with_state, key=lambda it: it.sent[SnapshotChunk])

    def assert_one_snapshot_suffices(self) -> None:
        self.write_until(self.has_caught_up)
        self.write_for(0.5)
        assert self.has_caught_up()
        assert status(self.away)["snapshots_installed"] == 1


def status(member: VirtualMember) -> dict[str, Any]:
    assert member.engine is not None
    return member.engine.status(member.now)


@pytest.fixture(params=SETUPS)
def group(request: pytest.FixtureRequest) -> Comeback:
    return Comeback(request.param)


def test_one_snapshot_suffices_under_writes(group: Comeback) -> None:
    term = status(group.await_leader())["term"]
    group.assert_one_snapshot_suffices()
    assert status(group.await_leader())["term"] == term
    assert status(group.sender())["snapshot_bytes_moved"] < 1.5 * STATE_BYTES


def test_one_snapshot_suffices_though_the_leader_changes_midway(group: Comeback) -> None:
    group.write_until(group.is_midway)
    leader = group.await_leader()
    others = (it for it in group.replicas() if it not in (leader, group.away))
    successor = next(it for it in others if it.duty == leader.duty)
    group.transfer_leadership(successor)
    group.write_until(lambda: successor.is_leader)
    assert not status(group.away)["snapshots_installed"]
    group.assert_one_snapshot_suffices()


def test_one_snapshot_suffices_though_its_sender_crashes_midway(group: Comeback) -> None:
    group.write_until(group.is_midway)
    sender = group.sender()
    sender.crash()
    group.wait(0.1)
    sender.restart()
    group.assert_one_snapshot_suffices()


@pytest.mark.parametrize("setup", ["raft", "multipaxos"])
def test_a_member_that_needs_a_snapshot_leaves_the_election_to_the_others(setup: str) -> None:
    group = Comeback(setup)
    group.write_until(group.is_midway)
    group.delay(group.away, 0.0)
    group.wait(0.03)
    campaigns = group.events["became-candidate"]
    group.await_leader().crash()
    assert group.await_leader() is not group.away
    assert group.events["became-candidate"] == campaigns + 1


def test_one_snapshot_suffices_though_its_receiver_pauses_after_it(group: Comeback) -> None:
    group.write_until(lambda: status(group.away)["snapshots_installed"])
    group.away.pause()
    group.write_for(0.7)
    group.away.resume()
    group.assert_one_snapshot_suffices()


def test_the_sender_keeps_nothing_for_a_receiver_that_has_stalled(group: Comeback) -> None:
    group.write_until(group.is_midway)
    sender = group.sender()
    group.isolate(group.away)
    group.write_for(3.0, every_s=0.1)
    assert status(sender)["log_bytes"] > FAR_TOO_LONG * LOG_LIMIT_BYTES
    group.write_for(3.0, every_s=0.1)
    assert status(sender)["log_bytes"] < 2 * LOG_LIMIT_BYTES
    assert sender.engine is not None and not sender.engine._streams.in_use


def test_the_log_for_a_receiver_is_bounded_by_what_it_has_received(group: Comeback) -> None:
    group.write_until(group.is_midway)
    sender = group.sender()
    group.isolate(group.away)
    extra_bytes = LOG_PER_SNAPSHOT_BYTE * status(group.away)["snapshot_bytes_moved"]
    for _ in range(KEYS):
        group.write()
        assert status(sender)["log_bytes"] < (FAR_TOO_LONG + 2) * LOG_LIMIT_BYTES + extra_bytes


def test_a_member_without_room_waits_with_its_old_state(group: Comeback) -> None:
    group.write_until(lambda: group.away.engine is not None)
    engine = group.away.engine
    assert engine is not None
    engine.set_free_space(STATE_BYTES // 2, 1000)
    group.write_for(2.0, every_s=0.1)
    assert status(group.away)["declines_snapshot"]
    assert not status(group.away)["snapshot_bytes_moved"]
    engine.set_free_space(10 * STATE_BYTES, 1000)
    group.assert_one_snapshot_suffices()
