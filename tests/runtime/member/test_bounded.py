"""Reads that any member answers, once its state includes what the client requires."""

import itertools
from typing import Any

import pytest

from raycons.consensus.messages import ReadIndex, SnapshotChunk
from raycons.runtime.member.protocol import BOUNDED, Answer, Read, Refused
from raycons.runtime.member.serving.bounded_reads import WAIT_S, BoundedStalenessReads
from tests.runtime.member.harness import CLIENT, World
from tests.runtime.member.test_catching_up import behind_the_log, led, write

_requests = itertools.count(1000)


def ask(world: World, id: int, revision: int = 0, max_lag_s: float | None = None) -> int:
    request = next(_requests)
    world.client(id, Read(request, 0, BOUNDED, b"", revision, max_lag_s))
    return request


def told(world: World, request: int) -> Answer | Refused | None:
    [*found] = [m for _, m in world.responses if getattr(m, "request", 0) == request]
    assert len(found) <= 1
    return found[0] if found else None


def answer(world: World, request: int) -> Answer:
    found = told(world, request)
    assert isinstance(found, Answer), found
    return found


def refusal(world: World, request: int) -> str:
    found = told(world, request)
    assert isinstance(found, Refused), found
    return found.message


def isolate(world: World, id: int) -> None:
    for other in world.nodes:
        world.cut |= {(id, other), (other, id)}


def test_a_follower_that_has_the_revision_answers_at_once_and_asks_nobody() -> None:
    world, _, follower = led()
    write(world, 5)
    world.run(0.5)
    before = world.messages
    assert answer(world, ask(world, follower, 5)).body == b"5"
    assert world.messages == before


def test_a_follower_that_is_behind_answers_when_it_has_caught_up() -> None:
    world, leader, follower = led()
    world.run(1.0)
    world.submit(leader, b"x")
    request = ask(world, follower, 1)
    assert told(world, request) is None
    world.run(0.02)  # much sooner than the next heartbeat would tell it
    assert answer(world, request).body == b"1"


def test_a_follower_that_stays_behind_refuses_after_a_while() -> None:
    world, _, follower = led()
    isolate(world, follower)
    request = ask(world, follower, 1)
    world.run(WAIT_S - 0.01)
    assert told(world, request) is None
    world.run(0.02)
    assert refusal(world, request) == "its state ends at revision 0, before 1"


def test_an_age_counts_from_before_the_question() -> None:
    world, _, follower = led()
    world.delay_s = 0.01
    request = ask(world, follower, max_lag_s=0.1)
    world.run(0.045)  # the question, a round of heartbeats, and the answer
    assert answer(world, request).lag_s == 0.0
    isolate(world, follower)
    world.run(0.04)
    assert answer(world, ask(world, follower, max_lag_s=0.1)).lag_s == pytest.approx(0.085)
    world.run(0.01)  # the margin for the clock: a tenth
    late = ask(world, follower, max_lag_s=0.1)
    world.run(WAIT_S + 0.001)
    assert refusal(world, late) == "its state may be 0.145 s old"


def test_reads_with_a_limit_do_not_wait_while_there_are_many() -> None:
    world, _, follower = led()
    asked = 0

    def count(message: object) -> bool:
        nonlocal asked
        asked += type(message) is ReadIndex
        return False

    world.loses = count
    ask(world, follower, max_lag_s=0.1)
    world.run(0.02)
    for _ in range(100):
        answer(world, ask(world, follower, max_lag_s=0.1))
        world.run(0.01)
    assert 10 < asked < 25


def test_a_cut_off_leader_does_not_take_its_state_for_new() -> None:
    world, leader, _ = led()
    first = ask(world, leader, max_lag_s=0.1)
    world.run(0.02)
    answer(world, first)
    isolate(world, leader)
    world.run(0.2)
    request = ask(world, leader, max_lag_s=0.1)
    world.run(1.0)
    assert "s old" in refusal(world, request)
    assert answer(world, ask(world, leader, 0)).body == b"0"  # a session asks for no more


def test_a_member_that_never_checked_its_age_says_when_it_heard_from_a_leader() -> None:
    world, leader, follower = led()
    for id in (leader, follower):
        isolate(world, id)
    world.run(2.0)  # the leader has noticed
    for id, least_s in ((leader, 1.0), (follower, 1.9)):
        assert least_s < answer(world, ask(world, id)).lag_s < 2.1
        request = ask(world, id, max_lag_s=9.0)
        world.run(WAIT_S + 0.01)
        text = refusal(world, request)
        assert text.startswith("its state's age is unknown; it last heard from a leader ")
        assert least_s < float(text.split(" s ago")[0].split()[-1]) < 2.2


def test_a_member_that_served_no_reads_knows_its_age_when_it_is_cut_off() -> None:
    world, leader, follower = led()
    for _ in range(5):
        world.submit(leader, b"x")
        world.run(0.5)
    isolate(world, follower)
    world.run(0.5)
    assert 0.5 < answer(world, ask(world, follower, max_lag_s=3.0)).lag_s < 1.6


def test_a_member_refuses_while_a_snapshot_replaces_its_state() -> None:
    world, leader, follower = led(log_limit_bytes=20_000, snapshot_chunk_bytes=2000)
    store = behind_the_log(world, leader, follower)
    world.loses = lambda message: type(message) is SnapshotChunk and message.sequence > 2
    node = world.open(follower, store)
    world.run(1.0)
    assert node.engine.replica.incoming
    for request in (ask(world, follower), ask(world, follower, max_lag_s=9.0)):
        assert refusal(world, request) == "its state is being replaced by a snapshot"
    world.loses = lambda message: False
    world.run(2.0)
    assert answer(world, ask(world, follower, 400)).body == b"400"


def test_reads_that_wait_cost_nothing_until_the_state_changes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    looks, suffices = 0, BoundedStalenessReads._is_recent_enough

    def counted(self: BoundedStalenessReads, asked: Any) -> bool:
        nonlocal looks
        looks += 1
        return suffices(self, asked)

    monkeypatch.setattr(BoundedStalenessReads, "_is_recent_enough", counted)
    world, _, follower = led()
    isolate(world, follower)
    requests = []
    for _ in range(100):
        requests.append(ask(world, follower, 1))
        world.run(0.001)
    assert looks < 200
    assert [told(world, request) is None for request in requests].count(True) == 50


def test_reads_that_wait_are_bounded_and_end_with_their_client() -> None:
    world, _, follower = led(max_pending_reads=2)
    isolate(world, follower)
    requests = [ask(world, follower, 1) for _ in range(3)]
    assert "its limit is 2 reads" in refusal(world, requests[2])
    world.run_event(follower, "client_disconnected", CLIENT)
    world.run(1.0)
    assert [told(world, request) for request in requests[:2]] == [None, None]
