"""Compares simulated experiments with real ones: `python -m benchmarks.studies.experiments`."""

import sys
from typing import Literal

from raycons.lab import Experiment

TRIALS = 20


def measure(backend: Literal["simulated", "ray"]) -> None:
    """Print the quartiles of the commit latency, and of the failover after a pause."""
    with Experiment("raft", replicas=5, clients=4, rtt_ms=50, backend=backend) as x:
        x.run(3)
        latencies = x.operations().latency_ms
        for _ in range(TRIALS):
            x.pause(x.leader)
            x.wait_for("election")
            x.run(0.4)
            x.resume()
            x.run(0.6)
    for name, values in (("commit", latencies), ("failover", x.elections().failover_ms.dropna())):
        low, median, high = values.quantile([0.25, 0.5, 0.75])
        sys.stdout.write(
            f"{backend} {name}: {median:.1f} ms ({low:.1f} to {high:.1f}), {len(values)} samples\n"
        )


if __name__ == "__main__":
    measure("simulated")
    measure("ray")
