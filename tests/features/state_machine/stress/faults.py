"""Each fault checks its own rule, and ends before it returns."""

import asyncio
import contextlib
import os
import shutil
import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import Any

import pytest
import ray
from click.testing import CliRunner

import raycons
from raycons.cli.state_machine import skip_call
from raycons.config import MIB
from raycons.lab.chaos.nodes import LocalNodes
from raycons.runtime.cluster.status import ClusterStatus, ReplicaStatus
from raycons.runtime.member.ray_support.naming import NAMESPACE, member_name
from raycons.runtime.ray_internals.process import memory_threshold
from raycons.runtime.system.memory import MemoryLimit
from tests.waiting import eventually

from .scheduler import Scheduler

NAME = "stress"
PATIENCE_S = 300.0


class Faults:
    """`folder` is for signals, and `disk` has the stores."""

    def __init__(self, nodes: LocalNodes, folder: Path, disk: Path, seed: int, **settings: Any):
        self._nodes, self._folder, self._disk, self._settings = nodes, folder, disk, settings
        self._random, self._version = Random(seed), -1
        self.cluster = self._upgrade()
        self.scheduler = self.cluster.state_machine(timeout=PATIENCE_S)

    def _upgrade(self) -> raycons.Cluster:
        self._version += 1
        return raycons.start(
            NAME,
            state_machine=Scheduler(str(self._folder)),
            version=self._version,
            fault_injection=True,
            repair_grace=PATIENCE_S,
            timeout=PATIENCE_S,
            **self._settings,
        )

    def _status(self, is_wanted: Callable[[ClusterStatus], Any], what: str) -> ClusterStatus:
        def look() -> ClusterStatus | None:
            assert not (failed := self._folder / "failed").exists(), failed.read_text()
            time.sleep(0.2)
            with contextlib.suppress(raycons.Unavailable):
                return status if is_wanted(status := self.cluster.status()) else None
            return None

        return eventually(look, within_s=PATIENCE_S, what=what)

    def _note(self, words: str) -> str:
        notes = self._status(lambda it: words in str(it.notes), words).notes
        return next(note for note in notes if words in note)

    def recovered(self) -> ClusterStatus:
        """Wait until all members serve, and calls make progress."""

        def is_ready(each: ReplicaStatus) -> bool:
            copy = each.state_machine
            is_troubled = copy and (copy.restoring or copy.stopped_at or copy.snapshot_problem)
            return each.state == "serving" and not is_troubled

        self._progress()
        return self._status(lambda it: it.leader and all(map(is_ready, it.replicas)), "recovery")

    def _progress(self) -> None:
        self.scheduler.changes(self.scheduler.changes(0)[0] + 20)

    def _copies(self) -> list[ReplicaStatus]:
        """The members with a copy; the leader first, if it has one."""
        status = self.recovered()
        copies = [each for each in status.replicas if each.state_machine]
        self._random.shuffle(copies)
        return sorted(copies, key=lambda each: each.id != status.leader)

    def _victim(self) -> ReplicaStatus:
        status = self.recovered()
        return self._random.choice([*status.replicas, *[status.replica(status.leader)] * 2])

    # --- members and hosts ------------------------------------------------------------------------

    def kill(self) -> None:
        os.kill(self._victim().pid, signal.SIGKILL)

    def two_failovers(self) -> None:
        for each in self._copies()[:2]:
            os.kill(each.pid, signal.SIGKILL)
            time.sleep(self._random.uniform(0.1, 1.0))

    def pause(self) -> None:
        os.kill(pid := self._victim().pid, signal.SIGSTOP)
        time.sleep(self._random.uniform(1, 5))
        os.kill(pid, signal.SIGCONT)

    def slow_disk(self) -> None:
        member = ray.get_actor(member_name(NAME, self._victim().id), namespace=NAMESPACE)
        ray.get(member.slow_disk.remote(self._random.choice([0.05, 1.0])))
        time.sleep(4)
        ray.get(member.slow_disk.remote(0.0))

    def returning_host(self) -> None:
        root = asyncio.run(self._nodes.kill(self._random.choice(sorted(self._nodes.killable()))))
        time.sleep(self._random.uniform(0, 5))
        asyncio.run(self._nodes.add(root))

    def slow_restore(self) -> None:
        self._status(lambda it: all(_copy_has(it, "saved_through")), "a snapshot")
        *_, slow = copies = self._copies()
        (self._folder / "gate").touch()
        os.kill(slow.pid, signal.SIGKILL)
        eventually((self._folder / "held").exists, within_s=PATIENCE_S)
        self._note(f"replica {slow.id} is restoring")
        if slow.duty == "all":
            with pytest.raises(TimeoutError):
                self.cluster.transfer_leader(slow.id, timeout=2)
        os.kill(copies[0].pid, signal.SIGKILL)
        self._progress()
        (self._folder / "held").unlink()

    # --- the user's code --------------------------------------------------------------------------

    def deadly_query(self, *, hangs: bool = False) -> None:
        def ask(number: int) -> None:
            with pytest.raises((raycons.Refused, raycons.Unavailable)):
                clusters[number % 4].state_machine(timeout=60).harm(hangs=hangs)

        pids = {each.pid for each in self._copies()}
        # With separate roles, clients choose different replicas.
        clusters = [
            raycons.connect(NAME, client=raycons.ClientSettings(timeout_s=n)) for n in range(60, 64)
        ]
        for _ in range(2):  # the second time, the member that has died is back
            with ThreadPoolExecutor(100) as pool:
                [*pool.map(ask, (time.sleep(0.004) or n for n in range(100)))]
            pids |= {each.pid for each in self._copies()}
        self._note("the query harm has crashed or hung")
        harmed = self._folder / "harmed"
        assert len(pids & {*map(int, harmed.read_text().split())}) <= 1
        harmed.unlink()
        for each in clusters:
            each.close()
        self._upgrade().close()
        self._status(lambda it: not any(_copy_has(it, "isolated_queries")), "trust")

    def hanging_query(self) -> None:
        self.deadly_query(hangs=True)

    def deadly_timers(self) -> None:
        before = self.scheduler.field("defused")
        self.scheduler.arm(20)
        self._status(lambda it: [*map(bool, _copy_has(it, "stopped_at"))].count(True) == 3, "stop")
        call = self._note("raycons skip-call").partition("stopped at call ")[2].partition(",")[0]
        eventually(lambda: CliRunner().invoke(skip_call, [call, "--name", NAME]).exit_code == 0)
        self._upgrade().close()
        eventually(lambda: self.scheduler.field("defused") == before + 19)

    # --- resources --------------------------------------------------------------------------------

    def large_results(self) -> None:
        def size(_: int) -> int:
            return len(self.scheduler.blob(7 * MIB))

        with ThreadPoolExecutor(45) as pool:
            assert {*pool.map(size, range(45))} == {7 * MIB}

    def scarce_memory(self) -> None:
        """Two snapshots do not fit together, and then not even one."""
        pids = {each.pid for each in self._copies()}
        left_bytes = MemoryLimit(memory_threshold()).left_bytes()
        self.scheduler.grow(0, left_bytes * 3 // 5)
        since = max(_copy_has(self.cluster.status(), "last_call"))
        self._status(lambda it: min(_copy_has(it, "saved_through")) > since, "turns")
        self.scheduler.grow(0, 2 * left_bytes)
        self._note("needed more memory than the host has free")
        self._progress()
        self.scheduler.grow(0, 0)
        assert {each.pid for each in self._copies()} == pids

    def _refuses_data(self) -> bool:
        with contextlib.suppress(raycons.NoRoom, raycons.OutcomeUnknown):
            return not self.cluster.kv().put("key", b"1", timeout=PATIENCE_S)
        return True

    def full_disk(self) -> None:
        pids = {each.pid for each in self._copies()}
        with open(other := self._disk / "other", "wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(self._disk).free - 220 * MIB)
        eventually(self._refuses_data)
        self.scheduler.grow(30 * MIB, 0)
        self._note("the disk has no room for its 3")
        self._progress()
        self.scheduler.grow(0, 0)
        assert {each.pid for each in self._copies()} == pids
        other.unlink()


def _copy_has(status: ClusterStatus, field: str) -> list[Any]:
    return [getattr(it.state_machine, field) for it in status.replicas if it.state_machine]
