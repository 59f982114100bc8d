"""Calls of a durable actor are linearizable while it and the cluster's leader are killed.

The actor is a small key-value store, so the checker knows what it should have answered: each call
took effect once, and at one moment between its begin and its end.
"""

import itertools
import os
import random
import signal
import threading
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import ray

import raycons
from raycons.features.api.blocking import Cluster
from raycons.features.durable_actors import listing
from raycons.verify import Recorder, check, read_history
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually

CALLS_BETWEEN_KILLS = 200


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


def work(store: Any, number: int, calls: list[int], ending: threading.Event) -> None:
    draw = random.Random(number)
    seen: str | None = None
    for step in itertools.count():
        if ending.is_set():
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
        calls.append(number)


def actor_pid(cluster: Cluster) -> int | None:
    return next((each.pid for each in listing.actors(cluster)), None)


def leader_pid(cluster: Cluster) -> int | None:
    status = cluster.status()
    return next((each.pid for each in status.replicas if each.id == status.leader), None)


@pytest.mark.long
def test_calls_are_linearizable_and_count_once(
    cluster_factory: ClusterFactory, tmp_path: Path
) -> None:
    cluster = cluster_factory.start(replicas=3)
    actor = dictionary().options(name="dictionary", cluster=cluster.name).remote()
    ray.get(actor.get.remote("x"))
    calls: list[int] = []
    ending = threading.Event()

    def goes_on() -> None:
        wanted = len(calls) + CALLS_BETWEEN_KILLS
        eventually(lambda: len(calls) >= wanted, within_s=120, what="calls are answered")

    with Recorder(tmp_path / "history.jsonl") as recorder:
        store = recorder.wrap(Handle(actor))
        threads = [
            threading.Thread(target=work, args=(store, number, calls, ending), daemon=True)
            for number in range(4)
        ]
        for thread in threads:
            thread.start()
        try:
            for victim in (actor_pid, leader_pid) * 2 + (actor_pid,):
                goes_on()
                pid = eventually(partial(victim, cluster), within_s=60, what="a process to kill")
                os.kill(pid, signal.SIGKILL)
            goes_on()
        finally:
            ending.set()
        for thread in threads:
            thread.join()
    assert check(read_history(tmp_path / "history.jsonl")).answer == "linearizable"
