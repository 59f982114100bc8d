"""The calls of a shard's attempt."""

from __future__ import annotations

import pickle
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pytest

from raycons.calling.deadlines import clock_stopped
from raycons.calling.loops import SharedEventLoop
from raycons.shards.core.blame import Limits
from raycons.shards.core.contract import Stuck
from raycons.shards.running.calls import CallOptions, FunctionCalls
from raycons.shards.running.worker import ShardWorker, WorkerOptions
from raycons.system.processes import has_ended
from tests.waiting import eventually


@pytest.mark.usefixtures("processes")
def test_a_stuck_call_ends_with_the_processes_whose_parents_have_ended() -> None:
    orphans, is_over = list[int](), threading.Event()

    def hangs(_: Any) -> None:
        with clock_stopped():
            orphans.append(int(subprocess.getoutput("sleep 100 >/dev/null 2>&1 & echo $!")))
        is_over.wait(30)

    class Batch:
        pieces = (SimpleNamespace(table=pa.table({"a": [1]})),)

    batch: Any = Batch()
    options = CallOptions(batch_format="pyarrow", concurrency=2, at_most_s=0.3)
    with ThreadPoolExecutor(1) as threads:
        calls = FunctionCalls(hangs, options, SharedEventLoop(), threads)
        calls.start(batch)
        ((_, outcome),) = eventually(lambda: calls.wait(0.1))
        is_over.set()
    assert isinstance(outcome, Stuck)
    assert not calls.close()  # also if the attempt fails while it saves that
    eventually(lambda: has_ended(orphans[0]))


@pytest.mark.slow
@pytest.mark.usefixtures("processes")
def test_a_loaded_worker_imports_nothing_large_while_at_most_counts() -> None:
    program = """
import pickle, sys
worker = pickle.load(sys.stdin.buffer)
before = {*sys.modules}
import pyarrow
from raycons.shards.running.conversion import from_batch
from_batch({"a": [1]}, pyarrow.table({}))
print(len(sys.modules.keys() - before))
"""
    worker = ShardWorker(len, WorkerOptions("/out", CallOptions(), 1, Limits(), (), None, None))
    printed = subprocess.check_output(
        [sys.executable, "-c", program], input=pickle.dumps(worker), timeout=120
    )
    assert int(printed) < 20  # pandas has hundreds of modules
