"""The tables of members with much data or many clients."""

from __future__ import annotations

import json
import math
from typing import Any

from tools.figures.cells import Bench, Rows, number, printed

SIZES_MIB = SMALL_MIB, LARGE_MIB = 100, 1024
NAMES = {"etcd": "etcd", "raft": "Raft", "multipaxos": "MultiPaxos"}


def _results(bench: Bench) -> dict[tuple[int, str, str], dict[str, Any]]:
    """By size, case and system."""
    return {
        (mib, result["case"], result["system"]): result
        for mib in SIZES_MIB
        for result in map(json.loads, bench(str, f"benchmarks.catch_up --mib {mib}").splitlines())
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


def catch_up_targets(bench: Bench) -> Rows:
    """The worst result for each target."""
    results = _results(bench)
    ours = {key: result for key, result in results.items() if key[2] != "etcd"}
    time_s = {key: result["seconds"] or math.inf for key, result in results.items()}
    steady = {
        (mib, system): time_s[mib, case, system] for mib, case, system in ours if case == "steady"
    }

    def most(field: str) -> float:
        return float(max(result[field] for result in ours.values()))

    of_etcd = max(seconds / time_s[mib, "steady", "etcd"] for (mib, _), seconds in steady.items())
    growth = max(steady[LARGE_MIB, system] / steady[SMALL_MIB, system] for _, system in steady)
    # 30 MiB/s, or 0.8 of the speed without a delay if that is less
    speeds = [
        (mib / time_s[mib, "distant", system], min(30, 0.8 * mib / seconds))
        for (mib, system), seconds in steady.items()
    ]
    # A timeout is the worst result.
    speed, wanted = min(speeds, key=lambda pair: (pair[0] > 0, pair[0] - pair[1]))
    yield "measure", "target", "worst result", "met"
    for measure, target, worst, is_met in (
        ("steady: time, relative to etcd", "at most 2", of_etcd, of_etcd <= 2),
        ("steady: time for 1 GiB, relative to 100 MiB", "at most 12", growth, growth <= 12),
        ("distant: speed, MiB/s", f"at least {number(wanted)}", speed, speed >= wanted),
        ("snapshots", "1", most("snapshots"), most("snapshots") == 1),
        ("added memory, MiB", "under 200", most("added_mib"), most("added_mib") < 200),
        ("elections", "0", most("elections"), not most("elections")),
        ("lost locks", "0", most("lost_lock"), not most("lost_lock")),
        (
            "longest gap between writes, s",
            "under 1",
            most("longest_gap_s"),
            most("longest_gap_s") < 1,
        ),
    ):
        yield measure, target, number(worst), "yes" if is_met else "no"


def restart(bench: Bench) -> Rows:
    """The time until waiting clients are served again."""
    output = bench(str, "pytest -qs benchmarks/restart.py")
    yield "transport", "10 clients, s", "1,000 clients, s", "ratio"
    for transport, name in {"tcp": "TCP", "actor": "actor calls"}.items():
        patterns = (f"{transport}, {it} clients: served after # s, # to #" for it in (10, 1000))
        few, many = ("{} ({} to {})".format(*printed(it, output)) for it in patterns)
        yield name, few, many, *printed(f"{transport}: # times", output)


def soak(bench: Bench) -> Rows:
    """The peaks of a long run on the same keys."""
    yield "protocol", "peak of any member, MiB", "first third", "second third", "last third"
    for protocol in "raft", "multipaxos":
        output = bench(str, f"pytest -qs benchmarks/soak.py -k {protocol}")
        for what in "memory", "disk":
            yield NAMES[protocol], what, *printed(f"{what} in each third: # # #", output)
