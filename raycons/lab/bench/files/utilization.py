"""Measures how busy both systems keep an expensive function, for four everyday inputs.

The functions sleep, so the host's speed hardly matters. Utilization is the useful time of all calls
over that of all call slots, from the start of the first call to the end of the last.
"""

import gzip
import json
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from random import Random
from typing import NamedTuple

from raycons.errors import ClusterError
from raycons.lab.bench.files import site
from raycons.lab.bench.files.functions import Requests, Sleeps
from raycons.lab.bench.files.program import RayDataSettings, Run, System
from raycons.lab.bench.runs import Figures, Progress, Report, run_blocking_cases
from raycons.lab.bench.suite.records import spread

WORKERS, REQUESTS, GPU_ROWS = 4, 200, 512


class Workload(NamedTuple):
    """One input file and its job."""

    file: str
    rows: int
    run: Run


_JSON = RayDataSettings(reader="read_json")
# Several batches overlap in the actor, so that a slow request holds up no others.
_OVERLAPPING = _JSON._replace(repartition=100, map={"batch_size": 100, "max_concurrency": 16})

WORKLOADS = {
    "prompts": Workload(
        "prompts.jsonl",
        10_000,
        Run(Requests(REQUESTS), 1, {"concurrency": REQUESTS}, _OVERLAPPING, workers=1),
    ),
    "texts": Workload(
        "texts.jsonl", 10_000, Run(Sleeps(0.8 / GPU_ROWS, GPU_ROWS), GPU_ROWS, {}, _JSON, workers=1)
    ),
    "gzip": Workload(
        "all.jsonl.gz", 3000, Run(Sleeps(0.02), 8, {}, _JSON._replace(repartition=64), WORKERS)
    ),
    "videos": Workload(
        "videos.csv",
        240,
        Run(Sleeps(0.25), 1, {}, RayDataSettings(reader="read_csv", repartition=64), WORKERS),
    ),
}


def measure_utilization(
    systems: Sequence[System], rows: int | None, rounds: int, progress: Progress
) -> list[Report]:
    """Run all workloads; raises ClusterError if an output lacks a row, or has one twice."""

    def one_round(system: System) -> Figures:
        figures = {}
        with site.new_program(system, workers=WORKERS) as program:
            for name, workload in WORKLOADS.items():
                sized = workload._replace(rows=rows or workload.rows)
                figures[name], figures[f"{name}_s"] = _measure(program, system, sized)
        return figures

    results = run_blocking_cases({it: partial(one_round, it) for it in systems}, rounds, progress)
    return [
        {
            "workload": name,
            "system": system,
            "utilization": spread(result.values(name), 2),
            "seconds": spread(result.values(f"{name}_s"), 1),  # with the start of the workers
        }
        for name in WORKLOADS
        for system, result in results.items()
    ]


def _measure(program: site.Program, system: System, workload: Workload) -> tuple[float, float]:
    file, rows, run = workload
    with site.new_place() as place:
        Path(place.root, "in", file).write_bytes(_content(file, rows))
        if (outcome := program.run(place, run)).error:
            raise ClusterError(f"the {system} job failed: {outcome.error}")
        site.check_each_row_once(place, system, rows)
        times = site.read_output(place, "began_ns", "ended_ns", "useful_ns").to_pydict()
    slots = run.workers * run.options.get("concurrency", 1)
    span_ns = max(times["ended_ns"]) - min(times["began_ns"])
    return sum(times["useful_ns"]) / span_ns / slots, outcome.seconds


def _content(file: str, rows: int) -> bytes:
    if file.endswith(".csv"):
        return ("id,video\n" + "".join(f"{id},videos/{id}.mp4\n" for id in range(rows))).encode()
    records = ({"id": id, "text": Random(id).randbytes(100).hex()} for id in range(rows))
    data = "".join(f"{json.dumps(each)}\n" for each in records).encode()
    return gzip.compress(data) if file.endswith(".gz") else data
