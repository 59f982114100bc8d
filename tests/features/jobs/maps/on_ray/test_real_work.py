"""Lists, concurrency, time limits and checkpoints, with Ray's processes."""

import asyncio
import os
import re
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import ray

import raycons
from raycons.features.jobs.maps.storage.outcomes import describe_failure
from raycons.runtime.system.processes import arguments, start_time
from tests.features.jobs.maps.on_ray.test_workers import DEADLINE_S
from tests.waiting import eventually


@pytest.fixture(scope="module")
def cluster(
    ray_session: None, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[raycons.Cluster]:
    root = tmp_path_factory.mktemp("batches")
    with raycons.start("real-work", replicas=1, path=root) as cluster:
        yield cluster
    raycons.stop("real-work", destroy=True, path=root)


def test_new_inputs_are_the_only_new_units_of_any_batch_size(cluster: raycons.Cluster) -> None:
    class Embedder:
        def __call__(self, texts: list[str]) -> list[tuple[str, int]]:
            return [(text, len(texts)) for text in texts]

    old, new = [*"bcdefghi"], [*"axy"]
    options: Any = {"key": str, "timeout": DEADLINE_S}
    assert list(cluster.map("embed", Embedder, old, batch_size=4, **options)) == [
        (text, 4) for text in old
    ]
    found = dict(cluster.map("embed", Embedder, sorted(old + new), batch_size=32, **options))
    assert found == dict.fromkeys(old, 4) | dict.fromkeys(new, 3)


def test_calls_go_on_beside_slow_ones_which_are_cancelled(cluster: raycons.Cluster) -> None:
    async def ask(number: int) -> int:
        if number % 100 == 0 and raycons.current_unit().attempt == 1:
            await asyncio.sleep(3600)
        await asyncio.sleep(0.1)
        return os.getpid()

    options: Any = {"concurrency": 50, "at_most": 2, "attempts": 2, "timeout": DEADLINE_S}
    batch = cluster.map("ask", ask, range(600), parallel=1, **options)
    assert len(set(batch)) == 1  # no worker was ended
    eventually(lambda: batch.durations().count == 606)
    assert sum(count for bound_s, count in batch.durations().buckets() if bound_s >= 2) >= 6


def test_a_unit_that_hangs_is_named_and_delays_no_other(cluster: raycons.Cluster) -> None:
    def download(number: int) -> int:
        time.sleep(3600 if number == 20 else 0.01)
        return number

    batch = cluster.map("hangs", download, range(100, 0, -1), parallel=2)
    eventually(lambda: batch.progress().done == 99)
    eventually(lambda: batch.progress().straggler)
    assert batch.progress().straggler.startswith("unit 80 has been running for 0:")
    assert batch.progress().left_s is None
    (unit,) = batch.running()
    assert unit == (80, 20, 1, unit.age_s, socket.gethostname(), unit.pid, True)
    assert "ray::hangs: download" in " ".join(arguments(unit.pid))
    batch.cancel()
    assert batch.running() == []
    eventually(lambda: start_time(unit.pid) is None)


@pytest.mark.parametrize("concurrency", [pytest.param(1, marks=pytest.mark.long), 4])
def test_an_overdue_call_ends_with_its_worker_and_its_children(
    cluster: raycons.Cluster, tmp_path: Path, concurrency: int
) -> None:
    child = tmp_path / "child"

    def convert(number: int) -> int:
        if number == 2:
            subprocess.run(f"sleep 3600 & echo $! $PPID > {child}; wait", shell=True, check=True)
        time.sleep(0.2 * (concurrency > 1))
        return raycons.current_unit().attempt

    options: Any = {"concurrency": concurrency, "errors": "return", "timeout": DEADLINE_S}
    found = list(cluster.map(str(child), convert, range(24), parallel=1, at_most=1, **options))
    error = found.pop(2)
    assert found == [1] * 23
    assert isinstance(error, TimeoutError)
    assert f"at_most=1 s, in convert at {__file__}:" in str(error)
    assert "subprocess.py" in describe_failure(error)[1]
    eventually(lambda: not any(start_time(int(pid)) for pid in child.read_text().split()))


def test_a_call_that_holds_the_interpreter_is_ended_from_outside(cluster: raycons.Cluster) -> None:
    def match(length: int) -> bool:
        return bool(re.fullmatch("(a+)+", "a" * length + "b"))

    batch = cluster.map("regex", match, [99, 1], at_most=1, errors="return", timeout=DEADLINE_S)
    error, other = batch
    assert isinstance(error, TimeoutError)
    assert other is False


def test_a_death_after_a_new_checkpoint_costs_no_attempt(cluster: raycons.Cluster) -> None:
    def train(settings: tuple[str, int]) -> tuple[int, int, int]:
        unit = raycons.current_unit()
        if (epoch := unit.checkpoint or 0) < settings[1]:
            unit.save(epoch + 1)
            os._exit(1)
        return unit.number, unit.attempt, epoch

    task: Any = ray.remote(max_retries=0)(train)
    options: Any = {"key": lambda settings: settings[0], "timeout": DEADLINE_S}
    assert list(cluster.map("sweep", task, [("a", 2)], **options)) == [(0, 1, 2)]
    assert list(cluster.map("sweep", task, [("a", 0)], **options)) == [(1, 1, 0)]


def test_a_batch_in_which_everything_fails_pauses(cluster: raycons.Cluster, tmp_path: Path) -> None:
    token = tmp_path / "token"
    batch = cluster.map("denied", lambda _: token.read_text(), range(5000), max_failed=10)
    with pytest.raises(raycons.JobPaused, match="have failed, and max_failed is 10"):
        batch.watch(timeout=DEADLINE_S)
    assert 10 <= batch.progress().failed < 500
    token.write_text("secret")
    batch.retry()
    assert batch.watch(timeout=DEADLINE_S).done == 5000


@pytest.mark.long
@pytest.mark.parametrize("how", ["crashes", "blocks the loop", "holds the interpreter"])
def test_one_bad_coroutine_among_many_fails_alone(cluster: raycons.Cluster, how: str) -> None:
    async def ask(number: int) -> int:
        await asyncio.sleep(0.05)
        if number == 3 and how == "crashes":
            os._exit(1)
        if number == 3 and how == "blocks the loop":
            time.sleep(3600)  # noqa: ASYNC251
        if number == 3:
            re.fullmatch("(a+)+", "a" * 99 + "b")
        return raycons.current_unit().attempt

    options: Any = {"concurrency": 3, "at_most": 2, "errors": "return", "timeout": DEADLINE_S}
    found = list(cluster.map(how, ask, range(12), parallel=1, **options))
    error = found.pop(3)
    assert isinstance(error, raycons.UnitFailed if how == "crashes" else TimeoutError)
    assert (f"in ask at {__file__}:" in str(error)) == (how == "blocks the loop")
    assert found == [1] * 11
