"""The definitions of the measures, for benchmarks, sweeps and experiments alike.

A commit is one acknowledged operation of a client. A message goes from one member to another, so
requests and replies do not count. One message can carry many log entries, but only one key of
CASPaxos.

    fault --detection--> the winner first campaigns --election--> it leads
          --first commit--> a client gets an answer
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

PERCENTILES = {"p50_ms": 50, "p99_ms": 99, "p999_ms": 99.9, "max_ms": 100}
CAMPAIGNING = ("pre-candidate", "candidate")

Latencies = Sequence[float] | npt.NDArray[np.float64]


def throughput(commits: float, seconds: float) -> float:
    """Commits per second; NaN if no time has passed."""
    return commits / seconds if seconds else math.nan


def percentile_ms(latencies_s: Latencies, percent: float) -> float:
    """A percentile of the latency; NaN without operations."""
    return 1e3 * float(np.percentile(latencies_s, percent)) if len(latencies_s) else math.nan


def latency_measures(latencies_s: Latencies) -> dict[str, float]:
    """The percentiles that results report, to the microsecond."""
    return {name: round(percentile_ms(latencies_s, at), 3) for name, at in PERCENTILES.items()}


def messages_per_commit(messages: int, commits: float) -> float:
    """The messages of all members, including heartbeats, per commit; NaN without commits."""
    return round(messages / commits, 4) if commits else math.nan


def load_measures(latencies_s: Latencies, seconds: float, messages: int) -> dict[str, float]:
    """All measures of a period, from the latency of each commit and the number of messages.

    >>> measures = load_measures([0.010, 0.030], seconds=0.5, messages=8)
    >>> measures["operations_per_second"], measures["p50_ms"], measures["messages_per_commit"]
    (4.0, 20.0, 4.0)
    """
    return {
        "operations_per_second": round(throughput(len(latencies_s), seconds), 1),
        **latency_measures(latencies_s),
        "messages_per_commit": messages_per_commit(messages, len(latencies_s)),
    }


class Phases(NamedTuple):
    """The phases of one failover, in seconds."""

    detection: float
    election: float
    first_commit: float


def failover_phases(
    fault_s: float, campaigns_s: Sequence[float], won_s: float, served_s: float
) -> Phases:
    """Split a failover. `campaigns_s` are the times at which the winner asked for (pre-)votes.

    >>> failover_phases(10, [3, 12, 13], won_s=15, served_s=16)
    Phases(detection=2, election=3, first_commit=1)
    """
    detected_s = next((at_s for at_s in campaigns_s if at_s >= fault_s), campaigns_s[-1])
    return Phases(detected_s - fault_s, won_s - detected_s, served_s - won_s)
