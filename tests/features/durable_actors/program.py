"""A durable actor without threads, Ray and a cluster."""

import itertools
from collections.abc import Callable
from typing import Any

import msgspec

from raycons.features.durable_actors import maps
from raycons.features.durable_actors.core import ActorCall, ActorCore
from raycons.features.durable_actors.results import CallId, ResultPage
from raycons.features.durable_actors.storage import ANSWERS, OUTCOMES, WriteBatch
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.serialization.pickles import loads
from tests.features.durable_actors.test_core import PREFIX, Disk, head

LIMITS = ClientSettings()


class Program:
    """Runs an actor, and starts it again from what was stored."""

    def __init__(self, make: Callable[[], type], *arguments: Any) -> None:
        self.disk = Disk()
        self.make = make  # creates the class, as each process does
        self.kind = make()
        self.actor = self.open()
        self._numbers = itertools.count(1)
        assert self.disk.commit(0, self.actor.create(arguments, {}))

    def open(self) -> ActorCore:
        cache = maps.MapCache(self.disk, 10**6)
        maps.install_cache(cache)
        return ActorCore(self.kind, PREFIX, cache, LIMITS)

    def call(self, method: str, *arguments: Any, **options: Any) -> Any:
        call = self.send(method, *arguments, **options)
        self.commit()
        return result_of(call)

    def send(self, method: str, *arguments: Any, **options: Any) -> ActorCall:
        """Run a call, and commit nothing yet."""
        return self._receive(ActorCall(self.next_id(), method, arguments, {}, **options))

    def next_id(self) -> CallId:
        return CallId("program", next(self._numbers))

    def retry(self, call: ActorCall) -> Any:
        """Repeat a call, as Ray does if it has no reply."""
        again = self._receive(
            ActorCall(call.id, call.method, call.arguments, {}, call.key, call.retries_errors)
        )
        self.commit()
        return result_of(again)

    def _receive(self, call: ActorCall) -> ActorCall:
        answer = self.actor.find_answer(call)
        if answer is None:
            self.actor.run(call)
        else:
            call.result = loads(answer)
        return call

    def commit(self) -> list[WriteBatch]:
        """Commit all calls; returns what was written."""
        batches = [commit.batch for commit in iter(self.actor.next_commit, None) if commit.batch]
        for batch in batches:
            assert max(map(len, batch.puts.values()), default=0) <= LIMITS.max_value_bytes
            assert sum(map(len, [*batch.puts.values(), *batch.puts, *batch.deletes])) < (
                LIMITS.max_transaction_bytes
            )
            assert self.disk.commit(0, batch)
        return batches

    def restart(self, make: Callable[[], type] | None = None, version: int = 0) -> None:
        self.kind = (make or self.make)()
        self.actor = self.open()
        fields = {key.decode(): data for key, data in self._below(b"fields/")}
        names = {key.partition(b"/")[0].decode() for key, _ in self._below(b"maps/")}
        answers, outcomes = (
            [(int(key), msgspec.msgpack.decode(data, type=ResultPage)) for key, data in pages]
            for pages in map(self._below, (ANSWERS, OUTCOMES))
        )
        batch = self.actor.load(head(), version, fields, answers, names, outcomes)
        assert self.disk.commit(0, batch)

    def _below(self, part: bytes) -> list[tuple[bytes, bytes]]:
        prefix = PREFIX + part
        return [(key[len(prefix) :], self.disk.pairs[key]) for key in self.disk.below(prefix)]


def result_of(call: ActorCall) -> Any:
    if call.error is not None:
        raise call.error
    return call.result
