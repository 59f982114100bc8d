"""Snapshots and queries in forked processes, and the watchdog."""

import contextlib
import gc
import mmap
import os
import queue
import resource
import signal
import socket
import sqlite3
import subprocess
import sys
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from multiprocessing.pool import ThreadPool
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
import pandas as pd
import psutil
import pytest

import raycons
from raycons.config import MIB
from raycons.runtime.objects.outcomes import CallerClasses, result_of
from raycons.runtime.objects.process import garbage, isolated_queries
from raycons.runtime.objects.process.deaths import IN_SNAPSHOT
from raycons.runtime.objects.process.process_host import ProcessHost
from raycons.runtime.objects.saving import snapshots
from raycons.runtime.state_machines.kv.commands import Range, RangeDone
from raycons.runtime.state_machines.kv.objects import Checkpoint, Query, Status
from raycons.runtime.system import forks, memory, processes
from tests.waiting import eventually

from .group import Group, decode, encode

pytestmark = pytest.mark.usefixtures("processes")


@pytest.fixture(autouse=True)
def own_turns(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """A snapshot that needs to be alone must not wait for those of other tests."""
    (turn := tmp_path / "turn").touch()
    monkeypatch.setattr(memory, "TURN_FILE", turn)


class Box:
    def __init__(self) -> None:
        self.count, self.kept = 0, None

    def add(self) -> int:
        self.count += 1
        return self.count

    def keep(self, make: Callable[[], Any]) -> None:
        self.kept = make()

    @raycons.query
    def read(self, function: Callable[[Box], Any]) -> Any:
        return function(self)

    @raycons.query
    def crash(self) -> None:
        os.kill(os.getpid(), signal.SIGSEGV)


class OnPickle:
    def __init__(self, action: Callable[[], object]) -> None:
        self.action = action

    def __getstate__(self) -> Any:
        self.action()
        return vars(self)


def member(host: ProcessHost | None = None) -> Group:
    group = Group(Box, members=1)
    group.restart(0, host or ProcessHost(None))
    eventually(lambda: group.machines[0].is_ready(2))
    return group


def settle(group: Group) -> dict[str, Any]:
    """Do the upkeep until the snapshot has ended; returns the status."""
    machine = group.machines[0]
    eventually(lambda: (machine.step(), not (machine.status()["saving"] or machine.has_steps))[1])
    return machine.status()


def test_calls_continue_during_a_snapshot_which_does_not_include_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # On a busy host, the fork or a call can be slow enough to end the member's turn.
    monkeypatch.setattr("raycons.runtime.objects.machine.SLOW_S", 600.0)
    group, gate = member(), str(tmp_path / "gate")
    group.call("keep", lambda: OnPickle(lambda: [*iter(lambda: os.path.exists(gate), True)]))
    group.snapshot()
    for count in (1, 2, 3):
        assert group.machines[0].is_ready(len(group.log) + 1)
        assert group.call("add") == count
    Path(gate).touch()
    status = settle(group)
    assert (status["snapshots"], status["snapshots_on_thread"]) == (1, "")
    assert status["snapshot_peak_bytes"] > 0
    group.restart(0)
    assert group.call("add") == 4


def polars_frame() -> Any:
    import polars as pl

    return pl.DataFrame({"a": range(1000)}).with_columns(b=pl.col("a") * 2).sort("b")


def torch_model() -> Any:
    import torch

    return torch.nn.Linear(500, 500), torch.ones(500, 500) @ torch.ones(500, 500)


def mapped_array() -> Any:
    return np.frombuffer(mmap.mmap(-1, 16), dtype=np.int64)[1:]


class Database:
    def __init__(self, path: str) -> None:
        self.connection = sqlite3.connect(path)
        self.connection.executescript("create table t(a); insert into t values (1)")

    def __reduce__(self) -> tuple[Any, ...]:
        return str, ("".join(self.connection.iterdump()),)


@pytest.mark.parametrize(
    ("make", "reason"),
    [
        pytest.param(
            lambda _: (np.eye(300) @ np.eye(300), pd.DataFrame({"a": ["x"]})), "", id="pandas"
        ),
        pytest.param(lambda _: Database(":memory:"), "", id="sqlite"),
        pytest.param(Database, "disk I/O error", id="sqlite-file"),
        pytest.param(lambda path: np.memmap(path, mode="w+", shape=9), "mapped", id="memmap"),
        pytest.param(lambda _: mapped_array(), "mapped", id="mapped-array"),
        pytest.param(lambda _: [*range(2000), mapped_array()], "mapped", id="hidden-array"),
        pytest.param(lambda _: polars_frame(), None, id="polars"),
        pytest.param(lambda _: OnPickle(polars_frame().unique), "hung", id="polars-pool"),
        pytest.param(lambda _: torch_model(), None, id="torch", marks=pytest.mark.long),
    ],
)
def test_a_member_uses_a_thread_only_if_a_child_cannot_read_the_field(
    make: Callable[[str], Any], reason: str | None, tmp_path: Path
) -> None:
    group = member()
    group.objects[0].kept = make(str(tmp_path / "file"))
    group.snapshot()
    status = settle(group)
    assert (status["snapshots"], status["snapshot_problem"]) == (1, "")
    if reason is not None:
        assert reason in status["snapshots_on_thread"]
        assert bool(reason) == bool(status["snapshots_on_thread"])


@pytest.mark.parametrize(("calls", "is_due"), [(1, True), (snapshots.BUSY_ENTRIES, False)])
def test_a_busy_member_forks_less_often(
    calls: int, is_due: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshots, "PAUSE_RATIO", 0)  # however slow this host is
    group = member()
    group.snapshot()
    settle(group)
    began_us, machine = group.time_us, group.machines[0]
    for _ in range(calls):
        group.call("add")
    assert (machine.follower_operation(began_us + 14_900_000) is not None) == is_due
    assert machine.follower_operation(began_us + 20_000_000) is not None


def test_a_member_that_cannot_fork_uses_a_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    def fork() -> int:
        raise OSError("Cannot allocate memory")

    group = member()
    monkeypatch.setattr(os, "fork", fork)
    group.snapshot()
    status = settle(group)
    assert (status["snapshots"], status["snapshots_on_thread"]) == (1, "the member could not fork")


@pytest.mark.parametrize("number", [signal.SIGSEGV, signal.SIGKILL])
def test_a_snapshot_that_kills_its_process_fails_and_stays_out_of_the_member(number: int) -> None:
    group = member()
    group.call("keep", lambda: OnPickle(lambda: os.kill(os.getpid(), number)))
    for _ in range(2):
        group.snapshot()
        status = settle(group)
        assert f"killed by {signal.Signals(number).name}" in status["snapshot_problem"]
        assert (status["snapshots"], status["snapshots_on_thread"]) == (0, "")
    group.call("keep", int)
    group.snapshot()
    assert (settle(group)["snapshots"], settle(group)["snapshot_problem"]) == (1, "")


def test_a_member_kills_a_snapshot_that_uses_up_the_memory_and_backs_off(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def left_bytes(_: object) -> int:
        children = set(psutil.Process().children()) - earlier
        return 100 * MIB - sum(getattr(it.memory_full_info(), "uss", 0) for it in children)

    earlier = set(psutil.Process().children())
    monkeypatch.setattr(memory.MemoryLimit, "left_bytes", left_bytes)
    monkeypatch.setattr(snapshots, "PAUSE_RATIO", 0)
    machine = (group := member()).machines[0]
    group.call("keep", lambda: OnPickle(lambda: (b"x" * 2**28, all(iter(lambda: 1, 0)))))
    group.snapshot()
    for backoff_s in (15, 30):
        assert "needed more memory than the host has free" in settle(group)["snapshot_problem"]
        group.time_us += (backoff_s - 1) * 1_000_000
        assert machine.follower_operation(group.time_us) is None
        group.commit(Checkpoint(machine.checkpoints.latest))  # of another member
        assert not machine.status()["saving"]
        group.time_us += 1_000_000
        if backoff_s == 30:
            group.objects[0].kept = None  # without a call, as if there were more memory
        group.commit(machine.follower_operation(group.time_us))
    assert (settle(group)["snapshots"], settle(group)["snapshot_problem"]) == (1, "")


def test_a_snapshot_that_has_lacked_memory_takes_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    def start(*, is_alone: bool) -> forks.Child:
        def work() -> Iterator[bytes]:
            host.take_turn(is_alone=is_alone)
            yield b"begun"
            with forks.allow_waiting():
                time.sleep(600)

        return forks.Child(work, lambda: None)

    monkeypatch.setattr(forks, "SLEEP_TICKS", 4)
    host = ProcessHost(None)
    together = [start(is_alone=False), start(is_alone=False)]
    eventually(lambda: all(each.messages for each in together))
    alone = start(is_alone=True)
    for each in together:
        time.sleep(1)
        assert (alone.end, [*alone.messages]) == (None, [])
        each.kill()
    eventually(lambda: alone.messages)
    alone.kill()


def test_a_child_has_a_cpu_limit_even_if_it_cannot_change_its_score(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refuse(*_: object) -> None:
        raise PermissionError

    monkeypatch.setattr(Path, "write_text", refuse)
    child = forks.Child(lambda: [b"%d" % resource.getrlimit(resource.RLIMIT_CPU)[0]], lambda: None)
    eventually(lambda: child.end)
    assert [*map(int, child.messages)] == [forks.MAX_CPU_S]


def test_a_member_without_forks_gives_up_snapshots_that_have_killed_it(tmp_path: Path) -> None:
    for _ in range(2):
        ProcessHost(tmp_path).progress[IN_SNAPSHOT] = 1
    (host := ProcessHost(tmp_path)).can_fork = False
    (group := member(host)).snapshot()
    assert "has killed this member twice" in settle(group)["snapshot_problem"]
    host.close()
    (host := ProcessHost(tmp_path)).can_fork = False
    (group := member(host)).snapshot()
    assert settle(group)["snapshots"] == 1


def test_a_child_holds_no_connection_and_dies_with_its_member() -> None:
    def work() -> Iterator[bytes]:
        yield b"started"
        time.sleep(600)

    def be_member() -> None:
        children.append(forks.Child(work, lambda: None))
        leave.wait(60)

    ours, theirs = socket.socketpair()
    children: list[forks.Child] = []
    leave = threading.Event()
    (thread := threading.Thread(target=be_member)).start()
    with ours, theirs:
        eventually(lambda: children and children[0].messages)
        theirs.close()
        ours.settimeout(10)
        assert ours.recv(1) == b""
    assert children[0].end is None
    leave.set()
    thread.join()
    assert eventually(lambda: children[0].end) is forks.End.DIED
    assert not psutil.pid_exists(children[0].pid)


def test_cycles_are_freed_although_they_are_few(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(garbage, "INTERVAL_S", 0)
    box = Box()
    box.kept, alive = box, weakref.ref(box)  # type: ignore[assignment]
    gc.collect()  # it is old now
    del box
    garbage.GarbageCollector().collect_if_due()
    assert alive() is None


# --- queries --------------------------------------------------------------------------------------


def send(group: Group, *queries: Any) -> list[Any]:
    """As a member does; the list gets the results."""
    results: list[Any] = []
    machine, data = group.machines[0], encode(queries)
    if body := machine.query(data):
        return [*decode(body)]
    machine.query_later(data, lambda body: results.extend(decode(body)))
    return results


def wait(group: Group, results: list[Any]) -> list[Any]:
    return eventually(lambda: (group.machines[0].step(), results)[1])


def retry(group: Group, function: Callable[[Box], Any]) -> Query:
    return Query("read", group.arguments("read", (function,)), is_retry=True)


def value(outcome: Any) -> Any:
    return result_of("read", outcome, CallerClasses())


def test_a_deadly_retry_fails_alone_and_its_method_stays_isolated() -> None:
    group = member()
    group.call("add")
    crash = Query("crash", group.arguments("crash", ()), is_retry=True)
    count = retry(group, lambda box: box.count)
    ours, theirs = send(group, count, crash, Range(b"k"), count), send(group, count)
    before, failed, key, after = wait(group, ours)
    assert [value(before), value(after), value(*wait(group, theirs))] == [1, 1, 1]
    assert type(key) is RangeDone
    first_attempt = msgspec.structs.replace(crash, is_retry=False)
    for outcome in (failed, *wait(group, send(group, first_attempt))):
        with pytest.raises(raycons.Refused, match=r"query crash has failed.*SIGSEGV"):
            value(outcome)


@pytest.mark.parametrize("busy_looks", [1, 2])
def test_a_retry_stays_out_of_a_member_whose_copy_becomes_free_meanwhile(
    busy_looks: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = retry(group := member(), lambda _: os.getpid())
    looks = iter([False] * busy_looks)  # then another thread ends the restore
    monkeypatch.setattr(group.machines[0].queries, "_may_answer", lambda: next(looks, True))
    [outcome] = send(group, asked)
    assert outcome.status is Status.BUSY


def test_after_a_failover_a_method_is_trusted_once_it_has_returned_in_a_child(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def runs_in_member() -> bool:
        results = send(group, Query("read", group.arguments("read", (lambda _: os.getpid(),))))
        is_direct = bool(results)
        assert value(*wait(group, results)) == os.getpid()  # a child only tries it
        return is_direct

    seconds, host = [0.0], ProcessHost(None)
    group = member(host)
    monkeypatch.setattr(host, "now", lambda: seconds[0])
    assert runs_in_member()
    group.machines[0].distrust_queries()
    assert [runs_in_member(), runs_in_member()] == [False, False]
    seconds[0] = 86400.0
    assert [runs_in_member(), runs_in_member()] == [False, True]
    for _ in range(2):  # nobody has sent a retry
        with pytest.raises(raycons.Refused, match="SIGSEGV"):
            value(*wait(group, send(group, Query("crash", group.arguments("crash", ())))))
        seconds[0] += 86400.0
    assert group.machines[0].status()["isolated_queries"] == ("crash",)


def test_queries_that_block_on_a_lock_stay_in_children_and_leave_one_for_other_methods(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    group = member()
    blocked = [send(group, retry(group, lambda _: queue.Queue().get())) for _ in range(20)]
    until = time.monotonic() + 2 * forks.DEADLOCK_TICKS * forks.TICK_S
    eventually(lambda: (group.machines[0].step(), time.monotonic() > until)[1])
    with pytest.raises(raycons.Refused, match="SIGSEGV"):
        value(*wait(group, send(group, Query("crash", group.arguments("crash", ())))))
    monkeypatch.setattr(isolated_queries, "CALL_LIMIT_S", 0)
    for each in blocked:
        with pytest.raises(raycons.Refused, match="query read has failed"):
            value(*wait(group, each))


def test_a_query_that_waits_for_a_thread_of_the_member_is_answered_by_the_member() -> None:
    group = member()
    with ThreadPool(1) as group.objects[0].kept:
        asked = retry(group, lambda box: box.kept.apply(os.getpid))  # type: ignore[attr-defined]
        assert value(*wait(group, send(group, asked))) == os.getpid()


def test_a_query_is_not_blamed_for_the_memory_that_others_use(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sizes = iter([0])
    monkeypatch.setattr(memory.MemoryLimit, "left_bytes", lambda _: next(sizes, -(2**40)))
    group = member()
    assert value(*wait(group, send(group, retry(group, lambda _: time.sleep(0.5))))) is None
    assert group.machines[0].status()["isolated_queries"] == ()


def test_the_queries_that_wait_share_one_child() -> None:
    group = member()
    group.machines[0].queries.isolated.note_deadly(["read"])
    asked = retry(group, lambda _: os.getpid())
    requests = [send(group, asked) for _ in range(50)]
    [pid] = {value(*wait(group, each)) for each in requests}
    assert pid != os.getpid()


def test_a_slow_retry_does_not_run_in_the_member() -> None:
    asked = retry(group := member(), lambda _: (time.sleep(0.3), os.getpid())[1])
    assert value(*wait(group, send(group, asked))) != os.getpid()


def test_a_slow_retry_delays_no_other_and_ends_at_the_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    group = member()
    slow = send(group, retry(group, lambda _: time.sleep(600)))
    assert value(*wait(group, send(group, retry(group, lambda box: box.count)))) == 0
    assert group.call("add") == 1
    assert not slow
    monkeypatch.setattr(isolated_queries, "CALL_LIMIT_S", 0)
    with pytest.raises(raycons.Refused, match="query read has failed, because it ran for more"):
        value(*wait(group, slow))


def test_a_retry_that_hangs_only_in_a_child_is_answered_by_the_member() -> None:
    group = member()
    group.objects[0].kept = polars_frame()
    asked = retry(group, lambda box: box.kept.group_by("a").len().height)  # type: ignore[attr-defined]
    assert value(*wait(group, send(group, asked))) == 1000


def test_a_retry_that_needs_an_open_file_is_answered_by_the_member(tmp_path: Path) -> None:
    def count_rows(box: Any) -> Any:
        try:
            return box.kept.connection.execute("select count(*) from t").fetchone()
        except sqlite3.OperationalError:
            return None

    group = member()
    group.objects[0].kept = Database(str(tmp_path / "file"))
    assert value(*wait(group, send(group, retry(group, count_rows)))) == (1,)


def test_a_member_with_an_sqlite_log_tries_no_query_in_a_child(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    group = member()
    with contextlib.closing(sqlite3.connect(tmp_path / "file")) as connection:
        connection.executescript("pragma journal_mode=wal; create table t(a)")
        monkeypatch.delattr(os, "fork")
        assert value(*wait(group, send(group, retry(group, lambda box: box.count)))) == 0


def test_large_results_of_retries_fill_one_answer_at_a_time() -> None:
    group = member()
    results = wait(group, send(group, *[retry(group, lambda _: bytes(2**20 + 1))] * 30))
    assert [len(value(each)) for each in results] == [2**20 + 1] * 2


# --- the watchdog ---------------------------------------------------------------------------------

MEMBER = """
import ctypes, pathlib, sys
from raycons.runtime.objects.process import process_host
process_host.CALL_LIMIT_S = 2
host = process_host.ProcessHost(pathlib.Path(sys.argv[1]))
host.keep_watchdog()
for line in sys.stdin:
    exec(line)
    print(flush=True)
"""


@pytest.fixture
def watched(tmp_path: Path) -> Iterator[tuple[subprocess.Popen[bytes], Callable[[str], None]]]:
    def tell(line: str) -> None:
        assert process.stdin
        assert process.stdout
        process.stdin.write(f"{line}\n".encode())
        process.stdout.readline()

    pipes: dict[str, Any] = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-c", MEMBER, tmp_path], bufsize=0, **pipes) as process:
        try:
            yield process, tell
        finally:
            process.kill()


def test_the_watchdog_ends_a_call_that_holds_the_interpreter(watched: Any, tmp_path: Path) -> None:
    process, tell = watched
    tell("host.note_method('spin'); host.progress[0] = 7")
    [watchdog] = processes.descendants(process.pid)
    tell("ctypes.PyDLL(None).pause(); ctypes.PyDLL(None).pause()")
    assert process.wait(30) == -signal.SIGKILL
    assert b"most recent call first" in process.stderr.read()
    stopped = ProcessHost(tmp_path).stopped
    assert stopped is not None
    assert (stopped.id, stopped.method, stopped.reason) == (7, "spin", "it ran for more than 2 s")
    eventually(lambda: processes.has_ended(watchdog))


@pytest.mark.parametrize("cause", ["member paused", "host paused", "large upgrade"])
def test_the_watchdog_counts_only_what_a_call_is_to_blame_for(watched: Any, cause: str) -> None:
    process, tell = watched
    tell("host.allow(60)" if cause == "large upgrade" else "pass")
    both = [process.pid, *processes.descendants(process.pid)]
    paused = {"member paused": both[:1], "host paused": both}.get(cause, [])
    tell("host.progress[0] = 7")
    for pid in paused:
        os.kill(pid, signal.SIGSTOP)
    time.sleep(4)
    for pid in paused:
        os.kill(pid, signal.SIGCONT)
    tell("host.progress[0] = 0; import time; time.sleep(0.3)")
    assert process.poll() is None
