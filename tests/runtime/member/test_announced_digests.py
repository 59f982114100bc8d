"""Members compute their digests at an announced index, in slices, while they keep applying."""

from collections import Counter
from collections.abc import Iterator

import msgspec
import pytest

from raycons.errors import StoreCorrupt
from raycons.runtime.member.protocol import CheckProgress, DigestAt, GetStatus
from raycons.runtime.member.storage.state_view import SLICE_BYTES, SLICE_RECORDS, Record, StateView
from raycons.runtime.store.contract import Space

from .harness import CLIENT, World
from .test_engine import elected, lagging_world


def ask(world: World, member: int, index: int, client: int = CLIENT) -> CheckProgress:
    world.nodes[member].engine.handle_client(
        client, GetStatus(1, verify=DigestAt(index)), world.now
    )
    _, reply = world.responses.pop()
    return msgspec.msgpack.decode(reply.status, type=CheckProgress)


def write(world: World, count: int, size_bytes: int = 10) -> None:
    for _ in range(count):
        world.submit(world.leader(), world.random.randbytes(size_bytes))
    world.run(0.2)


def applied(world: World) -> int:
    return world.nodes[world.leader()].engine.state.applied[0]


def test_the_digest_is_that_of_the_announced_entry_even_inside_a_slice() -> None:
    busy, idle = elected()[0], elected()[0]
    index = applied(busy) + 20
    assert {ask(busy, id, index).check for id in busy.nodes} == {"waiting"}
    write(busy, 50)
    write(idle, 20)
    idle.client(1, GetStatus(1, digest=True))
    idle.run(0.1)
    expected = msgspec.msgpack.decode(idle.responses[-1][1].status)
    assert expected["digest_at"] == index
    done = CheckProgress("done", expected["digest"], index + 30)
    assert {ask(busy, id, index) for id in busy.nodes} == {done}
    busy.run(0.1)
    assert not any(node.engine._streams.in_use for node in busy.nodes.values())


def test_an_idle_member_begins_at_once_and_a_passed_index_is_missed() -> None:
    world, _ = elected()
    write(world, 3)
    assert ask(world, 1, applied(world) - 1).check == "missed"
    assert ask(world, 1, applied(world)).check == "running"


def test_an_index_that_a_snapshot_skips_is_missed() -> None:
    world, _, lost = lagging_world()
    assert ask(world, lost, 50).check == "waiting"
    world.run(2.0)
    assert ask(world, lost, 50).check == "missed"


@pytest.mark.slow
@pytest.mark.parametrize(("count", "size_bytes"), [(5 * SLICE_RECORDS, 10), (60, 100_000)])
def test_a_turn_reads_one_slice_however_large_the_state_and_however_many_clients(
    count: int, size_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, leader = elected(size=1)
    write(world, count, size_bytes)
    engine, records = world.nodes[leader].engine, StateView.records
    turn, read, read_bytes = 0, Counter[int](), Counter[int]()

    def counting(view: StateView) -> Iterator[Record]:
        for record in records(view):
            read[turn] += 1
            read_bytes[turn] += len(record[2])
            yield record

    monkeypatch.setattr(StateView, "records", counting)
    batches, index = len(world.nodes[leader].store.batches), applied(world)
    for client in (7, 8):
        ask(world, leader, index, client)
    assert len(world.nodes[leader].store.batches) - batches <= 2
    while engine.next_deadline() == 0:
        turn += 1
        engine.end_of_turn(world.now)
    assert [ask(world, leader, index, client).check for client in (7, 8)] == ["done", "done"]
    assert read.total() == 2 * (count + 1)
    assert max(read.values()) <= SLICE_RECORDS
    assert max(read_bytes.values()) <= SLICE_BYTES + size_bytes


def test_the_turn_that_reaches_the_index_writes_few_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    world, leader = elected(size=1)
    node, written = world.nodes[leader], []
    end_of_turn = node.engine.end_of_turn

    def counting(now: float) -> None:
        before = len(node.store.batches)
        end_of_turn(now)
        batches = node.store.batches[before:]
        written.append(sum(batch.operations[0][1] is Space.CURRENT for batch in batches))

    monkeypatch.setattr(node.engine, "end_of_turn", counting)
    index = applied(world) + 140
    ask(world, leader, index)
    write(world, 150, 100_000)
    assert ask(world, leader, index).check == "done"
    assert sum(written) > 5
    assert max(written) <= 2


def test_damage_is_reported_and_the_member_keeps_serving(monkeypatch: pytest.MonkeyPatch) -> None:
    def damaged(view: StateView) -> Iterator[Record]:
        yield 0, b"key", b"value"
        raise StoreCorrupt("a bad block")

    world, leader = elected()
    monkeypatch.setattr(StateView, "records", damaged)
    index = applied(world)
    ask(world, leader, index)
    write(world, 1)
    assert ask(world, leader, index) == CheckProgress("damaged", "a bad block", index + 1)
    assert len(world.answers()) == 1
    assert not world.nodes[leader].store._views


def test_the_work_ends_with_the_next_announcement_or_with_the_connection() -> None:
    world, leader = elected()
    node = world.nodes[leader]
    ask(world, leader, applied(world))
    assert node.store._views
    ask(world, leader, applied(world) + 1)
    assert not node.store._views
    node.engine.client_disconnected(CLIENT)
    world.run(0.1)
    assert not node.engine._streams.in_use
    assert not node.engine._applier.after_entry
