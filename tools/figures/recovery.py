"""The tables of members with much data or many clients."""

from __future__ import annotations

import json
from typing import Any

from tools.figures.cells import Bench, Rows, number, printed

SIZES_MIB = 100, 1024
NAMES = {"etcd": "etcd", "raft": "Raft", "multipaxos": "MultiPaxos"}


def _results(bench: Bench) -> dict[tuple[int, str, str], dict[str, Any]]:
    """By size, case and system."""
    return {
        (mib, result["case"], result["system"]): result
        for mib in SIZES_MIB
        for result in map(
            json.loads, bench(str, f"benchmarks.studies.catch_up --mib {mib}").splitlines()
        )
    }


def catch_up(bench: Bench) -> Rows:
    """Each case at both sizes."""
    columns = {
        "writes_per_second": "writes per second",
        "seconds": "time, s",
        "snapshots": "snapshots",
        "added_mib": "added memory, MiB",
        "longest_gap_s": "longest gap between writes, s",
    }
    yield "state, MiB", "case", "system", *columns.values()
    for (mib, case, system), result in _results(bench).items():
        yield f"{mib:,}", case, NAMES[system], *(number(result[it]) or "timeout" for it in columns)


def restart(bench: Bench) -> Rows:
    """The time until waiting clients are served again."""
    output = bench(str, "pytest -qs benchmarks/studies/restart.py")
    yield "transport", "10 clients, s", "1,000 clients, s", "ratio"
    for transport, name in {"tcp": "TCP", "actor": "actor calls"}.items():
        patterns = (f"{transport}, {it} clients: served after # s, # to #" for it in (10, 1000))
        few, many = ("{} ({} to {})".format(*printed(it, output)) for it in patterns)
        yield name, few, many, *printed(f"{transport}: # times", output)


def soak(bench: Bench) -> Rows:
    """The peaks of a long run on the same keys."""
    yield "protocol", "peak of any member, MiB", "first third", "second third", "last third"
    for protocol in "raft", "multipaxos":
        output = bench(str, f"pytest -qs benchmarks/studies/soak.py -k {protocol}")
        for what in "memory", "disk":
            yield NAMES[protocol], what, *printed(f"{what} in each third: # # #", output)
