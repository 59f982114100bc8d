"""Measures a job with both systems in turns. Each turn has new files, a new Ray and a new program.

The time begins with the call, when Ray and the cluster run, and includes the start of the workers.
"""

import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from importlib.util import find_spec
from pydoc_data.topics import topics
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.fs

from raycons.errors import BadArgument, ClusterError
from raycons.lab.bench.archive.minio import minio_server
from raycons.lab.bench.archive.proxy import proxy_to
from raycons.lab.bench.files import site
from raycons.lab.bench.files.functions import Lengths, Model, Vectors
from raycons.lab.bench.files.program import WORKERS, Place, RayDataSettings, Run, System
from raycons.lab.bench.runs import Figures, Progress, Report, run_blocking_cases

MB = 1e6
LARGE_ROW_BYTES = 2000
SLOW_ROW_S = 0.035  # so that a shard takes longer than the time between two of its saves
ROWS_OF_SMALL_FILE = 100
BUCKET_LATENCY_S = 0.03
MIN_WORDS = 10  # of a paragraph; shorter ones are headings and code


class Case(NamedTuple):
    """A job, and how it is measured."""

    measure: Callable[[System, Place, Run, int], Figures]
    run: Run
    texts: Callable[[Any], Any]  # for these ids
    rows: int  # unless the user chooses
    files: int | None  # None: as many small ones as the rows fill


def files_report(
    name: str,
    systems: Sequence[System],
    *,
    rows: int | None,
    minio: bool,
    rounds: int,
    progress: Progress,
) -> Report:
    """Measure some rounds; raises ClusterError if an output lacks a row, or has one twice."""
    case = CASES[name]
    if isinstance(case.run.function, Model) and find_spec("sentence_transformers") is None:
        raise BadArgument(f"--case {name} needs a model: pip install sentence-transformers")
    rows, minio = rows or case.rows, minio or case.measure is _with_latency
    files = min(case.files or -(-rows // ROWS_OF_SMALL_FILE), rows)

    def one_round(system: System) -> Figures:
        with site.new_place(server) as place:
            for number, ids in enumerate(np.array_split(np.arange(rows), files)):
                site.write_input(place, number, ids, case.texts(ids))
            return case.measure(system, place, case.run, rows)

    with minio_server() if minio else contextlib.nullcontext() as server:
        results = run_blocking_cases(
            {it: partial(one_round, it) for it in systems}, rounds, progress
        )
    contenders = [
        {
            "name": system,
            **result.spreads(seconds=2),
            "ratio": result.ratio(results[systems[0]], "seconds", 2),
            **result.spreads(worker_mb=0, program_mb=0, bytes_per_shard=0, repeated_s=2),
        }
        for system, result in results.items()
    ]
    return {"case": name, "rows": rows, "minio": minio, "rounds": rounds, "contenders": contenders}


def _complete(program: site.Program, system: System, place: Place, run: Run, rows: int) -> Figures:
    outcome = program.run(place, run)
    if outcome.error:
        raise ClusterError(f"the {system} job failed: {outcome.error}")
    site.check_each_row_once(place, system, rows)
    stored = {}
    if system == "map_batches":  # the job's keys and values in the cluster, at its end
        found = place.filesystem().get_file_info(pyarrow.fs.FileSelector(f"{place.root}/out"))
        shards = sum(each.extension == "parquet" for each in found)
        stored["bytes_per_shard"] = program.stored_bytes() / shards
    return {
        "seconds": outcome.seconds,
        "worker_mb": program.worker_peak_bytes / MB,  # of the largest that runs tasks or an actor
        "program_mb": program.peak_bytes / MB,
        **stored,
    }


def _once(system: System, place: Place, run: Run, rows: int) -> Figures:
    with site.new_program(system, place.server) as program:
        return _complete(program, system, place, run, rows)


def _with_latency(system: System, place: Place, run: Run, rows: int) -> Figures:
    assert place.server is not None
    with proxy_to(place.server.port, BUCKET_LATENCY_S) as proxy:
        far = place._replace(server=place.server._replace(port=proxy.port))
        return _once(system, far, run, rows)


def _with_a_loss(system: System, place: Place, run: Run, rows: int) -> Figures:
    with site.new_program(system, place.server) as program:
        program.run_until(place, run, rows // 2)
    figures = {**_once(system, place, run, rows)}
    figures.pop("bytes_per_shard", None)  # the new cluster has only the shards that were left
    repeated_rows = site.rows_computed(place) - rows
    return figures | {"repeated_s": repeated_rows * SLOW_ROW_S / WORKERS}  # by each worker


def _with_a_new_file(system: System, place: Place, run: Run, rows: int) -> Figures:
    with site.new_program(system, place.server) as program:
        _complete(program, system, place, run, rows)
        ids = np.arange(rows, rows + ROWS_OF_SMALL_FILE)
        site.write_input(place, rows, ids, _short_texts(ids))
        return _complete(program, system, place, run, rows + len(ids))


def _short_texts(ids: Any) -> list[str]:
    return [f"text number {number}" for number in ids.tolist()]


def _real_texts(ids: Any) -> list[str]:
    """Paragraphs of Python's language reference, which comes with the interpreter."""
    paragraphs = (each.split() for topic in topics.values() for each in topic.split("\n\n"))
    texts = [" ".join(words) for words in paragraphs if len(words) >= MIN_WORDS]
    return [texts[number % len(texts)] for number in ids.tolist()]


def _large_texts(ids: Any) -> Any:
    """Random bytes, so that the file is as large as its rows."""
    offsets = np.arange(len(ids) + 1, dtype="int64") * LARGE_ROW_BYTES
    data = np.random.default_rng(0).bit_generator.random_raw(int(offsets[-1]) // 8)
    buffers = [None, pa.py_buffer(offsets), pa.py_buffer(data)]
    return pa.Array.from_buffers(pa.large_binary(), len(ids), buffers)


# With its default blocks, Ray Data would give all of a small input to one worker, and save once.
_FREE = Run(Vectors(), batch_size=500)
_VECTORS = _FREE._replace(ray_data=RayDataSettings(blocks=40))
_LENGTHS = _VECTORS._replace(function=Lengths())
_MODEL = Run(Model(), batch_size=32, ray_data=RayDataSettings(blocks=8))
_SLOW = Run(Vectors(SLOW_ROW_S), 16, ray_data=RayDataSettings(checkpoints=True, blocks=40))
_RESUMABLE = _FREE._replace(ray_data=RayDataSettings(checkpoints=True, blocks=40))

CASES = {
    "vectors": Case(_once, _VECTORS, _short_texts, rows=1_000_000, files=40),
    "model": Case(_once, _MODEL, _real_texts, rows=2000, files=8),
    "large-file": Case(_once, _FREE, _large_texts, rows=1_000_000, files=1),
    "tiny-files": Case(_once, _VECTORS, _short_texts, rows=1_000_000, files=None),
    "far-bucket": Case(_with_latency, _LENGTHS, _short_texts, rows=100_000, files=None),
    "loss": Case(_with_a_loss, _SLOW, _short_texts, rows=2000, files=2),
    "new-file": Case(_with_a_new_file, _RESUMABLE, _short_texts, rows=100_000, files=None),
}
