"""Whom a replica asks for chosen values, who answers, and which answers it uses."""

import pytest
from msgspec.structs import replace

from raycons.config import Roles
from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.contract import (
    PersistAccepted,
)
from raycons.consensus.paxos.multipaxos.messages import (
    CatchUp,
    Chosen,
    Heartbeat,
    HeartbeatReply,
)
from raycons.consensus.paxos.multipaxos.state import OPEN_WINDOWS

from .group import SETTINGS, voters
from .single import (
    effects,
    elect,
    propose,
    recipients,
    sends,
    started,
)
from .test_apart import founders
from .test_replica import HIGH, LOW, NOW, entry


def test_a_leader_ignores_a_late_answer() -> None:
    """Its followers would conclude that its own proposal in this slot was chosen."""
    one = elect(started(), 2)
    propose(one, b"mine")
    one.receive(3, Chosen((entry(1, HIGH, b"theirs"),), 1), NOW)
    assert (one.commit, one.drain(NOW)) == (0, [])


def test_values_far_above_the_chosen_prefix_are_not_stored() -> None:
    one, limit = started(founders(), duty=Duty.REPLICA, id=8), OPEN_WINDOWS * founders().window
    for slot in (limit, limit + 1):
        one.receive(3, Chosen((entry(slot, LOW),), 0), NOW)
    (write,) = effects(one, PersistAccepted)
    assert [it.entry.index for it in write.accepted] == [limit]


def test_the_only_peer_is_asked_again_after_a_timeout() -> None:
    one = started(voters(1, 2))
    for later_s, asked in (0.0, [2]), (0.1, []), (0.9, [2]):
        one.receive(2, Heartbeat(LOW, 5, 6, 1), NOW + later_s)
        assert recipients(one, CatchUp, NOW + later_s) == asked


def test_a_joining_member_without_a_configuration_waits_for_the_leader() -> None:
    one = started(Configuration((), 0))
    now = one.next_deadline()
    one.tick(now)
    assert one.drain(now) == []
    assert one.next_deadline() > now


def test_the_last_message_of_a_window_reports_the_end_of_the_log() -> None:
    one, entries = started(), (entry(1, LOW), entry(2, LOW))
    one.receive(2, Chosen(entries, 2), NOW)
    one.receive(3, CatchUp(1, 0, SETTINGS.max_inflight_bytes), NOW)
    assert [send.message for send in sends(one, Chosen)] == [Chosen(entries, 2)]


@pytest.mark.parametrize(("replicas", "asker", "asked"), [(2, 8, [9]), (1, 8, []), (2, 99, [])])
def test_an_acceptor_forwards_a_request_only_from_a_known_replica_to_another(
    replicas: int, asker: int, asked: list[int]
) -> None:
    roles = Roles(proposers=2, proxies=2, acceptors=3, replicas=replicas)
    one = started(founders(roles), decided=5, duty=Duty.ACCEPTOR, id=5)
    one.receive(asker, CatchUp(1), NOW)
    assert recipients(one, CatchUp) == asked


def test_a_peers_position_follows_its_requests_and_its_reports() -> None:
    one = started(decided=5)
    one.receive(3, CatchUp(3), NOW)
    assert one.position_of(3) == 2
    elect(one, 2).receive(3, HeartbeatReply(one.term, one.rounds.newest, 0.0, 4, 4), NOW)
    assert one.position_of(3) == 4


def test_an_entry_above_the_memory_limit_is_dropped_from_memory() -> None:
    one = started(settings=replace(SETTINGS, max_tail_bytes=1000))
    for slot, size, is_kept in (1, 10, True), (2, 1000, False):
        one.receive(2, Chosen((entry(slot, LOW, bytes(size)),), slot), NOW)
        one.drain(NOW)
        assert one.log.is_recent(slot) == is_kept


def test_a_follower_estimates_the_time_from_the_last_chosen_entry() -> None:
    one = started()
    one.receive(2, Chosen((entry(1, LOW, time_us=7),), 1), NOW + 5)
    assert one.replicated_time_us(NOW + 6) == 1_000_007
