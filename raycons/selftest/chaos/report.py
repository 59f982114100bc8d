"""The report of a run: the proofs, and the effects of the faults."""

from collections.abc import Sequence
from statistics import median

import msgspec

from raycons.lab.chaos.proofs import Proof

RECOVERY = "the cluster recovered after every round"


class FaultRound(msgspec.Struct, frozen=True, kw_only=True):
    """One round of faults; times are seconds since the start of the run."""

    kinds: tuple[str, ...]
    victims: tuple[int, ...]  # replicas, in the order of `kinds`
    # Whether a victim was the leader or, in a protocol without leaders, served the clients.
    at_leader: bool
    began_s: float
    healed_s: float
    whole_s: float | None  # when all replicas had recovered; None: not in time
    failover_ms: float | None  # None: not measured for this kind, or no failover
    silence_ms: float  # the longest time without an acknowledged write
    note: str = ""  # problems during the round


class FaultKindReport(msgspec.Struct, frozen=True, kw_only=True):
    """The results for one kind of fault, alone and together with others."""

    kind: str
    count: int
    failovers: int  # measured faults on the leader, alone in their round; the figures are of these
    failover_p50_ms: float | None
    failover_max_ms: float | None
    silence_max_ms: float


class ChaosReport(msgspec.Struct, frozen=True, kw_only=True):
    """The whole report."""

    verdict: bool
    proofs: list[Proof]
    seed: int
    rounds: int
    faults: list[FaultKindReport]
    available: float  # the share of seconds with an acknowledged write
    longest_silence_ms: float
    acknowledged: int
    unknown: int
    refused: int
    recorded: int  # the number of operations in the history
    history: str | None  # the file of the history, unless it is proven to be linearizable
    replicas: int
    storage: str
    protocol: str
    transport: str
    reads: str
    etcd: bool = False  # whether the writers and the recorded clients used etcd's protocol
    ray_failures_percent: int  # of actor calls, for each of three kinds of failure
    seconds: float  # the duration of the load
    incidents: list[FaultRound]
    acknowledged_per_second: tuple[int, ...]


def by_kind(incidents: Sequence[FaultRound]) -> list[FaultKindReport]:
    """The results of each kind, in alphabetical order."""
    names = sorted({kind for incident in incidents for kind in incident.kinds})
    return [_kind(name, [one for one in incidents if name in one.kinds]) for name in names]


def _kind(name: str, incidents: Sequence[FaultRound]) -> FaultKindReport:
    measured = [
        one.failover_ms
        for one in incidents
        if one.failover_ms is not None and one.at_leader and len(one.kinds) == 1
    ]
    return FaultKindReport(
        kind=name,
        count=len(incidents),
        failovers=len(measured),
        failover_p50_ms=round(median(measured), 1) if measured else None,
        failover_max_ms=max(measured, default=None),
        silence_max_ms=max(one.silence_ms for one in incidents),
    )


def recovered(incidents: Sequence[FaultRound]) -> Proof:
    """Whether the cluster recovered in time after every round."""
    late = [one for one in incidents if one.whole_s is None]
    if late:
        found = (
            f"{'+'.join(one.kinds) or 'nothing'} at {one.began_s:.1f} s: {one.note}" for one in late
        )
        return Proof(RECOVERY, False, "; ".join(found))
    slowest = max((one.whole_s - one.healed_s for one in incidents if one.whole_s), default=0.0)
    return Proof(RECOVERY, True, f"{len(incidents)} rounds, at most {slowest:.1f} s after healing")


def availability(per_second: Sequence[int]) -> float:
    """The share of the seconds with an acknowledged write.

    >>> availability((3, 0, 1, 4))
    0.75
    """
    return round(sum(count > 0 for count in per_second) / max(1, len(per_second)), 4)
