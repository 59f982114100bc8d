"""Gives `sweep` and `Experiment` equal arguments.

Run it with `python -m benchmarks.studies.agreement [ROUNDS]`.
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterator
from typing import Any

import pandas as pd

from raycons.lab import Experiment, sweep
from raycons.lab.bench.harness.arena import private_ray

SECONDS = 3
TRIALS = 3
LOAD = ("operations_per_second", "p50_ms", "messages_per_commit")
FAILOVER = ("detection_ms", "failover_ms")

Rows = Iterator[tuple[str, str, float, float]]


def swept(**arguments: Any) -> Any:
    """The rows of one round of a sweep."""
    with tempfile.TemporaryDirectory() as out:
        results = sweep(**arguments, rounds=1, seconds=SECONDS, trials=TRIALS, out=out)
        return results.to_pandas().to_dict("records")


def loads(protocol: str) -> Rows:
    """Independent and batching clients."""
    for row in swept(protocol=protocol, clients=64, connections=[64, 1]):
        with Experiment(protocol, clients=64, connections=row["connections"], backend="ray") as x:
            x.run(SECONDS)
        case, summary = f"{protocol}, connections={row['connections']}", x.summary()
        yield from ((case, name, row[name], summary[name]) for name in LOAD)


def failovers() -> Rows:
    """Kills and partitions of Raft's leader."""
    arguments: dict[str, Any] = {"clients": 8, "connections": 8, "rtt_ms": 20}
    for row in swept(**arguments, fault=["kill", "partition"]):
        with Experiment(**arguments, backend="ray") as x:
            for _ in range(TRIALS):
                x.run(0.5)
                getattr(x, row["fault"])(x.leader)
                x.run(1)
                x.heal()
                x.restart()
        won = x.elections()
        yield from ((f"raft, {row['fault']}", it, row[it], won[it].median()) for it in FAILOVER)


def main(rounds: int = 2) -> None:
    """Print the medians of alternating rounds, and their ratio."""
    with private_ray():
        rows = [row for protocol in ("raft", "caspaxos") * rounds for row in loads(protocol)]
        rows += failovers()
    table = pd.DataFrame(rows, columns=["case", "measure", "sweep", "experiment"])
    medians = table.groupby(["case", "measure"], sort=False).median()
    for (case, name), first, second in medians.itertuples():
        both = f"sweep {first:.3f}, experiment {second:.3f}"
        sys.stdout.write(f"{case}: {name}: {both}, ratio {second / first:.2f}\n")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
