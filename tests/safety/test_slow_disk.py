"""The event loop never waits for the disk."""

import asyncio
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raycons.features.kv.handle import AsyncKv
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.storage.syncer import ThreadSyncer
from raycons.runtime.store.memory import MemoryStore
from raycons.runtime.store.rocks import RocksStore
from tests.recording import Recordings
from tests.waiting import wait_until

from .local_cluster import DEADLINE_S, local_cluster, run_async, wrap_stores


class StuckStore:
    """A store on disk whose syncs end only when `free` is set."""

    def __init__(self, store: RocksStore) -> None:
        self.free = threading.Event()
        self.free.set()
        self._store = store

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    def begin_sync(self) -> list[int] | None:
        return self._store.begin_sync() if self.free.is_set() else None

    def sync(self) -> None:
        self.free.wait(DEADLINE_S)
        self._store.sync()


@pytest.mark.slow
def test_with_a_stuck_disk_nobody_waits_and_another_leads(
    tmp_path: Path, recordings: Recordings, monkeypatch: pytest.MonkeyPatch
) -> None:
    stores: dict[int, StuckStore] = {}

    def wrapped(id: int, store: RocksStore) -> Any:
        return stores.setdefault(id, StuckStore(store))

    wrap_stores(monkeypatch, wrapped)

    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap()
            kv = recordings.wrap(AsyncKv(members.client()))
            await kv.put("before", b"1")
            first = members.leader()
            # Whoever waits for this disk misses the clients' deadlines.
            stores[first].free.clear()
            # Acknowledged all the while: first by the two whose disks answer, under the leader that
            # counts itself no further than its disk; then under another.
            while members.leader() == first:
                await kv.put("during", b"2")
                await asyncio.sleep(0.005)
            await kv.put("after", b"3")
            assert members.leader() not in (0, first)
            stores[first].free.set()
            assert await kv.get("before") == b"1"
            assert await kv.get("during") == b"2"
            commit = members.status(members.leader())["commit"]
            await wait_until(lambda: members.status(first)["applied"] >= commit)

    run_async(story)


@pytest.fixture
def stubborn_interpreter() -> Iterator[None]:
    """A thread that computes keeps the interpreter's lock until it lets go by itself."""
    before = sys.getswitchinterval()
    sys.setswitchinterval(60.0)
    yield
    sys.setswitchinterval(before)


@pytest.mark.usefixtures("stubborn_interpreter")
def test_a_busy_loop_lets_the_disk_thread_run() -> None:
    async def story() -> None:
        reported: list[int] = []
        synced = threading.Event()

        class Watched(MemoryStore):
            def sync(self) -> None:
                synced.set()

        loop = asyncio.get_running_loop()
        syncer = ThreadSyncer(Watched(), loop, reported.append)
        await asyncio.sleep(0.05)  # the thread waits for its first number
        syncer.request(1)
        deadline = time.monotonic() + 5.0
        while not reported and time.monotonic() < deadline:
            until = time.monotonic() + 0.0005
            while time.monotonic() < until:
                pass  # a turn's work
            syncer.yield_to_disk(boottime())
            if synced.is_set():
                await asyncio.sleep(0)
        await syncer.close()
        assert reported == [1]

    asyncio.run(story())
