"""No decision depends on a wall clock, and replicated time continues under every leader."""

import ast
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

import raycons
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.member.clock import boottime
from raycons.runtime.state_machines.sessions.table import SessionTable
from raycons.runtime.store.contract import Space
from tests.recording import Recordings
from tests.waiting import wait_until

from .local_cluster import LocalCluster, local_cluster, run_async

PACKAGE = Path(raycons.__file__).parent
WALL_CLOCKS = {"time", "time_ns", "now", "utcnow", "today", "localtime", "gmtime", "CLOCK_REALTIME"}

CLOCKS = {"time", "monotonic", "perf_counter", "clock_gettime"}  # processor time is none
CLOCKS |= {f"{name}_ns" for name in CLOCKS}


def names_of_wall_clocks(file: Path) -> Iterator[str]:
    """Where a file names a wall clock of the `time` or `datetime` module."""
    for node in ast.walk(ast.parse(file.read_text())):
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            if ast.unparse(node) == "datetime.time":  # a class
                continue
            if node.value.id in ("time", "datetime", "date") and node.attr in WALL_CLOCKS:
                yield f"{file}:{node.lineno}: {node.value.id}.{node.attr}"
        elif isinstance(node, ast.ImportFrom) and node.module in ("time", "datetime"):
            for alias in node.names:
                if alias.name in WALL_CLOCKS | {"datetime", "date"}:
                    yield f"{file}:{node.lineno}: from {node.module} import {alias.name}"


def names_of_clocks(file: Path) -> Iterator[str]:
    """Where a file names any clock, that of an event loop included, but ours."""
    for node in ast.walk(ast.parse(file.read_text())):
        if isinstance(node, ast.Attribute) and node.attr in CLOCKS:
            yield f"{file}:{node.lineno}: {ast.unparse(node)}"
        elif isinstance(node, ast.ImportFrom) and node.module == "time":
            yield f"{file}:{node.lineno}: from time import ..."


def test_the_search_for_wall_clocks_finds_them(tmp_path: Path) -> None:
    file = tmp_path / "guilty.py"
    file.write_text("import time\nfrom datetime import datetime\nnow = time.time()\n")
    assert len(list(names_of_wall_clocks(file))) == 2
    file.write_text("from time import monotonic\nthen = loop.time() + time.perf_counter()\n")
    assert len(list(names_of_clocks(file))) == 3


@pytest.mark.slow
def test_no_part_of_the_package_asks_a_wall_clock() -> None:
    """But for dates that people read: in a picture of several hosts, of a holder, and of a backup.

    Calls of durable actors are numbered by the time, which only has to rise for each caller. An
    actor compares them with its start, to know how long to wait for a missing one.
    Transactions over databases outlast all hosts, so their age is that of a date: they are deleted
    after a week, and shown to people. The ticks of schedules are dates. So are the time of an
    archive, and the start and the end of a unit, whose age another host shows or measures, and the
    expiry of a cloud's credentials. Replaced results are kept for a week, across hosts and runs.
    Two restores know nothing of each other, so only the date can order their revisions.
    The methods of a replicated class can read the date.
    """
    files = [file for file in sorted(PACKAGE.rglob("*.py")) if [*names_of_wall_clocks(file)]]
    allowed = (
        "features/durable_actors/handles.py",
        "features/durable_actors/runner.py",
        "features/jobs/map_batches/output/__init__.py",
        "features/archive/running/hosts.py",
        "features/archive/running/process.py",
        "features/archive/running/tasks.py",
        "features/buckets/aws.py",
        "features/backups/from_store.py",
        "features/backups/saving.py",
        "features/backups/source.py",
        "features/jobs/maps/running/monitor.py",
        "features/jobs/maps/running/scheduler.py",
        "features/jobs/maps/running_units.py",
        "lab/bench/work/map_jobs.py",
        "lab/nodes/inspection.py",  # only names them, to find them in a user's code
        "selftest/simulation/objects/ledger.py",
        "cli/archive_status.py",
        "cli/transactions.py",
        "runtime/cluster/store_holders.py",
        "dashboard/listings.py",
        "dashboard/batch_views.py",
        "features/transactions/other_clusters.py",
        "features/transactions/records.py",
        "features/transactions/registration.py",
        "runtime/member/clock.py",
        "runtime/stamps.py",
        "runtime/objects/code/definition.py",
        "runtime/objects/determinism/substitutes.py",
        "runtime/objects/fake_clock.py",
        "features/queues/items.py",
        "features/queues/rules.py",
    )
    assert {str(file.relative_to(PACKAGE)) for file in files} == {*allowed}


@pytest.mark.slow
def test_members_and_clients_ask_one_clock_only() -> None:
    files = [*PACKAGE.glob("runtime/member/**/*.py"), *PACKAGE.glob("runtime/client/**/*.py")]
    found = [name for file in sorted(files) for name in names_of_clocks(file)]
    assert found == [
        name for name in found if name.startswith(str(PACKAGE / "runtime/member/clock.py"))
    ]
    assert len(found) == 2  # the clock itself, and the time of day for pictures


@pytest.mark.skipif(not hasattr(time, "CLOCK_BOOTTIME"), reason="Linux counts suspension there")
def test_promises_are_counted_by_a_clock_that_runs_on_in_suspension() -> None:
    before = time.clock_gettime(time.CLOCK_BOOTTIME)
    assert before <= boottime() <= time.clock_gettime(time.CLOCK_BOOTTIME)


def sessions(members: LocalCluster, id: int) -> set[int]:
    """The sessions in a member's table."""
    shell = members.members[id].shell
    assert shell is not None
    table = shell.engine._machine
    assert isinstance(table, SessionTable)
    return set(table._sessions)


def listen_to(monkeypatch: pytest.MonkeyPatch) -> set[tuple[str, int]]:
    """Who asks which clock from now on: the modules that ask `boottime`, and the clocks' ids."""
    true, asked = time.clock_gettime, set[tuple[str, int]]()

    def clock_gettime(clock: int) -> float:
        caller = sys._getframe(2).f_globals["__name__"]
        asked.add((caller, clock))
        return true(clock)

    monkeypatch.setattr(time, "clock_gettime", clock_gettime)
    return asked


@pytest.mark.slow
def test_a_wall_clock_that_jumps_expires_nobody(
    tmp_path: Path, recordings: Recordings, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = listen_to(monkeypatch)

    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap()
            kv = recordings.wrap(AsyncKv(members.client(session_ttl_s=5.0)))
            await kv.put("key", b"before")
            opened = sessions(members, members.leader())
            assert len(opened) == 1
            term = members.status(members.leader())["term"]
            for jump_s in (10 * 365 * 86400.0, -86400.0):
                wrong = time.time() + jump_s
                monkeypatch.setattr(time, "time", lambda wrong=wrong: wrong)
                monkeypatch.setattr(time, "time_ns", lambda wrong=wrong: int(wrong * 1e9))
                # The leader asks once a second whether a session ran out.
                shell = members.members[members.leader()].shell
                assert shell is not None
                shell.engine._due.step(boottime())
                await kv.put("key", b"after")
            leader = members.leader()
            assert members.status(leader)["term"] == term
            assert sessions(members, leader) == opened
            for id in members.members:  # a follower may not have applied the newest yet
                assert sessions(members, id) in (set(), opened)

    run_async(story)
    # One clock for all: it knows of suspension, and nobody can set it.
    assert {clock for _, clock in asked} == {getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)}
    assert {"raycons.runtime.member.shell", "raycons.runtime.client.driver"} <= {
        module for module, _ in asked
    }


def times_us(members: LocalCluster, id: int) -> list[int]:
    """The replicated times of a member's log."""
    store = members.members[id].local.store
    assert store is not None
    entries = store.scan(Space.LOG, bytes(4), b"\0\0\0\1")
    return [msgspec.msgpack.decode(value)[5] for _, value in entries]


@pytest.mark.slow
def test_replicated_time_goes_on_after_a_reboot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Each boot begins to count at nought: only what a leader counted itself is added.
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap([1])
            await AsyncKv(members.client()).put("key", b"value")
            before = times_us(members, 1)
            await members.stop(1)
            true = time.clock_gettime
            for offset_s in (10.0 - boottime(), 1e6):
                monkeypatch.setattr(
                    time, "clock_gettime", lambda clock, by=offset_s: true(clock) + by
                )
                await members.reopen(1)
                began = time.monotonic()
                await wait_until(members.leader)
                await AsyncKv(members.client()).put("key", b"value")
                after = times_us(members, 1)
                assert after == sorted(after)
                assert len(after) > len(before)
                assert after[-1] - before[-1] <= (time.monotonic() - began + 1.0) * 1e6
                before = after
                await members.stop(1)

    run_async(story)
