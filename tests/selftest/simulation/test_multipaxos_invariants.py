"""The invariants about the values that MultiPaxos may propose."""

import msgspec
import pytest

from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.consensus.contract import Entry, EntryKind, HardState, PersistAccepted, Proposal
from raycons.consensus.paxos.multipaxos.ballots import Ballot, ballot_of, owner_of
from raycons.consensus.paxos.multipaxos.messages import Accept
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.world import Violation
from raycons.selftest.simulation.checks.multipaxos_disk_mirror import MultiPaxosDiskMirror
from raycons.selftest.simulation.checks.multipaxos_invariants import MultiPaxosInvariants

FIRST, SECOND, THIRD = ballot_of(1, 3), ballot_of(2, 2), ballot_of(3, 1)
VOTERS, JOINER = (1, 2, 3), 4


def entry(ballot: Ballot) -> Entry:
    return Entry(1, ballot, EntryKind.COMMAND, 0, 1, 0, b"of %d" % ballot)


def write(disk: MultiPaxosDiskMirror, number: int, promised: Ballot, *accepted: Proposal) -> None:
    disk.persist(PersistAccepted(number, accepted, HardState(promised)))
    disk.on_write_submitted(number, number)
    disk.on_synced(number)


def two_promised(first_reached: ReplicaId, second_reached: ReplicaId) -> MultiPaxosInvariants:
    """Two leaders each got one replica to accept; 1, 3 and the joiner then promise a third."""
    invariants = MultiPaxosInvariants()
    voters = Configuration(tuple(Peer(id, 0, Role.VOTER) for id in VOTERS), 5, window=8)
    disks = {id: invariants.on_store_created(id, voters) for id in VOTERS}
    disks[JOINER] = invariants.on_store_created(JOINER, Configuration((), 1))
    for number, ballot, reached in ((1, FIRST, first_reached), (3, SECOND, second_reached)):
        for disk in disks.values():
            write(disk, number, ballot)
        invariants.on_sent(owner_of(ballot), reached, Accept(ballot, (entry(ballot),), 0))
        write(disks[reached], number + 1, ballot, Proposal(ballot, entry(ballot)))
    for id in (1, 3, JOINER):
        write(disks[id], 5, THIRD)
    return invariants


def test_a_later_value_is_safe_though_only_a_joiner_reports_it() -> None:
    invariants = two_promised(first_reached=3, second_reached=JOINER)
    invariants.on_sent(1, 2, Accept(THIRD, (entry(SECOND),), 0))


def test_an_earlier_value_that_a_joiner_reports_is_unsafe() -> None:
    invariants = two_promised(first_reached=JOINER, second_reached=3)
    with pytest.raises(Violation, match="safe-value"):
        invariants.on_sent(1, 2, Accept(THIRD, (entry(FIRST),), 0))


def test_the_leaders_own_value_is_unsafe_if_a_quorum_reports_another() -> None:
    invariants = two_promised(first_reached=3, second_reached=JOINER)
    with pytest.raises(Violation, match="safe-value"):
        invariants.on_sent(1, 2, Accept(THIRD, (entry(THIRD),), 0))


def test_a_configuration_that_is_only_accepted_may_come_into_force() -> None:
    voters = Configuration(tuple(Peer(id, 0, Role.VOTER) for id in VOTERS), 5, window=8)
    fewer = Configuration(voters.peers[:2], 5, window=8)
    disk = MultiPaxosInvariants().on_store_created(1, voters)
    change = Entry(1, FIRST, EntryKind.CONFIGURATION, 0, 1, 0, msgspec.msgpack.encode(fewer))
    write(disk, 1, FIRST, Proposal(FIRST, change))
    assert disk.logged_configurations == [(0, voters), (1, fewer)]
    disk.on_recovered(disk.base, [Proposal(FIRST, change)], [(0, voters)], FIRST)
    assert disk.logged_configurations == [(0, voters), (1, fewer)]
    write(disk, 2, SECOND, Proposal(SECOND, entry(SECOND)))
    assert disk.logged_configurations == [(0, voters)]
