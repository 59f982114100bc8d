"""Phase 2: what an acceptor stores and acknowledges, and what a leader or its proxy counts."""

import sys

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from raycons.consensus.configuration import Duty
from raycons.consensus.contract import PersistAccepted, Proposal
from raycons.consensus.paxos.multipaxos.ballots import ballot_of
from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    Chosen,
    Heartbeat,
    Relay,
    Settled,
)
from raycons.consensus.paxos.multipaxos.proxy import ProxyLeader
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica

from .group import SETTINGS, voters
from .single import elect, propose, sends, started, sync
from .test_apart import ACCEPTORS, founders
from .test_replica import HIGH, LOW, NOW, entry


def accept(one: MultiPaxosReplica, *slots: int, decided: int = 0) -> None:
    one.receive(2, Accept(LOW, tuple(entry(slot, LOW) for slot in slots), decided), NOW)


def acknowledged(one: MultiPaxosReplica) -> set[int]:
    ranges = [each for send in sends(one, Accepted) for each in send.message.slots]
    return {slot for first, last in ranges for slot in range(first, last + 1)}


def relay(proxy: ProxyLeader, ballot: int, *slots: int) -> None:
    entries = tuple(entry(slot, ballot) for slot in slots)
    proxy.receive(1, Relay(ballot, entries, 0, 0, msgpack.encode(founders())), NOW)


def settled(proxy: ProxyLeader, accepted: Accepted) -> list[Settled]:
    """What the proxy reports once all acceptors have sent this answer."""
    for acceptor in ACCEPTORS:
        proxy.receive(acceptor, accepted, NOW)
    return [send.message for send in proxy.drain(NOW) if isinstance(send.message, Settled)]


# --- accepting ------------------------------------------------------------------------------------


def test_a_higher_ballot_replaces_an_accepted_value() -> None:
    one = started()
    accept(one, 1)
    one.receive(3, Accept(HIGH, (entry(1, HIGH),), 0), NOW)
    assert one.log.open[1] == Proposal(HIGH, entry(1, HIGH))


def test_a_late_accept_does_not_replace_a_chosen_value() -> None:
    one = started()
    one.receive(3, Chosen((entry(2, HIGH),), 0), NOW)
    accept(one, 2)
    assert one.log.open[2].entry == entry(2, HIGH)


def test_what_a_leader_reports_as_chosen_applies_only_to_its_own_ballot() -> None:
    one = started()
    one.receive(2, Heartbeat(LOW, 2, 1, 1), NOW)
    for slot in (1, 2):
        one.receive(3, Accept(HIGH, (entry(slot, HIGH),), 0), NOW)
    assert (one.commit, one.chosen) == (0, set())


@pytest.mark.parametrize("slots", [(1, 2, 3), (1, 3, 5, 6), (8, 6, 1, 2)])
def test_a_merged_acknowledgement_covers_no_gap(slots: tuple[int, ...]) -> None:
    one = started()
    for slot in slots:
        accept(one, slot)
    assert acknowledged(one) == set(slots)


def test_a_slot_that_an_acceptor_has_no_room_for_is_not_acknowledged() -> None:
    one = started()
    one.settings = replace(SETTINGS, max_uncommitted_bytes=1)
    accept(one, 3, 4)
    assert acknowledged(one) == {3, 4}
    accept(one, 2, 3)
    assert 2 not in one.log.open
    assert 2 not in acknowledged(one)


# --- the disk -------------------------------------------------------------------------------------


def test_each_acknowledgement_waits_for_the_write_of_its_slot() -> None:
    one = started()
    for slot in (1, 2, 3):
        accept(one, slot)
        assert [send.after for send in sends(one, Accepted)] == [slot]


def test_a_leader_counts_itself_only_for_the_writes_that_are_durable() -> None:
    one = elect(started(voters(1)))
    for command in (b"a", b"b"):
        one.propose(command, 0, 1, NOW)
        one.drain(NOW)
    one.durable(one.outbox.write_number - 1, NOW)
    assert one.commit == 1


def test_a_chosen_value_counts_as_stored_once_its_write_is_durable() -> None:
    one = started()
    one.receive(2, Chosen((entry(1, LOW),), 1), NOW)
    assert (one.commit, one.durable_commit) == (1, 0)
    one.drain(NOW)
    assert one.durable_commit == 0
    sync(one)
    assert one.durable_commit == 1


def test_the_end_of_an_era_counts_as_stored_once_the_disk_records_it() -> None:
    one = started(successor=voters(1, 4, 5), decided=7)
    accept(one, 8)
    sync(one)
    one.receive(2, Chosen((entry(8, LOW),), 8), NOW)
    assert (one.commit, one.durable_commit) == (8, 7)


def test_a_separate_acceptor_vouches_only_for_slots_that_its_disk_records_as_chosen() -> None:
    one = started(duty=Duty.ACCEPTOR)
    accept(one, 1)
    sync(one)
    accept(one, 1, decided=1)
    assert (one.commit, one.durable_commit) == (1, 0)
    accept(one, 2, decided=1)
    (write,) = [effect for effect in one.drain(NOW) if isinstance(effect, PersistAccepted)]
    assert write.hard_state is not None and write.hard_state.decided == 1


# --- counting -------------------------------------------------------------------------------------


def test_an_acknowledgement_counts_only_for_its_ballot_and_its_slots() -> None:
    one = elect(started(), 2)
    propose(one, b"a", b"b")
    one.receive(2, Accepted(ballot_of(0, 1), ((1, 2),), 0), NOW)
    one.receive(2, Accepted(one.term, ((1, 1),), 0), NOW)
    assert one.commit == 1


def test_a_proxys_report_counts_only_for_its_ballot_and_its_slots() -> None:
    one = elect(started(founders(), duty=Duty.PROPOSER), *ACCEPTORS)
    propose(one, b"a", b"b")
    one.receive(3, Settled(ballot_of(0, 1), ((1, 2),)), NOW)
    one.receive(3, Settled(one.term, ((1, 1),)), NOW)
    assert one.commit == 1


def test_a_proxy_counts_only_the_acknowledged_slots() -> None:
    proxy = ProxyLeader(founders(), 1)
    relay(proxy, LOW, 1, 2)
    assert settled(proxy, Accepted(LOW, ((1, 1),), 0)) == [Settled(LOW, ((1, 1),))]


@pytest.mark.parametrize("ballots", [(LOW, HIGH), (HIGH, LOW)])
def test_a_proxy_never_gets_a_value_chosen_in_another_ballot(ballots: tuple[int, int]) -> None:
    proxy = ProxyLeader(founders(), 1)
    for ballot in ballots:
        relay(proxy, ballot, 1 if ballot == LOW else 2)
    assert settled(proxy, Accepted(HIGH, ((1, 2),), 0)) == [Settled(HIGH, ((2, 2),))]


# --- stepping down --------------------------------------------------------------------------------


def test_a_deposed_leader_frees_its_backlog_without_the_garbage_collector() -> None:
    one, command = elect(started(), 2), bytes(100)
    propose(one, *[b"fills the window"] * one.window)
    references = sys.getrefcount(command)
    propose(one, command)
    assert sys.getrefcount(command) > references
    one.receive(3, Heartbeat(ballot_of(99, 3), 0, 1, 1), NOW)
    assert sys.getrefcount(command) == references
