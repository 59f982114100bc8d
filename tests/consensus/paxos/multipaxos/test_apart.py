"""Separate roles: the leader orders, proxy leaders send its proposals, and replicas apply."""

from functools import partial
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from raycons.config import MIB, Roles
from raycons.consensus import membership
from raycons.consensus.configuration import Configuration, Duty, Peer, Role, duties
from raycons.consensus.membership import BadChange
from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    CatchUp,
    Chosen,
    Heartbeat,
    HeartbeatReply,
    Promise,
    Relay,
    Settled,
)
from raycons.consensus.paxos.multipaxos.proxy import ProxyLeader
from raycons.consensus.shapes import Sizes

from .group import SETTINGS, Group, Node

ROLES = Roles(proposers=2, proxies=2, acceptors=3, replicas=3)
PROPOSERS, PROXIES, ACCEPTORS, REPLICAS = (1, 2), (3, 4), (5, 6, 7), (8, 9, 10)


def founders(roles: Roles = ROLES) -> Configuration:
    peers = tuple(
        Peer(id, 0, Role.VOTER if duty is Duty.ACCEPTOR else Role.LEARNER, duty=duty)
        for id, duty in enumerate(duties(roles, 0), 1)
    )
    return Configuration(peers, len(peers) + 1, window=8)


class Proxy(ProxyLeader):
    """With the face of a replica, as far as a group needs it."""

    commit = 0


class ProxyNode(Node):
    def start(self, now: float, random: Random) -> None:
        self.replica = Proxy(self.configurations[0][1], 1)  # type: ignore[assignment]


class Apart(Group):
    """A group whose messages are remembered by who sent what to whom."""

    def add(self, id: int, configuration: Configuration) -> Node:
        if id not in configuration.proxies:
            return super().add(id, configuration)
        self.nodes[id] = ProxyNode(id, configuration)
        self.nodes[id].start(self.now, self.random)
        return self.nodes[id]


@pytest.fixture
def group() -> Apart:
    group = Apart(founders())
    group.elect(1)
    return group


def commands(group: Group, id: int) -> list[bytes]:
    return [entry.data for entry in group.nodes[id].applied if entry.data]


def listen(group: Group) -> list[tuple[int, int, type]]:
    """All that is said from now on."""
    heard: list[tuple[int, int, type]] = []

    def note(source: int, to: int, message: Any) -> bool:
        heard.append((source, to, type(message)))
        return False

    group.lost = note
    return heard


def test_only_the_proxy_speaks_with_acceptors_and_replicas(group: Apart) -> None:
    heard = listen(group)
    group.propose(1, b"a")
    group.run()
    assert {to for source, to, _ in heard if source == 1} <= set(PROXIES)
    assert {source for source, _, kind in heard if kind is Accept} <= set(PROXIES)
    assert {to for _, to, kind in heard if kind is Chosen} == {2, *REPLICAS}
    assert [commands(group, id) for id in REPLICAS] == [[b"a"]] * 3
    assert group.nodes[1].slots == {}  # nor does the leader's disk take part
    assert [held.entry.data for held in group.nodes[5].slots.values()] == [b"a"]


@pytest.mark.parametrize("overlapping", [True, False])
def test_proxies_take_turns_by_slot_or_else_by_heartbeat(group: Apart, overlapping: bool) -> None:
    heard = listen(group)
    for data in (b"a", b"b", b"c", b"d"):
        group.propose(1, data)
        if overlapping:
            group.drain(group.nodes[1])
        else:
            group.beat(1)
    group.run()
    speakers = [source for source, to, kind in heard if kind is Accept and to == 5]
    assert sorted(speakers) == [3, 3, 4, 4]


def test_another_proxy_gets_the_slots_of_a_dead_one_accepted(group: Apart) -> None:
    group.cut_off(*PROXIES)
    group.propose(1, b"a")
    group.run()
    assert commands(group, 8) == []  # one of them was given it in vain
    [lost] = {each.proxy for each in group[1].leadership.delegation.handed}
    group.cut_off(lost)
    group[1].connection_lost(lost, group.now)
    group.run()
    assert commands(group, 8) == [b"a"]


def test_without_any_proxy_the_leader_speaks_for_itself(group: Apart) -> None:
    group.cut_off(*PROXIES)
    group.propose(1, b"a")
    group.run()
    for proxy in PROXIES:
        group[1].connection_lost(proxy, group.now)
    group.run()
    group.propose(1, b"b")
    group.run()
    group.beat(1)
    assert commands(group, 8) == [b"a", b"b"]
    group.heal()
    for _ in range(2):
        group.beat(1)
    heard = listen(group)
    group.propose(1, b"c")
    group.run()
    assert {source for source, _, kind in heard if kind is Accept} <= set(PROXIES)
    assert commands(group, 8) == [b"a", b"b", b"c"]


def test_a_proxy_that_answers_and_reaches_too_few_acceptors_holds_nobody_up(group: Apart) -> None:
    group.lost = lambda source, to, message: source in PROXIES and to in (5, 6)
    group.propose(1, b"a")
    group.run()
    for _ in range(8):
        group.beat(1)
    assert commands(group, 8) == [b"a"]
    group.lost = lambda source, to, message: source == 4 and to in (5, 6)
    for _ in range(15):
        group.beat(1)
    heard = listen(group)
    group.propose(1, b"b")
    group.run()
    assert {source for source, _, kind in heard if kind is Accept} <= set(PROXIES)  # once more


def test_a_proxy_is_not_passed_over_for_what_another_did_not_settle(group: Apart) -> None:
    group.lost = lambda source, to, message: source == 3 and to in (5, 6)
    for data in (b"a", b"b", b"c"):  # they take turns
        group.propose(1, data)
        group.run()
    heard: list[int] = []

    def note(source: int, to: int, message: Any) -> bool:
        if type(message) is Accept:
            heard.append(source)
        return source == 3 and to in (5, 6)

    group.lost = note
    for _ in range(8):
        group.beat(1)
    assert commands(group, 8) == [b"a", b"b", b"c"]
    assert 1 not in heard  # the leader speaks with no acceptor


def test_proxies_that_come_back_are_given_all_that_is_not_chosen(group: Apart) -> None:
    group.cut_off(*PROXIES, *ACCEPTORS)
    group.propose(1, b"a")
    group.run()
    for proxy in PROXIES:
        group[1].connection_lost(proxy, group.now)
    group.run()
    group.lost = lambda source, to, message: to in ACCEPTORS and source == 1  # by proxies alone
    for _ in range(4):
        group.beat(1)
    assert commands(group, 8) == [b"a"]


def test_only_proposers_campaign(group: Apart) -> None:
    for id in (*ACCEPTORS, *REPLICAS):
        group[id].tick(group.now + 10 * SETTINGS.election_timeout_s)
        assert group[id].role == "follower"
    group.now += 10 * SETTINGS.election_timeout_s
    group.cut_off(1)
    group.elect(2)
    group.propose(2, b"b")
    group.run()
    assert commands(group, 9) == [b"b"]


def test_a_read_waits_for_what_replicas_may_have_answered(group: Apart) -> None:
    group.lost = lambda source, to, message: type(message) is Settled
    group.propose(1, b"a")
    group.run()
    assert commands(group, 8) == [b"a"]  # its client is told
    assert group[1].commit == 0  # and the leader does not know yet
    group[9].read(7, group.now)
    group.run()
    assert group.nodes[9].ready == {7: 1}


def test_acceptors_forget_only_what_most_replicas_keep(group: Apart) -> None:
    group.lost = lambda source, to, message: to in (9, 10)
    group.propose(1, b"a")
    group.run()
    for _ in range(4):
        group.beat(1)
    assert group[5].commit == 1
    assert group[5].applied == 0
    group.heal()
    for _ in range(6):
        group.beat(1)
    assert group[5].applied == 1


def test_a_replica_gets_missing_slots_from_acceptors_or_else_from_another_replica(
    group: Apart,
) -> None:
    heard = listen(group)
    group.propose(1, b"a")
    group.run()
    for _ in range(4):
        group.beat(1)
    group[1].log.compact(1)
    del heard[:]
    group[1].receive(8, CatchUp(1), group.now)
    group.run()
    [acceptor] = [to for source, to, kind in heard if source == 1 and kind is CatchUp]
    assert acceptor in ACCEPTORS
    assert (acceptor, 8, Chosen) in heard
    for id in ACCEPTORS:
        group.compact(id, 1)
    del heard[:]
    group[1].receive(8, CatchUp(1), group.now)
    group.run()
    [replica] = [to for source, to, kind in heard if source in ACCEPTORS and kind is CatchUp]
    assert replica in (9, 10)
    assert (replica, 8, Chosen) in heard


def test_a_proposers_state_stands_for_no_acceptors_log(group: Apart) -> None:
    group.propose(1, b"a")
    group.run()
    group.beat(1)
    group[1].log.compact(1)
    heard = listen(group)
    group[1].receive(5, CatchUp(1), group.now)
    group.run()
    [other] = [to for source, to, kind in heard if source == 1 and kind is CatchUp]
    assert other in (6, 7)
    assert (other, 5, Chosen) in heard


def test_what_was_forgotten_elsewhere_is_known_after_a_power_failure() -> None:
    group = Apart(founders(Roles(proposers=2, proxies=1, acceptors=3, replicas=3)))
    proposers, others = (1, 2), (4, 5, 6, 7, 8, 9)
    group.elect(1)
    group.cut_off(3)
    group[1].connection_lost(3, group.now)  # the leader speaks for itself
    group.propose(1, b"a")
    group.run()
    for _ in range(4):
        group.beat(1)
    group.heal()
    for id in proposers:  # their log is memory, and their state on disk
        assert group.nodes[id].applied
        group.nodes[id].base = group.nodes[id].applied[-1].id
    for id in others:  # state is written behind: what was applied last is not on disk
        group.nodes[id].applied.clear()
    for node in group.nodes.values():
        node.start(group.now, group.random)
    group.now += 3 * SETTINGS.election_timeout_s
    group.elect(1)
    for _ in range(10):
        group.beat(1)
    assert [commands(group, id) for id in (7, 8, 9)] == [[b"a"]] * 3


def test_writes_go_on_while_few_replicas_are_there() -> None:
    group = Apart(founders(Roles(proposers=2, proxies=2, acceptors=3, replicas=2)))
    group.elect(1)
    group[1].settings = replace(SETTINGS, max_uncommitted_bytes=1000, max_tail_bytes=500)
    group.cut_off(9)
    for _ in range(20):
        group.propose(1, b"x" * 100)
        group.run()
        group.beat(1)
    assert len(commands(group, 8)) == 20
    assert group[1].log.base.index > 10  # the leader does not keep it all
    assert {group[id].applied for id in ACCEPTORS} == {0}  # acceptors do
    group.heal()
    for _ in range(10):
        group.beat(1)
    assert len(commands(group, 9)) == 20


def test_replicas_notice_that_the_same_leader_leads_anew(monkeypatch: pytest.MonkeyPatch) -> None:
    group = Apart(founders(Roles(proposers=1, proxies=2, acceptors=3, replicas=2)))
    group.elect(1)
    group.beat(1)
    told: list[str] = []
    monkeypatch.setattr(group[7], "announce", told.append)
    group.restart(1)
    group.now += 3 * SETTINGS.election_timeout_s
    group.elect(1)
    group.beat(1)
    assert len(told) == 1


def test_a_proxy_counts_acceptors_of_its_ballot() -> None:
    group = Apart(founders(Roles(proposers=1, proxies=1, acceptors=3, replicas=1)))
    group.lost = lambda source, to, message: type(message) is Accepted
    group.elect(1)
    group.propose(1, b"a")
    group.run()
    proxy: Any = group[2]
    ballot = proxy.ballot
    proxy.receive(3, Accepted(ballot, ((1, 1),), 0), 0.0)
    proxy.receive(3, Accepted(ballot, ((1, 1),), 0), 0.0)  # the same one again
    proxy.receive(4, Accepted(ballot - 1, ((1, 1),), 0), 0.0)
    assert not proxy.pending
    proxy.receive(4, Accepted(ballot, ((1, 1),), 0), 0.0)
    assert [type(send.message) for send in proxy.drain(group.now)] == [Chosen, Settled]


def test_a_proxy_splits_a_large_report_into_several_messages() -> None:
    """No transport carries all that a quorum may accept at once."""
    group = Apart(founders(Roles(proposers=1, proxies=1, acceptors=3, replicas=1)))
    group.lost = lambda source, to, message: type(message) is Accepted
    group.elect(1)
    for size_bytes in (MIB // 2, MIB // 4, 2 * MIB, 1):
        group.propose(1, bytes(size_bytes))
        group.run()
    proxy: Any = group[2]
    for acceptor in (3, 4):
        proxy.receive(acceptor, Accepted(proxy.ballot, ((1, 4),), 0), 0.0)
    *told, settled = [send.message for send in proxy.drain(group.now)]
    assert [[entry.index for entry in chosen.entries] for chosen in told] == [[1, 2], [3], [4]]
    assert settled.slots == ((1, 2), (3, 3), (4, 4))


# --- members --------------------------------------------------------------------------------------


def successor(configuration: Configuration, replaces: int) -> Configuration:
    reserved = membership.reserve(configuration)
    joiner = Peer(reserved.reserved[-1], 7, Role.JOINING, replaces=replaces)
    return membership.add(reserved, joiner)


@pytest.mark.parametrize("lost", [1, 5, 8])
def test_a_successor_takes_the_duty_when_it_has_caught_up(lost: int) -> None:
    before = founders()
    duty = before.peer(lost)
    assert duty is not None
    joining = successor(before, lost)
    assert joining.playing(duty.duty) == before.playing(duty.duty)
    after = membership.promote(joining, 11)
    if after.joint:
        after = membership.leave_joint(after)
    assert after.playing(duty.duty) == before.playing(duty.duty) - {lost} | {11}
    assert after.voters == after.playing(Duty.ACCEPTOR)


def test_a_proxy_is_replaced_at_once() -> None:
    assert successor(founders(), 3).proxies == {4, 11}


def test_the_number_of_members_in_each_role_is_fixed() -> None:
    with pytest.raises(BadChange, match="must replace a member"):
        successor(founders(), 0)
    with pytest.raises(BadChange, match="can be replaced, not removed"):
        membership.remove(founders(), 5)
    assert partial(membership.remove, id=11)(successor(founders(), 5)).ids == founders().ids


def succeed_8(group: Apart) -> None:
    """The leader has 11 take the place of 8 as soon as that has caught up."""
    group.add(11, Configuration((), 1))
    group[11].duty = Duty.REPLICA
    group[1].propose_change(lambda now: successor(now, 8), 0, group.now)


def test_a_successor_holds_all_that_acceptors_may_forget_whoever_leads(group: Apart) -> None:
    succeed_8(group)
    # The leader does not hear that the successor catches up, nor proposer 2 what is kept.
    unheard = {(11, HeartbeatReply), (1, Heartbeat)}
    group.lost = lambda source, to, message: to in (1, 2) and (source, type(message)) in unheard
    for _ in range(3):
        group.beat(1)
    group.lost = lambda source, to, message: 11 in (source, to) or to == 2
    group.propose(1, b"a")
    for _ in range(5):
        group.beat(1)
    forgotten = group[5].applied
    assert 1 < group[11].commit < forgotten
    group.lost = lambda source, to, message: (
        1 in (source, to) or (to == 11 and type(message) is not Heartbeat)
    )
    for id in ACCEPTORS:
        group[id].connection_lost(1, group.now)
    group.elect(2)
    for _ in range(5):
        group.beat(2)
    assert 11 in group[2].configuration.joining
    group.cut_off(1)
    for _ in range(10):  # the successor repeats its request within an election timeout
        group.beat(2)
    assert group[2].configuration.playing(Duty.REPLICA) == {9, 10, 11}
    assert group[11].commit >= forgotten


def test_a_successor_that_alone_may_lead_finds_out(group: Apart) -> None:
    group.add(11, Configuration((), 1))
    group[11].duty = Duty.PROPOSER
    group[1].propose_change(lambda now: successor(now, 2), 0, group.now)
    for _ in range(10):
        group.beat(1)
    assert group[5].configuration.proposers == {1, 11}
    # Its log is memory, and its state was written before all this.
    group.nodes[11].configurations = [(0, founders())]
    group.nodes[11].applied.clear()
    group.nodes[11].slots.clear()
    group.cut_off(1, 2)
    group.restart(11)
    group[11].duty = Duty.PROPOSER
    for id in (*ACCEPTORS, *REPLICAS):
        group[id].connection_lost(1, group.now)
    for _ in range(4):
        group.now += 2 * SETTINGS.election_timeout_s
        group[11].tick(group.now)
        group.run()
    assert group[11].role == "leader"
    group.propose(11, b"a")
    group.run()
    assert commands(group, 8)[-1] == b"a"


def test_nothing_more_is_forgotten_while_a_replica_may_have_been_replaced(group: Apart) -> None:
    succeed_8(group)
    began = group[1].leadership.changes.slot
    # Of the promotion all learn but the leader, and the successor nothing after it.
    group.lost = lambda source, to, message: (
        group[1].leadership.changes.slot > began
        and (to == 11 or type(message) is Settled or (to == 1 and type(message) is Accepted))
    )
    for _ in range(10):
        group.beat(1)
    assert 11 in group[1].configuration.joining
    assert 11 in group[2].configuration.playing(Duty.REPLICA)
    group.propose(1, b"a")
    for _ in range(5):
        group.beat(1)
    assert group[9].commit > group[11].commit
    assert group[1].kept <= group[11].commit


# --- reads while members change -------------------------------------------------------------------


def put_in_place_of_5(group: Apart) -> None:
    """The leader proposes in slot 1 that 11 decides where 5 did."""
    group.add(11, Configuration((), 1))
    group[11].duty = Duty.ACCEPTOR
    group[1].propose_change(lambda now: membership.promote(successor(now, 5), 11), 0, group.now)


def test_nothing_is_read_while_others_may_know_of_a_change_that_began() -> None:
    group = Apart(replace(founders(), window=1))
    group.elect(1)
    put_in_place_of_5(group)
    group.lost = lambda source, to, message: type(message) is Settled
    group.run()
    assert (group[1].commit, group[2].commit) == (0, 1)
    side = {1, 5, 6, 8}  # where the leader counts a majority
    group.lost = lambda source, to, message: (source in side) != (to in side)
    for id in (2, 7, 11):
        group[id].connection_lost(1, group.now)
    group.elect(2)
    group.beat(2)
    group.propose(2, b"new")
    group.run()
    assert commands(group, 9)[-1] == b"new"  # its client is told
    group[8].read(7, group.now)
    group.run()
    assert group[1].role == "leader"
    assert group.nodes[8].ready == {}


def test_reads_wait_for_the_promises_of_the_next_acceptors() -> None:
    group = Apart(replace(founders(), window=2))
    group.elect(1)
    put_in_place_of_5(group)
    group.drain(group.nodes[1])
    group.propose(1, b"lost")
    group.propose(1, b"new")  # in slot 3, the first in which 11 decides
    group.lost = lambda source, to, message: (
        to == 2 or (type(message) is Relay and message.entries[-1].index == 2)
    )
    group.run()
    assert (group[1].commit, group[2].commit) == (1, 0)
    sides = {1, 3, 7, 11}, {2, 4, 5, 6, *REPLICAS}  # each with a leader

    def apart(source: int, to: int, message: Any) -> bool:
        if type(message) is Settled and to == 2:
            return message.slots[-1][1] == 2  # the leader hears last that it is chosen
        if {source, to} & {3, 7, 11} and {source, to} & {*REPLICAS}:
            return False
        return not any({source, to} <= side for side in sides)

    group.lost = apart
    for id in (2, 5, 6):
        group[id].connection_lost(1, group.now)
    group.elect(2)
    for leader, proxy in ((1, 4), (2, 3)):
        group[leader].connection_lost(proxy, group.now)
    group.run()
    for id in (7, 11):
        group[id].learner.catch_up_from(9, group.now)
    for _ in range(4):
        group.beat(1)
    assert commands(group, 9)[-1] == b"new"  # its client is told
    assert (group[2].role, group[2].commit) == ("leader", 1)

    unheard = Promise, Settled
    group.lost = lambda source, to, message: 1 in (source, to) or type(message) in unheard
    group.beat(2)
    group[8].read(7, group.now)
    group.run()
    assert group.nodes[8].ready == {}
    group.cut_off(1)
    group.beat(2)
    assert group.nodes[8].ready == {7: 3}


@pytest.mark.parametrize("proxies", [0, 2])
def test_a_proposer_forgets_what_a_small_quorum_of_phase_two_knows(proxies: int) -> None:
    configuration = founders(Roles(acceptors=5, proxies=proxies))
    group = Apart(replace(configuration, shape=Sizes(prepare=4, accept=2)))
    group.elect(1)
    away = sorted(configuration.voters)[2:]
    group.lost = lambda source, to, message: to in away
    group.propose(1, b"a")
    for _ in range(6):
        group.beat(1)
    assert group[1].applied == group[1].commit == 1
