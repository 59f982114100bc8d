"""Calls of a durable actor are linearizable while it and the cluster's leader are killed.

The actor is a small key-value store, so the checker knows what it should have answered: each call
took effect once, and at one moment between its begin and its end.
"""

from __future__ import annotations

import contextlib
import os
import random
import signal
import threading
import time
from pathlib import Path
from typing import Any

import pytest
import ray

import raycons
from raycons.programs import listing
from raycons.verify import Recorder, check, read_history
from tests.cluster.yard import Yard

SECONDS = 8.0
BETWEEN_KILLS_S = 1.5


def dictionary() -> Any:
    """A class that Ray sends to its workers as a whole."""

    @raycons.durable(num_cpus=0)
    class Dictionary:
        def __init__(self) -> None:
            self.values: dict[str, Any] = {}
            self.logs: raycons.Map[str, str] = raycons.Map()

        def put(self, key: str, value: str) -> None:
            self.values[key] = value

        def get(self, key: str) -> str | None:
            return self.logs.get(key) if key.startswith("log") else self.values.get(key)

        def append(self, key: str, value: str) -> None:
            self.logs[key] = self.logs.get(key, "") + value

        def compare_and_swap(self, key: str, expect: str | None, value: str) -> bool:
            if self.values.get(key) != expect:
                return False
            self.values[key] = value
            return True

    return Dictionary


class Handle:
    """The actor's methods, as blocking ones."""

    def __init__(self, actor: Any) -> None:
        self._actor = actor

    def put(self, key: str, value: str) -> None:
        ray.get(self._actor.put.remote(key, value))

    def get(self, key: str) -> str | None:
        return ray.get(self._actor.get.remote(key))  # type: ignore[no-any-return]

    def append(self, key: str, value: str) -> None:
        ray.get(self._actor.append.remote(key, value))

    def compare_and_swap(self, key: str, expect: str | None, value: str) -> bool:
        return ray.get(  # type: ignore[no-any-return]
            self._actor.compare_and_swap.remote(key, expect, value)
        )


def work(store: Any, number: int, until: float) -> None:
    draw = random.Random(number)
    seen: str | None = None
    for step in range(10_000):
        if time.monotonic() > until:
            return
        value = f"{number}.{step} "
        match draw.randrange(4):
            case 0:
                store.put("x", value)
            case 1:
                seen = store.get(draw.choice(("x", "log")))
            case 2:
                store.append("log", value)
            case 3:
                store.compare_and_swap("x", expect=seen, value=value)


@pytest.mark.long
def test_calls_are_linearizable_and_count_once(yard: Yard, tmp_path: Path) -> None:
    cluster = yard.start(replicas=3)
    actor = dictionary().options(name="dictionary", cluster=cluster.name).remote()
    ray.get(actor.get.remote("x"))
    until = time.monotonic() + SECONDS
    kills = 0
    with Recorder(tmp_path / "history.jsonl") as recorder:
        store = recorder.wrap(Handle(actor))
        threads = [threading.Thread(target=work, args=(store, n, until)) for n in range(4)]
        for thread in threads:
            thread.start()
        while time.monotonic() < until:
            time.sleep(BETWEEN_KILLS_S)
            status = cluster.status()
            leaders = [each.pid for each in status.replicas if each.id == status.leader]
            actors = [each.pid for each in listing.actors(cluster)]
            with contextlib.suppress(ProcessLookupError):
                os.kill((leaders if kills % 2 and leaders else actors)[0], signal.SIGKILL)
                kills += 1
        for thread in threads:
            thread.join()
    history = read_history(tmp_path / "history.jsonl")
    assert kills >= 3
    assert len(history) > 100
    assert check(history).answer == "linearizable"
