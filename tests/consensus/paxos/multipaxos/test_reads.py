"""When a MultiPaxos leader may serve a read."""

import pytest

from raycons.consensus.configuration import Duty
from raycons.consensus.contract import ReadReady
from raycons.consensus.messages import ReadIndex, ReadIndexReply
from raycons.consensus.paxos.multipaxos.ballots import ballot_of
from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    HeartbeatReply,
)
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica

from .group import voters
from .single import elect, propose, sends, started, sync
from .test_apart import ACCEPTORS, founders
from .test_replica import LOW, NOW, entry

LEASE_S = 2.0


def served(one: MultiPaxosReplica) -> list[int]:
    """The slots at which reads have become ready."""
    return [effect.index for effect in one.drain(NOW) if isinstance(effect, ReadReady)]


@pytest.mark.parametrize("lease_s", [0.0, LEASE_S])
def test_a_read_waits_for_the_last_slot_that_an_earlier_leader_proposed(lease_s: float) -> None:
    one = started(voters(1, lease_s=lease_s))
    one.receive(2, Accept(LOW, (entry(1, LOW),), 0), NOW)
    elect(one).read(7, NOW)
    assert served(one) == []
    sync(one)
    assert served(one) == [1]


def test_a_lease_ends_when_the_leader_asks_a_successor_to_campaign() -> None:
    one = elect(started(voters(1, 2, 3, lease_s=LEASE_S)), 2)
    one.receive(2, HeartbeatReply(one.term, one.rounds.newest, LEASE_S, 0, 0), NOW)
    one.read(7, NOW)
    assert served(one) == [0]
    assert one.transfer(2, NOW) is None
    one.read(8, NOW)
    assert served(one) == []


def test_an_echo_of_an_earlier_ballot_confirms_no_read() -> None:
    """After a restart, the leader reuses the numbers of its rounds."""
    one = elect(started(), 2)
    one.read(7, NOW)
    one.drain(NOW)
    one.receive(2, HeartbeatReply(ballot_of(0, 1), one.rounds.newest, 0.0, 0, 0), NOW)
    assert served(one) == []
    one.receive(2, HeartbeatReply(one.term, one.rounds.newest, 0.0, 0, 0), NOW)
    assert served(one) == [0]


def test_an_acceptor_whose_disk_lost_slots_confirms_no_read() -> None:
    """It may also have lost its promise to a later leader."""
    one = elect(started(), 2)
    propose(one, b"a")
    one.receive(2, Accepted(one.term, ((1, 1),), 0), NOW)
    one.read(7, NOW)
    one.drain(NOW)
    one.receive(2, HeartbeatReply(one.term, one.rounds.newest, 0.0, decided=0, last=0), NOW)
    assert served(one) == []


def test_a_replica_that_does_not_lead_refuses_to_name_a_slot() -> None:
    one = started(decided=5)
    one.receive(2, ReadIndex(0, 7), NOW)
    assert [send.message for send in sends(one, ReadIndexReply)] == [ReadIndexReply(0, 7, 0)]


def test_a_window_full_of_commands_does_not_block_reads() -> None:
    one = elect(started(founders(), duty=Duty.PROPOSER), *ACCEPTORS)
    propose(one, *[b"x"] * one.window)
    one.read(7, NOW)
    one.drain(NOW)
    for id in ACCEPTORS:
        one.receive(id, HeartbeatReply(one.term, one.rounds.newest, 0.0, 0, 0), NOW)
    assert served(one) == [one.window]
