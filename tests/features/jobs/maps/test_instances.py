"""Instances of a class get the runs as soon as they are ready, and end without work."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from raycons.features.jobs.maps.running import instances as module
from raycons.features.jobs.maps.running.instances import ActorPool
from raycons.features.jobs.maps.running.worker import CannotRun


class Room:
    """Actors on a cluster with room for some of them; `faults` are raised by the first loads."""

    def __init__(self, room: int, faults: tuple[Exception, ...] = ()) -> None:
        self.room = room
        self.faults = [*faults]
        self.made = 0
        self.alive: set[int] = set()

    def create(self) -> int:
        self.made += 1
        self.alive.add(self.made)
        return self.made

    async def load(self, actor: int) -> None:
        if self.faults:
            raise self.faults.pop(0)
        if actor not in sorted(self.alive)[: self.room]:
            await asyncio.Event().wait()

    def kill(self, actor: int) -> None:
        self.alive.remove(actor)


def played(room: Room, story: Callable[[ActorPool], Awaitable[None]], most: int = 4) -> None:
    async def play() -> None:
        async with asyncio.timeout(20):
            await story(ActorPool(room, most))

    asyncio.run(play())


def test_runs_go_to_the_instances_for_which_there_is_room() -> None:
    room = Room(2)
    done: list[int] = []

    async def story(instances: ActorPool) -> None:
        async def run(number: int) -> None:
            actor = await instances.acquire()
            await asyncio.sleep(0)
            done.append(number)
            instances.release(actor)

        await asyncio.gather(*map(run, range(20)))
        assert room.made <= 4
        instances.close()

    played(room, story)
    assert sorted(done) == [*range(20)]
    assert room.alive == set()


def test_no_more_instances_start_than_there_are_runs() -> None:
    room = Room(4)

    async def story(instances: ActorPool) -> None:
        for _ in range(5):
            instances.release(await instances.acquire())

    played(room, story)
    assert room.made == 1


def test_an_instance_ends_that_has_no_work(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "IDLE_S", 0.01)
    room = Room(2)

    async def story(instances: ActorPool) -> None:
        busy, idle = await instances.acquire(), await instances.acquire()
        instances.release(idle)
        while idle in room.alive:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        assert room.alive == {busy}
        instances.kill(busy)
        assert await instances.acquire() == 3

    played(room, story)


def test_a_failed_start_is_reported_only_if_no_instance_works() -> None:
    room = Room(2, faults=(MemoryError("too large"),))

    async def story(instances: ActorPool) -> None:
        with pytest.raises(MemoryError):
            await instances.acquire()
        actor = await instances.acquire()
        room.faults.append(MemoryError("too large"))
        waiting = asyncio.create_task(instances.acquire())
        while room.faults:  # noqa: ASYNC110
            await asyncio.sleep(0)
        instances.release(actor)
        assert await waiting == actor

    played(room, story)


def test_runs_that_wait_end_with_the_work() -> None:
    room = Room(0)

    async def story(instances: ActorPool) -> None:
        waiting = asyncio.create_task(instances.acquire())
        await asyncio.sleep(0)
        instances.close()
        with pytest.raises(CannotRun, match="was stopped"):
            await waiting

    played(room, story)
    assert room.alive == set()


def test_a_retired_instance_ends_after_its_run() -> None:
    room = Room(2)

    async def story(instances: ActorPool) -> None:
        busy, idle = await asyncio.gather(instances.acquire(), instances.acquire())
        instances.release(idle)
        instances.drain()
        assert room.alive == {busy}
        instances.release(busy)
        assert instances.is_gone
        assert not room.alive

    played(room, story)


def test_an_instance_has_several_runs_and_ends_after_the_last() -> None:
    room = Room(1)

    async def play() -> None:
        instances = ActorPool(room, 1, room=2)
        first, second, third = (asyncio.create_task(instances.acquire()) for _ in range(3))
        assert await first == await second == 1
        assert not third.done()
        instances.release(1)
        assert await third == 1
        instances.drain()
        instances.release(1)
        assert room.alive == {1}
        instances.release(1)
        assert room.alive == set()

    asyncio.run(asyncio.wait_for(play(), 20))


def test_a_run_in_its_last_calls_leaves_room_and_a_suspect_gets_an_actor_of_its_own() -> None:
    async def play() -> None:
        instances = ActorPool(Room(2), 1, room=2)
        await asyncio.gather(instances.acquire(), instances.acquire())
        instances.make_room(1)
        assert await instances.acquire() == 1
        other = asyncio.create_task(instances.acquire())
        suspect = asyncio.create_task(instances.acquire(alone=True))
        await asyncio.sleep(0)
        instances.kill(1)
        assert await suspect == 2
        assert not other.done()
        instances.release(2)
        assert await other == 2

    asyncio.run(asyncio.wait_for(play(), 20))


def test_a_slow_suspect_keeps_its_actor_to_itself_only_for_a_while(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(module, "DRAIN_S", 0.01)

    async def play() -> None:
        instances = ActorPool(Room(1), 1, room=3)
        await instances.acquire(alone=True)
        assert await asyncio.gather(instances.acquire(alone=True), instances.acquire()) == [1, 1]

    asyncio.run(asyncio.wait_for(play(), 20))
