"""Entries that are chosen after their leader was deposed: their effect, and their time."""

import pytest
from msgspec.msgpack import encode
from msgspec.structs import replace

from raycons.consensus.configuration import Duty
from raycons.consensus.contract import (
    Apply,
    Entry,
    EntryKind,
    InstallSnapshot,
    Proposal,
    SnapshotMeta,
)
from raycons.consensus.messages import SnapshotChunk
from raycons.consensus.paxos.multipaxos.ballots import DECIDED, ballot_of
from raycons.consensus.paxos.multipaxos.messages import Accept, Accepted, Chosen, Heartbeat
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica

from .group import Group, voters
from .single import FIVE, THREE, campaign, elect, promise, sends, started, sync
from .test_replica import NOW

SECOND = 1_000_000
OLD, NEW = ballot_of(1, 2), ballot_of(2, 3)


def command(slot: int, ballot: int, time_s: int, version: int = 7) -> Entry:
    return Entry(slot, ballot, EntryKind.COMMAND, 0, version, time_s * SECOND, b"command")


def applied(one: MultiPaxosReplica, *entries: Entry) -> list[Entry]:
    """What the replica applies once these entries are chosen, and other members keep them."""
    last = entries[-1].index
    one.receive(3, Chosen(entries, last), NOW)
    one.receive(3, Heartbeat(NEW, last, 1, 1, last, last), NOW)
    return [entry for it in one.drain(NOW) if isinstance(it, Apply) for entry in it.entries]


def stamp_s(one: MultiPaxosReplica, after_s: int) -> float:
    """The time of a command that the leader sends at once, this long after its election."""
    one.propose(b"own", 0, 7, NOW + after_s)
    time_us: int = sends(one, Accept)[-1].message.entries[-1].time_us
    sync(one)
    return time_us / SECOND


def choose(one: MultiPaxosReplica, slot: int, after_s: int) -> None:
    one.receive(2, Accepted(one.term, ((slot, slot),), 0), NOW + after_s)
    assert one.commit == slot


def successor(*reported: Entry) -> MultiPaxosReplica:
    """A leader after `NEW`, whose phase 1 has found these entries."""
    one = started()
    one.receive(3, Heartbeat(NEW, 0, 1, 1), NOW)
    promise(campaign(one), 2, *(Proposal(entry.term, entry) for entry in reported))
    sync(one)
    return one


every_duty = pytest.mark.parametrize("duty", [it for it in Duty if it != Duty.PROXY])


@every_duty
def test_entries_behind_a_higher_ballot_are_void(duty: Duty) -> None:
    log = command(1, NEW, 2), command(2, OLD, 19), command(3, OLD, 20), command(4, NEW, 3)
    void = [Entry(slot, NEW, EntryKind.NOOP, 0, 1, 2 * SECOND, b"") for slot in (2, 3)]
    assert applied(started(duty=duty), *log) == [log[0], *void, log[3]]


def test_a_log_of_format_6_replays_as_in_the_releases_that_wrote_it() -> None:
    log = command(1, NEW, 2, 6), command(2, OLD, 19, 6), command(3, NEW, 3, 6)
    *unchanged, last = applied(started(), *log)
    assert unchanged == [*log[:2]]
    assert (last.kind, last.time_us) == (EntryKind.COMMAND, 19 * SECOND)


@every_duty
@pytest.mark.parametrize(("slot", "newest"), [(2, 1), (9, 1), (10, 10)])
def test_a_change_is_void_until_the_previous_one_is_in_force(
    duty: Duty, slot: int, newest: int
) -> None:
    log = [command(each, OLD, 0, 6) for each in range(1, slot + 1)]
    for place in (0, -1):
        log[place] = replace(log[place], kind=EntryKind.CONFIGURATION, data=encode(FIVE))
    one = started(duty=duty)
    changes = [it.index for it in applied(one, *log) if it.kind == EntryKind.CONFIGURATION]
    assert changes[-1] == one.configuration_index == newest


@every_duty
def test_a_snapshot_carries_what_makes_later_entries_void(duty: Duty) -> None:
    one = started(duty=duty)
    meta = SnapshotMeta((5, NEW), 2 * SECOND, THREE, 0, ((4, FIVE),))
    one.receive(3, SnapshotChunk(NEW, 77, meta, 0, b"", True), NOW)
    change = replace(command(7, NEW, 1), kind=EntryKind.CONFIGURATION, data=encode(THREE))
    entries = applied(one, command(6, OLD, 19), change)
    assert [(it.kind, it.time_us) for it in entries] == [(EntryKind.NOOP, 2 * SECOND)] * 2


def test_a_void_change_in_the_snapshot_of_an_older_acceptor_is_dropped() -> None:
    one = started(duty=Duty.ACCEPTOR)
    meta = SnapshotMeta((5, NEW), 0, THREE, 0, ((4, FIVE), (5, THREE)))
    one.receive(3, SnapshotChunk(NEW, 77, meta, 0, b"", True), NOW)
    [stored] = [it.meta for it in one.drain(NOW) if isinstance(it, InstallSnapshot)]
    assert (one.configuration, stored.upcoming) == (FIVE, ((4, FIVE),))


def test_the_proposals_of_an_idle_leader_return_without_its_time() -> None:
    group = Group(replace(voters(1, 2, 3), version=7))

    def propose(leader: int, data: bytes) -> None:
        group[leader].propose(data, 0, 7, group.now)
        group.run()

    group.elect(1)
    propose(1, b"first")
    group.cut_off(1)
    group.now += 18
    propose(1, b"overwritten")
    propose(1, b"revived")
    group.restart(1)
    group.elect(2)
    propose(2, b"with a time to live")
    group.cut_off(2)
    group.now += 3
    group.elect(3)
    propose(3, b"last")
    assert group[3].log.slice(3, 3, 1)[0].data == b"revived", "a chosen value never changes"
    assert group.data(3) == [b"first", b"with a time to live", b"last"]
    assert group.nodes[3].applied[-1].time_us == 0


def test_behind_an_open_slot_time_advances_only_after_the_leaders_first_commit() -> None:
    one = successor()
    assert [stamp_s(one, 10), stamp_s(one, 11)] == [10, 0]
    choose(one, 1, 12)
    assert stamp_s(one, 13) == 11
    choose(one, 2, 15)
    assert stamp_s(one, 16) == 14, "later commits cost no time"


def test_a_leader_counts_from_a_reported_time_only_once_it_is_chosen() -> None:
    one = successor(command(1, OLD, 19))
    assert stamp_s(one, 1) == 0
    choose(one, 1, 2)
    assert stamp_s(one, 3) == 19
    assert one.replicated_time_us(NOW + 3) == 20 * SECOND


def test_the_clock_does_not_stall_after_a_leap_in_format_6() -> None:
    one = successor(command(2, OLD, 19, 6))
    choose(one, 1, 1)
    choose(one, 2, 1)
    assert stamp_s(one, 2) == 20


def test_a_leader_whose_entries_would_be_void_takes_a_higher_ballot() -> None:
    one = elect(started(), 2)
    promise(one, 3, Proposal(DECIDED, command(1, NEW, 0)))
    assert one.role == "follower"
    assert campaign(one).term > NEW
