"""Durable actors in a simulation: copies start, stall and die between any two steps.

Callers repeat a call until it is answered, with the same number. Every call must count once,
whatever was lost on the way, and answers must be those of one object that runs them one by one.
"""

import random
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any

import msgspec
import pytest

from raycons.errors import BadArgument
from raycons.features.durable_actors import maps
from raycons.features.durable_actors.core import ActorCall, ActorCommit, ActorCore
from raycons.features.durable_actors.results import CallId, ResultPage
from raycons.features.durable_actors.storage import ActorMetadata, WriteBatch
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.serialization.pickles import loads

PREFIX = b"actor/"
LIMITS = ClientSettings(max_value_bytes=4000, max_transaction_bytes=8000)


class Ledger:
    """Notes who called, in each of the ways in which state can be kept."""

    def __init__(self) -> None:
        self.count = 0
        self.latest: list[str] = []
        self.by_caller: maps.Map[str, int] = maps.Map()

    def add(self, caller: str, fails: bool) -> tuple[int, int]:
        self.count += 1
        self.latest.append(caller)
        self.latest = self.latest[-5:]
        self.by_caller[caller] = self.by_caller.get(caller, 0) + 1
        if fails:
            raise ValueError("after all these changes")
        return self.count, self.by_caller[caller]

    def look(self) -> tuple[int, list[str]]:
        return self.count, self.latest


class Disk:
    """What the cluster holds: the actor's keys, and which copy may write them."""

    def __init__(self) -> None:
        self.pairs: dict[bytes, bytes] = {}
        self.epoch = 0

    def commit(self, epoch: int, batch: WriteBatch) -> bool:
        if epoch != self.epoch:
            return False
        for prefix in batch.ranges:
            for key in self.below(prefix):
                del self.pairs[key]
        for key in batch.deletes:
            self.pairs.pop(key, None)
        self.pairs |= batch.puts
        return True

    def below(self, prefix: bytes) -> list[bytes]:
        return [key for key in sorted(self.pairs) if key.startswith(prefix)]

    # As maps.Entries:

    def get(self, place: bytes) -> bytes | None:
        return self.pairs.get(PREFIX + b"maps/" + place)

    def after(self, place: bytes, within: bytes) -> tuple[list[tuple[bytes, bytes]], bool]:
        cut = len(PREFIX + b"maps/")
        keys = self.below(PREFIX + b"maps/" + within)
        return [(key[cut:], self.pairs[key]) for key in keys if key[cut:] > place], False


class Copy:
    """A process that runs the actor."""

    def __init__(self, disk: Disk) -> None:
        disk.epoch += 1
        self.disk, self.epoch = disk, disk.epoch
        self.cache = maps.MapCache(disk, LIMITS.max_value_bytes)
        self.inbox: deque[ActorCall] = deque()
        self.arrived: set[CallId] = set()
        self.under_way: ActorCommit | None = None
        maps.install_cache(self.cache)
        self.actor = ActorCore(Ledger, PREFIX, self.cache, LIMITS)
        fields = {key[13:].decode(): disk.pairs[key] for key in disk.below(PREFIX + b"fields/")}
        if fields:
            pages = [
                (int(key[14:]), msgspec.msgpack.decode(disk.pairs[key], type=ResultPage))
                for key in disk.below(PREFIX + b"answers/")
            ]
            names = {key[11:].partition(b"/")[0].decode() for key in disk.below(PREFIX + b"maps/")}
            batch = self.actor.load(head(), 0, fields, pages, names)
        else:
            batch = self.actor.create((), {})
        assert disk.commit(self.epoch, batch)

    def run(self) -> None:
        maps.install_cache(self.cache)
        self.actor.run(self.inbox.popleft())


def head() -> ActorMetadata:
    return ActorMetadata(
        kind="Ledger",
        version=0,
        parameters=[],
        epoch=1,
        made=True,
        host="",
        pid=0,
    )


class Caller:
    """Makes one call after the other, and repeats each until it is answered."""

    def __init__(self, name: str, world: World) -> None:
        self.name = name
        self.world = world
        self.call: tuple[CallId, str, tuple[Any, ...]] | None = None
        self.begun_after = 0
        self.counted = 0

    def send(self) -> None:
        if self.call is None:
            self.world.number += 1
            id = CallId(self.name, self.world.number)
            method = self.world.draw.choice(("add", "add", "look"))
            fails = self.world.draw.random() < 0.2
            arguments = (self.name, fails) if method == "add" else ()
            self.world.may_count += method == "add" and not fails
            self.call, self.begun_after = (id, method, arguments), self.world.highest
        id, method, arguments = self.call
        copy = self.world.some_copy()
        if id in copy.arrived:
            return
        answer = copy.actor.answers.find(id)
        if answer is not None:
            self.answered(id, ActorCall(id, method, arguments, {}, result=loads(answer)))
            return
        copy.arrived.add(id)
        copy.inbox.append(ActorCall(id, method, arguments, {}))

    def answered(self, id: CallId, call: ActorCall) -> None:
        if self.call is None or self.call[0] != id:
            return  # the answer to an attempt that was repeated
        self.call = None
        if isinstance(call.error, ValueError):
            return
        assert call.error is None, call.error
        total = call.result[0]
        if call.method == "add":
            self.counted += 1
            assert self.begun_after < total <= self.world.may_count
            assert total not in self.world.totals
            self.world.totals.add(total)
            assert call.result[1] == self.counted
        assert total >= self.begun_after
        self.world.highest = max(self.world.highest, total)


class World:
    """All of it, one random step at a time."""

    def __init__(self, seed: int) -> None:
        self.draw = random.Random(seed)
        self.disk = Disk()
        self.copies = [Copy(self.disk)]
        self.number = 0
        self.may_count = 0  # calls that add, and do not fail
        self.highest = 0  # the highest total that anybody was told
        self.totals: set[int] = set()
        self.callers = {name: Caller(name, self) for name in "abc"}

    def some_copy(self) -> Copy:
        if not self.copies:
            self.copies.append(Copy(self.disk))
        return self.copies[-1] if self.draw.random() < 0.8 else self.draw.choice(self.copies)

    def step(self) -> None:
        if not self.copies:
            self.copies.append(Copy(self.disk))
        copy = self.draw.choice(self.copies)
        what = self.draw.random()
        if what < 0.35:
            self.draw.choice([*self.callers.values()]).send()
        elif what < 0.65:
            if copy.inbox:
                copy.run()
        elif what < 0.96:
            self.commit(copy)
        elif what < 0.98:
            self.copies.remove(copy)  # it is killed
        else:
            self.copies.append(Copy(self.disk))

    def commit(self, copy: Copy) -> None:
        if copy.under_way is None:
            copy.under_way = copy.actor.next_commit()
            return
        commit, copy.under_way = copy.under_way, None
        if not self.disk.commit(copy.epoch, commit.batch):
            self.copies.remove(copy)
        elif self.draw.random() < 0.05:
            self.copies.remove(copy)  # it dies before it can answer
        else:
            for call in commit.calls:
                copy.actor.committed(call.entries)
            for call in commit.calls:
                self.callers[call.id.caller].answered(call.id, call)


class Cached:
    """Has a field that is made from what is stored."""

    def __init__(self) -> None:
        self.prices: maps.Map[str, int] = maps.Map({"tea": 3})

    def __restore__(self) -> None:
        self._prices = dict(self.prices)

    def change(self, price: int) -> int:
        self.prices["tea"] = self._prices["tea"] = price
        return next(iter([price][price:]))

    def look(self) -> int:
        return self._prices["tea"]

    def name(self, key: str) -> None:
        self.prices[key] = 1


def test_a_failed_calls_changes_to_a_map_are_undone_in_restored_fields() -> None:
    disk = Disk()
    cache = maps.MapCache(disk, LIMITS.max_value_bytes)
    maps.install_cache(cache)
    actor = ActorCore(Cached, PREFIX, cache, LIMITS)
    assert disk.commit(disk.epoch, actor.create((), {}))

    def call(method: str, *arguments: Any) -> ActorCall:
        made = ActorCall(CallId("a", 1), method, arguments, {})
        actor.run(made)
        return made

    failed = call("change", 7)
    assert isinstance(failed.error, RuntimeError)  # a future refuses StopIteration
    assert "change raised StopIteration()" in str(failed.error)
    assert call("look").result == 3
    refused = call("name", "x" * LIMITS.max_key_bytes)
    assert isinstance(refused.error, BadArgument)
    assert "name adds a Map key" in str(refused.error)


@pytest.fixture(autouse=True)
def _no_cache_remains() -> Iterator[None]:
    yield
    maps._cache = None


def live(seeds: range) -> None:
    for seed in seeds:
        world = World(seed)
        for _ in range(1500):
            world.step()
        assert len(world.totals) > 20, seed
        assert world.highest >= len(world.totals)


@pytest.mark.slow
@pytest.mark.parametrize("first_seed", range(0, 100, 25))
def test_every_call_counts_once_whatever_is_lost(first_seed: int) -> None:
    live(range(first_seed, first_seed + 25))


@pytest.mark.parametrize(
    "broken",
    [
        lambda actor: setattr(actor.answers, "find", lambda id: None),
        lambda actor: setattr(actor._fields, "undo_changes", lambda: False),
        lambda actor: setattr(
            actor._cache, "accept_changes", lambda changes: actor._cache.drop_loaded()
        ),
    ],
    ids=["answers are forgotten", "nothing is taken back", "uncommitted entries are forgotten"],
)
def test_the_simulation_finds_what_is_broken_on_purpose(
    broken: Callable[[ActorCore], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    build = ActorCore.__init__

    def build_broken(self: ActorCore, *arguments: Any) -> None:
        build(self, *arguments)
        broken(self)

    monkeypatch.setattr(ActorCore, "__init__", build_broken)
    with pytest.raises((AssertionError, KeyError)):
        live(range(100))
