"""Code that another version of Python has stored is never loaded: it would crash the process."""

import pickle
import sys
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
import pytest

from raycons.errors import PythonMismatch
from raycons.features.jobs.maps.blocking import Job as MapJob
from raycons.features.jobs.maps.code.functions import load_function
from raycons.features.jobs.maps.core.planner import Run
from raycons.features.jobs.maps.handle import ResultOptions
from raycons.features.jobs.maps.running.worker import BatchWorker, CannotRun
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.runtime.serialization import bytecode
from raycons.runtime.serialization.pickles import dumps, dumps_with_references, loads
from tests.features.jobs.map_batches.in_memory import memory_cluster
from tests.features.jobs.map_batches.jobs import Job, copy
from tests.features.jobs.maps.in_memory import (
    create_batch,
    in_memory_client,
    results,
    serialized_function,
)
from tests.waiting import eventually


def test_a_batch_waits_for_the_next_map(monkeypatch: pytest.MonkeyPatch) -> None:
    with in_memory_client() as client:
        id = create_batch(client, "squares", lambda number: number * number, range(3))
        monkeypatch.setattr(bytecode, "PYTHON", "3.99")
        with pytest.raises(CannotRun, match=r"cannot run in Python 3\.99: call map again"):
            BatchWorker(client, id).execute(Run(1, 0, 0b111, {}))
        assert results(client, id) == []


@pytest.mark.slow
@pytest.mark.parametrize("method", ["map", "map_batches"])
def test_a_timeout_says_that_the_job_waits_for_its_program(
    method: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(bytecode, "PYTHON", "3.99")  # not the one that `map` stores
    with memory_cluster() as cluster:
        client = cluster._client
        waits: list[Callable[[Any], Any]] = [
            lambda job: job.watch(timeout=0.01),
            lambda job: job.to_pandas(timeout=0.01),
            lambda job: job.export(tmp_path / "table.csv", timeout=0.01),
        ]
        if method == "map":
            id = create_batch(client, "job", abs, range(3))
            _, spec = client.run(lambda client: BatchRecords(client, id).read_spec())
            job: Any = MapJob(client, "", id, spec, ResultOptions(timeout_s=0.01))
            waits.append(lambda it: next(iter(it)) if it is job else anext(aiter(it)))
        else:
            job = Job(cluster, tmp_path).start(copy)
        eventually(lambda: job.progress().trouble)
        advice = rf"^the job is blocked, .* in Python 3\.99: call {method} again$"
        for wait in waits:
            with pytest.raises(TimeoutError, match=advice):
                wait(job)
            with pytest.raises(TimeoutError, match=advice):
                job._wait(wait)  # with the handle for asyncio


def test_the_python_of_a_function_from_an_earlier_release_is_recognized() -> None:
    def as_released(version: str) -> bytes:
        _, modules, pickled, *_ = msgspec.msgpack.decode(zlib.decompress(serialized_function(abs)))
        folders = [b"/jobs", f"/usr/lib/python{version.replace('.', '')}.zip".encode()]
        return zlib.compress(msgspec.msgpack.encode([folders, modules, pickled]))

    with pytest.raises(PythonMismatch, match=r"stored by Python 3\.99"):
        load_function(as_released("3.99"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("sys.path", [*sys.path])
        assert load_function(as_released(bytecode.PYTHON)) is abs


@pytest.mark.parametrize("encode", [dumps, dumps_with_references])
def test_only_values_with_code_are_refused(monkeypatch: pytest.MonkeyPatch, encode: Any) -> None:
    @dataclass
    class Row:
        number: int

    class Refusal(Exception): ...

    with_code = [encode([lambda: 7]), encode(Row(7))]
    without = [encode(Refusal("no")), encode("\n# Python 3.1")]
    assert pickle.loads(with_code[0])[0]() == 7  # as earlier releases read it
    assert loads(with_code[1]).number == 7
    monkeypatch.setattr(bytecode, "PYTHON", "3.99")
    for data in with_code:
        with pytest.raises(PythonMismatch):
            loads(data)
    assert [str(loads(data)) for data in without] == ["no", "\n# Python 3.1"]
