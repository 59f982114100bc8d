"""The faults of leaders in each profile, and the election timeouts.

The usual case is a cluster with default settings. Others have shorter or longer timeouts, and
heartbeats at half of them. Their leaders are only paused, because members notice a killed leader by
its connections, independently of the timeouts.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from raycons.config import RaftSettings
from raycons.lab.bench.availability.faults import FaultKind
from raycons.lab.bench.harness.arena import Shape, timing
from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.records import Case, Family

SINGLE_NODE_FAULTS: tuple[FaultKind, ...] = ("kill", "pause", "partition", "transfer")
DEFAULT_SHAPE = Shape(fault_injection=True)
TIMEOUTS_MS = (12, 25, 50, 100, 300)  # the minimum; the maximum is twice that

# Measured on two cores: the duration of a trial until all replicas serve again, and of the start of
# a cluster or of a Ray with several nodes.
TRIAL_S = {"kill": 3.5, "pause": 1.5, "partition": 1.5, "transfer": 1.0, "node": 25.0}
CLUSTER_START_S = 6.0
NODES_START_S = 20.0


class ElectionCase(PlannedCase, frozen=True, kw_only=True):
    """Faults of leaders, one after the other."""

    shape: Shape
    fault: FaultKind
    trials: int  # in each round

    @property
    def settings(self) -> dict[str, int | float]:
        """The number of faults in a round, as a setting."""
        return {"trials": self.trials}

    @property
    def round_s(self) -> float:
        """The approximate duration of a round."""
        start_s = 0.0 if self.shape == DEFAULT_SHAPE else CLUSTER_START_S
        if self.fault == "node":
            start_s = NODES_START_S
        return start_s + self.trials * TRIAL_S[self.fault]


class FailoverCase(PlannedCase, frozen=True, kw_only=True):
    """A fault of the leader, and the writes of clients before, during and after it."""

    shape: Shape
    fault: FaultKind
    before_s: float = 2.0
    after_s: float = 2.0  # until the end of the fault, and the same time again after it

    @property
    def settings(self) -> dict[str, int | float]:
        """How long clients are measured, as settings."""
        return {"before_s": self.before_s, "after_s": self.after_s}

    @property
    def round_s(self) -> float:
        """The approximate duration of a round."""
        return self.before_s + 2 * self.after_s + TRIAL_S[self.fault]


def setup_time_s(cases: Iterable[PlannedCase]) -> float:
    """The approximate time to start the default cluster, if a case needs it."""
    needed = any(isinstance(case, ElectionCase | FailoverCase) for case in cases)
    return CLUSTER_START_S if needed else 0.0


def quick() -> Iterator[PlannedCase]:
    """The faults that are possible on one Ray node."""
    for fault in SINGLE_NODE_FAULTS:
        yield election_case(fault, trials=2)
    yield failover_case("kill")


def full() -> Iterator[PlannedCase]:
    """More trials, the loss of a node, and other election timeouts."""
    for fault in SINGLE_NODE_FAULTS:
        yield election_case(fault, trials=4)
    yield election_case("node", trials=3, most_rounds=2)
    for least_ms in TIMEOUTS_MS:
        yield election_case("pause", trials=3, least_ms=least_ms)
    yield failover_case("kill")
    yield failover_case("pause")


def election_case(
    fault: FaultKind, *, trials: int, least_ms: int = 0, most_rounds: int = 5
) -> ElectionCase:
    """A fault, with election timeouts from `least_ms` on (0: the default)."""
    shape = Shape(fault_injection=True, raft=timing(least_ms)) if least_ms else DEFAULT_SHAPE
    return ElectionCase(
        case=_case("election", fault, shape),
        shape=shape,
        fault=fault,
        trials=trials,
        most_rounds=most_rounds,
    )


def failover_case(fault: FaultKind, **load: int) -> FailoverCase:
    """One fault of the default cluster, recorded over time.

    Args:
        fault: what happens to the leader.
        load: the parameters of the load, if it is not the usual one.
    """
    case = _case("failover", fault, DEFAULT_SHAPE)
    case = msgspec.structs.replace(case, parameters={**case.parameters, **load})
    return FailoverCase(case=case, shape=DEFAULT_SHAPE, fault=fault, most_rounds=1)


def _case(family: Family, fault: FaultKind, shape: Shape) -> Case:
    timeout_ms = round(1e3 * (shape.raft or RaftSettings()).election_timeout_s)
    return Case(
        name=f"{family}-{fault}" + (f"-{timeout_ms}-ms" if shape.raft is not None else ""),
        family=family,
        subject="raycons, Raft",
        parameters={"fault": fault, "election_timeout_ms": timeout_ms},
        durable=f"synced to the disks of {shape.replicas // 2 + 1} of {shape.replicas} replicas",
    )
