"""Without proxy leaders, the leader does their work, and defers the same members."""

from collections import Counter

import pytest
from msgspec.structs import replace

from raycons.config import Roles
from raycons.consensus.paxos.multipaxos.messages import Accept, Accepted, CatchUp, Chosen, Heartbeat

from .group import SETTINGS
from .test_apart import PROXIES, Apart, commands, founders, listen
from .test_deferring_proxies import DEFER_S, write

ACCEPTORS, REPLICAS = (3, 4, 5), (6, 7, 8)


def deferring(roles: Roles) -> Apart:
    group = Apart(founders(roles))
    group[1].settings = replace(SETTINGS, thrift_s=DEFER_S)
    group.elect(1)
    return group


@pytest.fixture
def group() -> Apart:
    """Replica 6 has a client, whose first command has just reached all members."""
    group = deferring(Roles(proxies=0))
    group[1].routing.note_serving(6, group.now + 1.0)
    write(group, b"first")
    return group


def wait_for_the_batch(group: Apart) -> None:
    assert group[1].next_deadline() <= group.now + DEFER_S
    group.now = group[1].next_deadline()
    group.run()


def test_members_that_nobody_waits_for_get_five_commands_in_one_message(group: Apart) -> None:
    heard = listen(group)
    for number in range(5):
        write(group, b"%d" % number)
        assert commands(group, 6)[-1] == b"%d" % number
    assert Counter(kind for _, _, kind in heard) == {Accept: 10, Accepted: 10, Chosen: 5}
    heard.clear()
    wait_for_the_batch(group)
    sent = [(to, kind) for source, to, kind in heard if source == 1]
    assert sent == [(2, Chosen), (7, Chosen), (8, Chosen), (5, Accept)]
    assert commands(group, 7) == commands(group, 8) == commands(group, 6)


def test_a_quorums_answers_make_the_leader_drain(group: Apart) -> None:
    slot = group.propose(1, b"a").index
    group[1].drain(group.now)
    for acceptor in (3, 4):
        assert not group[1].pending
        group[1].receive(acceptor, Accepted(group[1].term, ((slot, slot),), 0), group.now)
    assert group[1].pending


def test_deferred_values_have_a_deadline_of_their_own() -> None:
    group = deferring(Roles(proposers=1, proxies=0, acceptors=1, replicas=1))
    write(group, b"a")
    write(group, b"b")
    wait_for_the_batch(group)
    assert commands(group, 3) == [b"a", b"b"]


def test_a_replica_is_not_deferred_because_its_command_took_long(group: Apart) -> None:
    group[1].routing.note_serving(7, group.now + DEFER_S / 4)
    group.propose(1, b"a")
    group.drain(group.nodes[1])
    group.now += DEFER_S / 2
    group.run()
    assert (commands(group, 7), commands(group, 8)) == ([b"first", b"a"], [b"first"])


def test_a_read_brings_a_replica_its_deferred_values(group: Apart) -> None:
    write(group, b"a")
    group[7].read(1, group.now)
    group.run()
    assert commands(group, 7) == [b"first", b"a"]


def test_the_loss_of_a_fast_acceptor_delays_one_commit_by_one_interval(group: Apart) -> None:
    group.cut_off(3)
    write(group, b"a")
    wait_for_the_batch(group)
    write(group, b"b")
    assert commands(group, 6) == [b"first", b"a", b"b"]


def test_the_leader_discards_nothing_that_it_has_deferred(group: Apart) -> None:
    group.now = group[1].leadership.beat_due - DEFER_S / 2
    for number in range(6):
        write(group, b"%d" % number)
    group.now = group[1].leadership.beat_due
    group[1].tick(group.now)
    group.run()
    assert group[1].log.base.index > 2
    assert group.nodes[5].slots == group.nodes[3].slots


def test_a_replica_fetches_each_lost_value_from_the_leader(group: Apart) -> None:
    for data in (b"a", b"b"):
        group.cut_off(6)
        write(group, data)
        heard = listen(group)
        group.beat(1)
        group.beat(1)
        assert (6, 1, CatchUp) in heard and commands(group, 6)[-1] == data
        group[6].learner.source = 1
        write(group, b"delivered")


def test_a_leader_that_steps_down_sends_what_it_has_deferred(group: Apart) -> None:
    write(group, b"a")
    group[1].become_follower(0, group.now, "deposed")
    group.run()
    assert [commands(group, id) for id in REPLICAS] == [[b"first", b"a"]] * 3


def test_a_transfer_waits_for_no_heartbeat(group: Apart) -> None:
    group.propose(1, b"a")
    group[1].transfer(2, group.now)
    group.run()
    assert group[2].role == "leader"


def test_no_deadline_remains_when_proxies_return() -> None:
    group = deferring(Roles())
    for proxy in PROXIES:
        group[1].connection_lost(proxy, group.now)
    group.beat(1)
    write(group, b"a")
    write(group, b"b")
    group.beat(1)
    assert group[1].next_deadline() > group.now
    assert commands(group, 8) == [b"a", b"b"]


def ask_when_due(group: Apart) -> None:
    group.now = group[2].timer.deadline
    group[2].tick(group.now)
    group.run()


@pytest.mark.parametrize("lease_s", [0.0, SETTINGS.election_timeout_s])
def test_the_standbys_first_pre_vote_succeeds_after_a_write_between_heartbeats(
    lease_s: float,
) -> None:
    group = Apart(replace(founders(Roles(proxies=0)), lease_s=lease_s))
    group[1].settings = replace(SETTINGS, heartbeat_interval_s=0.3)
    group.elect(1)
    group.now += 0.29
    write(group, b"a")
    group.cut_off(1)
    ask_when_due(group)
    assert group[2].role == "leader"
    assert not group[1].leadership.reads.lease_holds(group.now)


def test_accepts_protect_a_leader_whose_heartbeats_do_not_arrive(group: Apart) -> None:
    group.lost = lambda source, to, message: type(message) is Heartbeat
    group.now += SETTINGS.election_timeout_s / 2
    write(group, b"a")
    ask_when_due(group)
    assert (group[1].role, group[2].role) == ("leader", "follower")
