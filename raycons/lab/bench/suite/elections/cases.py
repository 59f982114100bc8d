"""The faults of leaders in each profile, and the election timeouts.

The usual case is a cluster with default settings. Others have shorter or longer timeouts, and the
heartbeat interval scales with them. Their leaders are only paused, because members notice a killed
leader by its connections, independently of the timeouts.
"""

from collections.abc import Iterable, Iterator

import msgspec

from raycons.config import RaftSettings
from raycons.lab.bench.availability.faults import FaultKind
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.suite.elections.timeline import CLIENTS
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.records import Case, Family
from raycons.lab.bench.suite.setups import ClusterCase, Setup, compared_shapes

SINGLE_NODE_FAULTS: tuple[FaultKind, ...] = ("kill", "pause", "partition", "transfer")
COMPARED_FAULTS: tuple[FaultKind, ...] = ("kill", "pause")
DEFAULT_SHAPE = Shape(fault_injection=True)
TIMEOUTS_MS = (12, 25, 50, 100, 300)  # the minimum; the maximum is twice that
MIN_ETCD_TIMEOUT_MS = 50  # below it, etcd's ten heartbeats are no whole milliseconds

# Measured on two cores: the duration of a trial until all replicas serve again, and of the start of
# a Ray with several nodes.
TRIAL_S = {"kill": 3.5, "pause": 1.5, "partition": 1.5, "transfer": 1.0, "node": 25.0}
ETCD_TRIAL_S = 2.0
NODES_START_S = 20.0


class ElectionCase(ClusterCase, frozen=True, kw_only=True):
    """Faults of leaders, one after the other."""

    fault: FaultKind
    trials: int  # in each round
    load: LoadCase | None = None  # runs during the trials

    @property
    def wanted_nodes(self) -> int:
        return self.load.wanted_nodes if self.load else super().wanted_nodes

    @property
    def settings(self) -> dict[str, int | float]:
        """The number of faults in a round, and the cluster's heartbeat."""
        return {"trials": self.trials, **self.setup.heartbeat, **self.setup.code}

    @property
    def round_s(self) -> float:
        start_s = NODES_START_S if self.fault == "node" else 0.0
        return start_s + self.trials * TRIAL_S[self.fault]


class EtcdElectionCase(PlannedCase, frozen=True, kw_only=True):
    """Faults of etcd's leader."""

    fault: FaultKind
    timeout_ms: int
    trials: int  # in each round

    @property
    def settings(self) -> dict[str, int | float]:
        return {"trials": self.trials}

    @property
    def round_s(self) -> float:
        return self.trials * ETCD_TRIAL_S


class FailoverCase(PlannedCase, frozen=True, kw_only=True):
    """A fault of the leader, and the writes of clients before, during and after it."""

    shape: Shape
    fault: FaultKind
    before_s: float = 2.0
    after_s: float = 2.0  # until the end of the fault, and the same time again after it

    @property
    def settings(self) -> dict[str, int | float]:
        return {"before_s": self.before_s, "after_s": self.after_s}

    @property
    def round_s(self) -> float:
        return self.before_s + 2 * self.after_s + TRIAL_S[self.fault]


def setup_time_s(cases: Iterable[PlannedCase]) -> float:
    """The approximate time to start the default cluster, if a case needs it."""
    needed = any(isinstance(case, ElectionCase | FailoverCase) for case in cases)
    return Setup(DEFAULT_SHAPE).start_s if needed else 0.0


def quick() -> Iterator[PlannedCase]:
    """The faults that are possible on one Ray node, and a kill for each other protocol."""
    for fault in SINGLE_NODE_FAULTS:
        yield election_case(fault, trials=4 if fault == "kill" else 2)
    for shape in compared_shapes(3):
        yield election_case("kill", trials=4, shape=shape)
    yield failover_case("kill")


def full() -> Iterator[PlannedCase]:
    """More trials, larger clusters, etcd, the loss of a node, and other election timeouts."""
    for fault in SINGLE_NODE_FAULTS:
        yield election_case(fault, trials=4)
    for fault in COMPARED_FAULTS:
        for shape in compared_shapes(3, 5, 7):
            yield election_case(fault, trials=4, shape=shape, most_rounds=3)
        yield etcd_case(fault, trials=4)
    yield election_case("node", trials=3, most_rounds=2)
    for least_ms in TIMEOUTS_MS:
        yield election_case("pause", trials=3, least_ms=least_ms)
        if least_ms >= MIN_ETCD_TIMEOUT_MS:
            yield etcd_case("pause", trials=3, least_ms=least_ms)
    yield failover_case("kill")
    yield failover_case("pause")


def election_case(
    fault: FaultKind,
    *,
    trials: int,
    least_ms: int = 0,
    most_rounds: int = 5,
    shape: Shape = DEFAULT_SHAPE,
) -> ElectionCase:
    """A fault, with election timeouts from `least_ms` on (0: the default)."""
    raft = _scaled_timing(least_ms) if least_ms else None
    shape = msgspec.structs.replace(shape, raft=raft)
    return ElectionCase(
        case=_case("election", fault, shape),
        shape=shape,
        dedicated=None if shape == DEFAULT_SHAPE else Setup(shape),
        fault=fault,
        trials=trials,
        most_rounds=most_rounds,
    )


def etcd_case(fault: FaultKind, *, trials: int, least_ms: int = 0) -> EtcdElectionCase:
    """The same fault and timeouts as `election_case`, for three members of etcd."""
    ours = election_case(fault, trials=trials, least_ms=least_ms)
    case = msgspec.structs.replace(
        ours.case,
        name=f"{ours.case.name}-etcd",
        subject="etcd",
        parameters={**ours.case.parameters, "protocol": "etcd"},
    )
    timeout_ms = ours.setup.election_timeout_ms
    return EtcdElectionCase(case=case, fault=fault, timeout_ms=timeout_ms, trials=trials)


def failover_case(fault: FaultKind, **load: int) -> FailoverCase:
    """One fault of the default cluster, recorded over time; `load` overrides its parameters."""
    case = _case("failover", fault, DEFAULT_SHAPE)
    load = {"clients": CLIENTS, "connections": CLIENTS, **load}
    case = msgspec.structs.replace(case, parameters={**case.parameters, **load})
    return FailoverCase(case=case, shape=DEFAULT_SHAPE, fault=fault, most_rounds=1)


def _scaled_timing(least_ms: int) -> RaftSettings:
    """Keep the default share of the heartbeat, so that a curve over timeouts varies only them."""
    usual, timeout_s = RaftSettings(), least_ms / 1e3
    heartbeat_s = usual.heartbeat_interval_s * (timeout_s / usual.election_timeout_s)
    return RaftSettings(election_timeout_s=timeout_s, heartbeat_interval_s=heartbeat_s)


def _case(family: Family, fault: FaultKind, shape: Shape) -> Case:
    setup = Setup(shape)
    timeout_ms = setup.election_timeout_ms
    name = f"{family}-{fault}{setup.suffix}" + (f"-{timeout_ms}-ms" if shape.raft else "")
    parameters = {"fault": fault, "election_timeout_ms": timeout_ms, **setup.parameters}
    return setup.case(name, family, parameters)
