"""A follower that was away gets the log, or a snapshot and the log, even if messages are lost."""

from itertools import pairwise
from typing import Any

import pytest
from msgspec.structs import replace

from raycons.config import MIB
from raycons.consensus.messages import SnapshotChunk, SnapshotReply
from raycons.consensus.raft.messages import Append
from raycons.consensus.raft.progress import Mode
from raycons.runtime.member import engine as engine_module
from raycons.runtime.member.serving import applier
from raycons.runtime.member.storage.state_view import STAGED_PER_BATCH
from raycons.runtime.store.contract import Space

from .harness import RecordingStore, World


def led(**member: Any) -> tuple[World, int, int]:
    """A world with a leader, and one of its followers."""
    world = World(3, **member)
    world.run(1.0)
    leader = world.leader()
    return world, leader, next(id for id in world.nodes if id != leader)


def write(world: World, count: int, every_s: float = 0.003) -> None:
    for _ in range(count):
        world.submit(world.leader(), bytes(100))
        world.run(every_s)


def has_all(world: World, id: int) -> bool:
    log = world.nodes[world.leader()].engine.replica.log
    return bool(world.nodes[id].engine.replica.commit == log.last_index)


def behind_the_log(world: World, leader: int, follower: int) -> RecordingStore:
    """Crash the follower, and write until the leader's log no longer reaches back to it."""
    store = world.crash(follower)
    write(world, 400)
    world.run(1.0)
    assert world.nodes[leader].engine.replica.log.base.index > 1
    return store


def from_piece(first: int) -> Any:
    return lambda message: type(message) is SnapshotChunk and message.sequence >= first


@pytest.mark.parametrize("delay_s", [0.001, 0.028, 0.04])
def test_a_round_trip_longer_than_a_heartbeat_holds_nobody_up(delay_s: float) -> None:
    world, leader, follower = led()
    term = world.nodes[leader].engine.replica.term
    world.delay_s = delay_s
    write(world, 5, 0.3)
    store = world.crash(follower)
    write(world, 5, 0.3)
    world.open(follower, store)
    restarted = world.now
    world.loses = lambda message: type(message) is Append and world.now < restarted + 0.3
    world.run(5.0)
    assert has_all(world, follower)
    assert world.nodes[leader].engine.replica.term == term


def test_a_snapshot_begins_again_though_its_first_piece_is_lost() -> None:
    world, leader, follower = led(log_limit_bytes=20_000, snapshot_chunk_bytes=2000)
    store = behind_the_log(world, leader, follower)
    world.loses = from_piece(3)
    world.open(follower, store)
    world.run(0.6)
    store = world.crash(follower)
    world.open(follower, store)
    lost: list[Any] = []

    def first_of_the_next(message: Any) -> bool:
        if type(message) is SnapshotChunk and message.sequence == 0 and not lost:
            lost.append(message)
            return True
        return False

    world.loses = first_of_the_next
    world.run(5.0)
    assert lost
    assert has_all(world, follower)


def test_a_snapshot_gets_to_disk_while_it_arrives() -> None:
    world, leader, follower = led(log_limit_bytes=20_000)
    store = world.crash(follower)
    for _ in range(100):
        world.submit(leader, bytes(50_000))
        world.run(0.01)
    world.run(1.0)
    node = world.open(follower, store)
    ends, sync = [len(store.batches)], node.sync

    def note_sync(number: int) -> None:
        ends.append(len(store.batches))
        sync(number)

    node.sync = note_sync  # type: ignore[method-assign]
    world.run(2.0)
    assert has_all(world, follower)
    unsynced = [
        sum(len(value) for batch in store.batches[start:end] for *_, value in batch.operations)
        for start, end in pairwise(ends)
    ]
    assert sum(unsynced) > 4 * MIB
    # One sync of all five megabytes would make every process on the disk wait.
    assert max(unsynced) < MIB


@pytest.mark.slow
def test_a_follower_yields_the_processor_between_the_batches_of_a_snapshot() -> None:
    world, _, follower = led(log_limit_bytes=20_000)
    store = world.crash(follower)
    write(world, 1000)
    world.run(1.0)
    begun = len(store.batches)
    node = world.open(follower, store)
    world.run(2.0)
    assert node.engine.snapshots_installed == 1
    long = [at for at, batch in enumerate(store.batches) if len(batch.operations) > 100]
    staged = [at for at in long if at >= begun]
    assert len(staged) >= 5
    assert node.aside_before.issuperset(staged)
    assert max(len(store.batches[at].operations) for at in staged) <= STAGED_PER_BATCH


@pytest.mark.slow
@pytest.mark.parametrize(("delay_s", "pieces"), [(0.0005, 10), (0.02, 6)])
def test_a_distant_follower_gets_a_snapshot_in_larger_pieces(delay_s: float, pieces: int) -> None:
    world, leader, follower = led(log_limit_bytes=20_000, write_behind_s=0.05)
    store = world.crash(follower)
    for _ in range(80):
        for _ in range(50):
            world.submit(leader, bytes(20))
        world.run(0.01)
    world.run(1.0)
    sent: list[int] = []

    def count(message: Any) -> bool:
        if type(message) is SnapshotChunk:
            sent.append(message.sequence)
        return False

    world.loses = count
    world.delay_s = delay_s
    world.open(follower, store)
    world.run(2.0)
    assert has_all(world, follower)
    assert len(sent) == pieces


def far_behind(state_mib: int, log_limit_bytes: int = MIB) -> tuple[World, int, RecordingStore]:
    """A world whose crashed follower has missed so many writes, that follower, and its store."""
    world, leader, follower = led(log_limit_bytes=log_limit_bytes)
    store = world.crash(follower)
    for _ in range(state_mib * MIB // 60_000):
        world.submit(leader, bytes(60_000))
        world.run(0.002)
    world.run(1.0)
    return world, follower, store


@pytest.mark.slow
def test_a_snapshot_moves_30_mib_per_second_over_a_round_trip_of_40_ms() -> None:
    world, follower, store = far_behind(30)
    world.delay_s = 0.02
    world.open(follower, store)
    world.run(1.0)
    assert has_all(world, follower)


@pytest.mark.slow
def test_a_long_log_is_read_in_many_turns_and_still_fills_the_window() -> None:
    world, follower, store = far_behind(40, log_limit_bytes=64 * MIB)
    replica, read_bytes = world.nodes[world.leader()].engine.replica, []
    drain = replica.drain

    def weigh(now: float) -> Any:
        effects = drain(now)
        appends = [it.message for it in effects if type(getattr(it, "message", None)) is Append]
        stored = [it for each in appends for it in each.entries if it.index < 500]
        read_bytes.append(sum(len(entry.data) for entry in stored))
        return effects

    assert not replica.log.is_recent(500)
    replica.drain, world.delay_s = weigh, 0.02
    world.open(follower, store)
    world.run(0.7)
    assert has_all(world, follower)
    assert MIB < max(read_bytes) <= 2 * MIB


@pytest.mark.slow
@pytest.mark.parametrize("rtt_s", [0.001, 0.04])
def test_heartbeats_do_not_queue_behind_a_snapshot_on_a_slow_link(rtt_s: float) -> None:
    world, follower, store = far_behind(16)
    world.delay_s = rtt_s / 2
    leader, queued_s, free_at = world.nodes[world.leader()], [], 0.0

    def send(to: int, message: Any) -> None:
        nonlocal free_at
        delay_s = world.delay_s
        if to == follower:
            free_at = max(free_at, world.now) + len(getattr(message, "data", b"")) / (10 * MIB)
            queued_s.append(free_at - world.now)
            delay_s += queued_s[-1]
        world.after(delay_s, lambda: world.deliver(leader.id, to, message))

    leader.send = send  # type: ignore[method-assign]
    world.open(follower, store)
    world.run(2.0)
    assert has_all(world, follower)
    assert rtt_s + max(queued_s) < world.raft.election_timeout_s


def test_late_answers_during_a_snapshot_are_not_mistaken_for_distance() -> None:
    world, leader, follower = led(log_limit_bytes=20_000, snapshot_chunk_bytes=2000)
    node = world.open(follower, behind_the_log(world, leader, follower))

    def send_late(to: int, message: Any) -> None:
        world.after(0.08, lambda: world.deliver(follower, to, message))

    node.send, world.loses = send_late, from_piece(3)  # type: ignore[method-assign]
    write(world, 30, 0.1)
    assert not world.nodes[leader].engine.status(world.now)["timeout_warning"]
    world.loses = lambda message: False
    write(world, 50, 0.1)
    assert world.nodes[leader].engine.status(world.now)["timeout_warning"]


def test_a_follower_that_offers_no_window_gets_one_piece_at_a_time() -> None:
    world, follower, store = far_behind(8)
    node, order = world.open(follower, store), []
    send = node.send

    def send_as_0_6_0(to: int, message: Any) -> None:
        send(to, replace(message, window_bytes=0) if type(message) is SnapshotReply else message)

    def note(message: Any) -> bool:
        if type(message) in (SnapshotChunk, SnapshotReply):
            order.append(type(message))
        return False

    node.send, world.loses = send_as_0_6_0, note  # type: ignore[method-assign]
    world.run(1.0)
    assert has_all(world, follower)
    assert len(order) > 40 and all(one != other for one, other in pairwise(order))


def test_a_restart_with_a_full_window_in_flight_costs_one_more_snapshot() -> None:
    world, follower, store = far_behind(8)
    world.delay_s = 0.02
    node = world.open(follower, store)
    while node.engine.status(world.now)["snapshot_bytes_moved"] < MIB:
        world.run(0.01)
    world.open(follower, world.crash(follower))
    world.run(1.0)
    assert has_all(world, follower)
    assert world.nodes[world.leader()].engine.status(world.now)["snapshots_sent"] == 2


@pytest.mark.slow
def test_a_follower_does_not_collect_the_log_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (applier, engine_module):
        monkeypatch.setattr(module, "BACKLOG_BYTES", MIB)
    world, follower, store = far_behind(10, log_limit_bytes=64 * MIB)
    waiting, backlogs = world.open(follower, store).engine._applier.waiting, []

    def weigh(message: Any) -> bool:
        backlogs.append(sum(len(entry.data) for entry in waiting))
        return False

    world.loses = weigh
    world.nodes[follower].engine.next_deadline = lambda: world.now + 1  # type: ignore[method-assign]
    world.run(0.5)  # messages keep the follower's loop busy, so it gets no turns in between
    assert has_all(world, follower)
    assert MIB // 2 < max(backlogs) <= 2 * MIB


def test_a_late_answer_about_an_earlier_snapshot_does_not_hold_up_the_next() -> None:
    world, leader, follower = led(log_limit_bytes=20_000, snapshot_chunk_bytes=2000)
    store = behind_the_log(world, leader, follower)
    world.loses = from_piece(3)
    world.open(follower, store)
    world.run(0.6)
    term = world.nodes[leader].engine.replica.term
    world.deliver(follower, leader, SnapshotReply(term, 4711, 2, False))
    world.loses = lambda message: False
    world.run(5.0)
    assert has_all(world, follower)


@pytest.mark.slow
def test_the_log_after_a_snapshot_is_kept_until_the_follower_has_it() -> None:
    world, leader, follower = led(
        log_limit_bytes=50_000, snapshot_chunk_bytes=400, write_behind_s=0.05
    )
    store = world.crash(follower)
    write(world, 1500, 0.0015)
    world.open(follower, store)
    write(world, 2500, 0.0015)
    engine = world.nodes[leader].engine
    assert engine.replica.progress[follower].mode is Mode.REPLICATE
    assert engine.status(world.now)["snapshots_sent"] == 1


def test_half_a_snapshot_goes_when_a_new_leader_s_log_reaches_back() -> None:
    world, leader, follower = led(log_limit_bytes=20_000, snapshot_chunk_bytes=2000)
    other = next(id for id in world.nodes if id not in (leader, follower))
    world.nodes[other].engine._storage._size._limit = 10**9
    store = behind_the_log(world, leader, follower)
    world.loses = from_piece(5)
    world.open(follower, store)
    world.run(0.3)
    recorder = world.nodes[follower].store

    def generations() -> set[bytes]:
        found = recorder.scan(Space.CURRENT, b"", b"\xff" * 16)
        return {key[:8] for key, _ in found}

    [staged] = generations()  # its own state was not written out before it crashed
    world.crash(leader)
    world.run(3.0)
    assert world.leader() == other
    assert has_all(world, follower)
    assert world.nodes[follower].engine.snapshots_installed == 0
    world.run(1.0)
    assert staged not in generations()
