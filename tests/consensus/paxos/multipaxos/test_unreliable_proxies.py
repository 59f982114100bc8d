"""Proxy leaders whose messages are repeated, early, or lost on the way to a replica."""

import pytest

from raycons.consensus.configuration import Duty
from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    CatchUp,
    Prepare,
    Relay,
    Settled,
)
from raycons.consensus.paxos.multipaxos.proxy import ProxyLeader

from .group import voters
from .single import (
    elect,
    propose,
    recipients,
    started,
)
from .test_apart import ACCEPTORS, Apart, founders, listen
from .test_replica import LOW, NOW, entry

SERVING = 8  # the replica at which clients wait


def test_a_slot_that_two_proxies_settle_is_chosen_once() -> None:
    one = elect(started(founders(), duty=Duty.PROPOSER), *ACCEPTORS)
    propose(one, b"a", b"b")
    for proxy, slot, commit in (3, 2, 0), (4, 2, 0), (4, 1, 2):
        one.receive(proxy, Settled(one.term, ((slot, slot),)), NOW)
        assert one.commit == commit


def test_a_proxys_accept_names_the_leader_but_does_not_prove_that_it_is_alive() -> None:
    one = started(founders(), duty=Duty.ACCEPTOR, id=5)
    one.receive(2, Prepare(LOW, 1, 0), NOW)
    one.receive(3, Accept(LOW, (entry(1, LOW),), 0), NOW)
    assert (one.leader, recipients(one, Accepted)) == (2, [3])
    assert not one.hears_leader(NOW)


@pytest.mark.parametrize(("dead", "used"), [((3,), {4}), ((4,), {3}), ((3, 4), set())])
def test_a_new_leader_uses_only_the_proxies_that_have_answered_it(
    dead: tuple[int, ...], used: set[int]
) -> None:
    group = Apart(founders())
    group.cut_off(*dead)
    group.elect(1)
    group.propose(1, b"a")
    group.run()
    assert group[1].commit == 1
    assert {each.proxy for each in group[1].leadership.delegation.handed} == used


@pytest.fixture
def group() -> Apart:
    group = Apart(founders())
    group.elect(1)
    group[1].routing.note_serving(SERVING, group.now + 100)
    return group


def write(group: Apart) -> dict[int, int]:
    """Write in two heartbeat intervals; return a slot for each proxy that took a turn."""
    slots = {}
    for _ in range(2):
        group.beat(1)
        heard = listen(group)
        slot = group.propose(1, b"x").index
        group.run()
        slots |= {to: slot for _, to, kind in heard if kind is Relay}
    return slots


def fetch(group: Apart, slot: int, asker: int = SERVING, beats: int = 2) -> None:
    """After some heartbeats, the leader receives a replica's request for the slot."""
    for _ in range(beats):
        group.beat(1)
    group[1].receive(asker, CatchUp(slot), group.now)


def test_a_proxy_is_avoided_if_a_replica_has_to_fetch_its_values_twice(group: Apart) -> None:
    for _ in range(2):
        fetch(group, write(group)[3])
    assert set(write(group)) == {4}


def test_a_replica_that_loses_messages_itself_excludes_only_one_proxy(group: Apart) -> None:
    for proxy in (3, 3, 4, 4):
        fetch(group, write(group)[proxy])
    assert set(write(group)) == {4}


def test_the_fetches_after_a_single_stall_count_once(group: Apart) -> None:
    for slot in [write(group)[3] for _ in range(2)]:
        fetch(group, slot)
    assert set(write(group)) == {3, 4}


def test_fetches_that_no_client_waits_for_do_not_count(group: Apart) -> None:
    for _ in range(2):
        fetch(group, write(group)[3], asker=9)
    assert set(write(group)) == {3, 4}


def test_fetches_of_values_that_may_still_be_in_flight_do_not_count(group: Apart) -> None:
    for _ in range(2):
        fetch(group, max(write(group).values()), beats=0)
    assert set(write(group)) == {3, 4}


def test_a_proxy_ignores_the_messages_of_other_roles() -> None:
    proxy = ProxyLeader(voters(1, 2, 3), 1)
    proxy.receive(1, CatchUp(1), 0.0)
    assert not proxy.pending and proxy.drain(0.0) == []
