"""Runs one sweep on both back ends: `python -m benchmarks.studies.simulated_sweep [PAUSES]`."""

from __future__ import annotations

import sys
import tempfile
from typing import Any, Literal

from raycons.lab import sweep
from raycons.lab.bench.harness.arena import private_ray

PROTOCOLS = "raft", "multipaxos"


def medians_ms(backend: Literal["ray", "simulated"], pauses: int) -> Any:
    """The median failover of three members after a pause, by protocol."""
    with tempfile.TemporaryDirectory() as out:
        grid: dict[str, Any] = {"clients": 1, "rtt_ms": 20, "fault": "pause", "trials": pauses}
        samples = sweep(PROTOCOLS, **grid, rounds=1, backend=backend, out=out).samples()
    return samples.groupby("protocol", observed=True).failover_ms.median()


def main(pauses: int = 30) -> None:
    """Print both medians, and their ratio."""
    simulated = medians_ms("simulated", pauses)
    with private_ray():
        real = medians_ms("ray", pauses)
    for name in PROTOCOLS:
        both = f"simulated {simulated[name]:.0f} ms, on Ray {real[name]:.0f} ms"
        sys.stdout.write(f"{name}: {both}, ratio {simulated[name] / real[name]:.2f}\n")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
