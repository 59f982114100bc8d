"""The calls of a shard's attempt."""

import pickle
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pytest

from raycons.errors import FileDamaged, GiveUp, RetryAfter
from raycons.features.jobs.input_files.tables.reading import read_shard
from raycons.features.jobs.input_files.tables.shards import BadRow, Rows
from raycons.features.jobs.map_batches.core.blame import Limits
from raycons.features.jobs.map_batches.core.contract import Stuck
from raycons.features.jobs.map_batches.running.calls import CallOptions, FunctionCalls, RunThread
from raycons.features.jobs.map_batches.running.worker import ShardWorker, WorkerOptions
from raycons.features.user_functions.deadlines import Deadline, clock_stopped
from raycons.features.user_functions.loops import SharedEventLoop
from raycons.runtime.system.processes import has_ended
from tests.features.jobs.map_batches.jobs import Batch, Job, bad, note
from tests.waiting import eventually


@pytest.mark.usefixtures("processes")
def test_a_stuck_call_ends_with_the_processes_whose_parents_have_ended() -> None:
    orphans, is_over = list[int](), threading.Event()

    def hangs(_: Any) -> None:
        with clock_stopped():
            orphans.append(int(subprocess.getoutput("sleep 100 >/dev/null 2>&1 & echo $!")))
        is_over.wait(30)

    class OneRow:
        pieces = (SimpleNamespace(table=pa.table({"a": [1]})),)

    batch: Any = OneRow()
    options = CallOptions(batch_format="pyarrow", concurrency=2, at_most_s=0.3)
    with ThreadPoolExecutor(1) as threads:
        calls = FunctionCalls(hangs, options, SharedEventLoop(), threads, RunThread())
        calls.start(batch)
        ((_, outcome),) = eventually(lambda: calls.wait(0.1))
        is_over.set()
    assert isinstance(outcome, Stuck)
    assert not calls.close()  # also if the attempt fails while it saves that
    eventually(lambda: has_ended(orphans[0]))


def hangs_in_row_3(batch: Batch) -> Batch:
    if 3 in note(batch):
        eventually(lambda: bad.update() or not bad)  # see `note`
    return batch


@pytest.mark.slow
def test_a_row_that_hangs_before_the_damage_of_its_file_is_not_tried_for_ever(
    job: Job, monkeypatch: pytest.MonkeyPatch
) -> None:
    def damaged(*arguments: Any) -> Iterator[Rows | BadRow]:
        yield from read_shard(*arguments)
        raise FileDamaged("it ends too early")

    ends: list[Deadline] = []

    def end_process(deadline: Deadline) -> None:
        ends.append(deadline)
        raise RetryAfter(0.0) if len(ends) < 12 else GiveUp("for ever")

    monkeypatch.setattr("raycons.features.jobs.map_batches.running.worker.read_shard", damaged)
    monkeypatch.setattr(Deadline, "expire", end_process)
    bad.add(3)
    try:
        errors = job.run(hangs_in_row_3, batch_size=1, concurrency=16, at_most=0.5, attempts=1)
    finally:
        bad.clear()
    assert errors[None].endswith("it ends too early")


@pytest.mark.slow
@pytest.mark.usefixtures("processes")
def test_a_loaded_worker_imports_nothing_large_while_at_most_counts() -> None:
    program = """
import pickle, sys
worker = pickle.load(sys.stdin.buffer)
before = {*sys.modules}
import pyarrow
from raycons.features.jobs.map_batches.running.conversion import from_batch
from_batch({"a": [1]}, pyarrow.table({}))
print(len(sys.modules.keys() - before))
"""
    worker = ShardWorker(len, WorkerOptions("/out", CallOptions(), 1, Limits(), (), None, None))
    printed = subprocess.check_output(
        [sys.executable, "-c", program], input=pickle.dumps(worker), timeout=120
    )
    assert int(printed) < 20  # pandas has hundreds of modules


def test_a_call_that_still_runs_counts_as_the_longest() -> None:
    """Otherwise a run would give back its shards, and idle all slots behind one straggler."""
    batch: Any = object()
    with ThreadPoolExecutor(1) as threads:
        calls = FunctionCalls(print, CallOptions(), SharedEventLoop(), threads, RunThread())
        calls.start(batch)
        eventually(lambda: calls.longest_s > 0)
