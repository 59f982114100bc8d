"""Measures how long a fault of the serving member interrupts a writing client.

The serving member is the leader or, in a protocol without one, the member that the client uses.

A trial takes three times:

    t0  just before the fault is injected
    t1  when it is injected: the member was killed, has stopped, or has confirmed that it is cut off
    t2  at the first acknowledgement of a write that began at or after t1

    failover = t2 - t0

Writes from before t1 do not end the trial, because their answers may come from the old leader. The
client begins a write every millisecond, without waiting for earlier ones. So some write is always
waiting for the next serving member, and the pace of single writes does not affect the result.

The members' reports of their roles split the interruption into phases, which add up to the whole.
With a transfer of leadership, detection ends when the leader's message arrives, because the next
leader starts its election at once. Between hosts, the boundaries are accurate to half the round
trip of an actor call.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec
import numpy as np

from raycons.aio import AsyncCluster
from raycons.errors import ClusterError, RayconsError
from raycons.lab.bench.availability.faults import FaultKind, LeaderFaultInjector
from raycons.lab.bench.harness.clocks import Alignment
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.connections import open_session
from raycons.lab.bench.harness.workload import in_background
from raycons.lab.bench.keys.loads import write_operation
from raycons.lab.bench.measures import CAMPAIGNING, Phases, failover_phases
from raycons.lab.bench.runs import (
    Figures,
    OneRound,
    Progress,
    Report,
    conditions,
    no_progress,
    run_cases,
)
from raycons.lab.bench.suite.records import Result
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.chaos.faults import Fault
from raycons.lab.chaos.nodes import Nodes
from raycons.runtime.cluster.status import ClusterStatus, ReplicaStatus, term_or_ballot
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.monitoring.report import RoleChange

Write = Callable[[int], Awaitable[object]]
Clock = Callable[[], float]

WRITE_INTERVAL_S = 0.001
MAX_UNANSWERED = 5_000  # with this many unanswered writes, the client begins no more
TRIAL_TIMEOUT_S = 60.0
SETTLE_S = 0.5  # how long the client writes before each fault
VALUE_BYTES = 64
PHASES = tuple(f"{name}_ms" for name in Phases._fields)


class RecoveryTimer:
    """Waits for the first acknowledgement of a write that began after a fault."""

    def __init__(self, clock: Clock = boottime) -> None:
        self._clock = clock
        self._since = float("inf")
        self._acknowledged: asyncio.Future[float] | None = None

    def acknowledged(self, issued: float) -> None:
        """A write that began at `issued` was acknowledged now."""
        if issued >= self._since:
            self._since = float("inf")
            if self._acknowledged is not None and not self._acknowledged.done():
                self._acknowledged.set_result(self._clock())

    async def after(self, fault: Fault, timeout_s: float = TRIAL_TIMEOUT_S) -> Interruption:
        """Inject `fault`; returns the interruption, as this module defines it.

        Raises ClusterError if no write was acknowledged within the timeout.
        """
        self._acknowledged = asyncio.get_running_loop().create_future()
        begin = self._clock()
        await fault.inject()
        self._since = self._clock()
        try:
            async with asyncio.timeout(timeout_s):
                return Interruption(begin, await self._acknowledged)
        except TimeoutError:
            raise ClusterError.timed_out(
                f"no write was acknowledged within {timeout_s:g} s after the fault"
            ) from None
        finally:
            self._since = float("inf")


class Writer:
    """Begins a write every millisecond, and reports acknowledgements to a `RecoveryTimer`."""

    def __init__(self, write: Write, recovery: RecoveryTimer, clock: Clock = boottime) -> None:
        self._write = write
        self._recovery = recovery
        self._clock = clock
        self._unanswered: set[asyncio.Task[None]] = set()
        self.issued = 0
        self.failed = 0

    async def run(self) -> None:
        """Write until cancelled."""
        try:
            with collector_paused():
                while True:
                    if len(self._unanswered) < MAX_UNANSWERED:
                        task = asyncio.create_task(self._write_once(self.issued))
                        self._unanswered.add(task)
                        task.add_done_callback(self._unanswered.discard)
                        self.issued += 1
                    await asyncio.sleep(WRITE_INTERVAL_S)
        finally:
            for task in self._unanswered:
                task.cancel()
            await asyncio.gather(*self._unanswered, return_exceptions=True)

    async def _write_once(self, number: int) -> None:
        issued = self._clock()
        try:
            await self._write(number)
        except RayconsError:
            self.failed += 1  # without an acknowledgement, the trial goes on
        else:
            self._recovery.acknowledged(issued)


class Milliseconds(msgspec.Struct, frozen=True):
    """Some durations, with their median and maximum."""

    p50: float
    max: float
    samples: tuple[float, ...]  # in the order of the measurements


def milliseconds(seconds: Sequence[float]) -> Milliseconds:
    """Summarize durations given in seconds.

    >>> milliseconds([0.030, 0.010, 0.020])
    Milliseconds(p50=20.0, max=30.0, samples=(30.0, 10.0, 20.0))
    """
    samples = tuple(round(one * 1e3, 1) for one in seconds)
    if not samples:
        raise ValueError("no samples to summarize")
    return Milliseconds(round(float(np.median(samples)), 1), max(samples), samples)


class Trial(NamedTuple):
    """The result of one fault."""

    failover_s: float
    phases: Phases | None  # None: unknown
    restless: bool  # whether the serving member changed before the fault


async def run_trials(write: Write, faults: LeaderFaultInjector, *, count: int) -> list[Trial]:
    """Inject `count` faults into the serving member, and wait for all replicas before each.

    Args:
        write: performs write number n; raises a RayconsError if it was not acknowledged.
        faults: the kind of fault, and the cluster.
        count: the number of trials.

    Raises:
        ClusterError: service or a replica did not return; or the same member still serves, so the
            fault had no effect.
    """
    recovery = RecoveryTimer()
    done: list[Trial] = []
    async with in_background(Writer(write, recovery).run()):
        for _ in range(count):
            settling = await faults.wait_until_ready()
            clocks = await faults.clocks(settling)
            await asyncio.sleep(SETTLE_S)
            before = await faults.wait_until_ready()
            injected = faults.make(before)
            try:
                interruption = await recovery.after(injected)
            finally:
                await injected.heal()
            parts = split_into_phases(interruption, before.server, await faults.status(), clocks)
            after = await faults.wait_until_healthy()
            if _server_and_term(after) == _server_and_term(before):
                raise ClusterError(
                    f"replica {before.server} served before the fault"
                    f"{f', in {term_or_ballot(before)},' if before.term else ''} and still does"
                )
            restless = _server_and_term(settling) != _server_and_term(before)
            done.append(Trial(interruption.seconds, parts, restless))
    return done


def _server_and_term(status: ClusterStatus) -> tuple[int, int]:
    return status.server, status.term


def trials_measurement(trials: Sequence[Trial]) -> Measurement:
    """A round's figures, with the median of each phase if the phases of all trials are known."""
    whole = milliseconds([trial.failover_s for trial in trials])
    figures = {"p50_ms": whole.p50, "max_ms": whole.max}
    phases = [trial.phases for trial in trials if trial.phases is not None]
    if len(phases) == len(trials):
        for name, *times_s in zip(PHASES, *phases, strict=True):
            figures[name] = milliseconds(times_s).p50
    restless = sum(trial.restless for trial in trials) / len(trials)
    figures["restless_percent"] = round(100 * restless, 1)
    return Measurement(figures, np.array(whole.samples) / 1e3)


async def failover_trials(
    cluster: AsyncCluster, fault: FaultKind, nodes: Nodes | None = None
) -> Callable[[int], Awaitable[Measurement]]:
    """A function that measures a number of trials. The fault "node" needs the cluster's `nodes`."""
    await open_session(cluster)
    faults = LeaderFaultInjector(cluster, fault, len((await cluster.status()).members), nodes)
    write = write_operation(cluster, VALUE_BYTES)

    async def measure(count: int) -> Measurement:
        return trials_measurement(await run_trials(write, faults, count=count))

    return measure


async def failover_report(
    cluster: AsyncCluster,
    nodes: Nodes | None = None,
    *,
    fault: FaultKind,
    trials: int,
    progress: Progress = no_progress,
    peers: Mapping[str, OneRound] = {},
) -> Report:
    """Measure one trial in each round, alternating with those of `peers`, which return `p50_ms`."""
    measure, status = await failover_trials(cluster, fault, nodes), await cluster.status()

    async def trial() -> Figures:
        return (await measure(1)).figures

    def times(result: Result, figure: str) -> Milliseconds | None:
        known_s = [each / 1e3 for each in result.values(figure)]
        return milliseconds(known_s) if len(known_s) == trials else None

    ours, *others = (await run_cases({"raycons": trial, **peers}, trials, progress)).values()
    return {
        "fault": fault,
        "trials": trials,
        "failover_ms": times(ours, "p50_ms"),
        **{name: times(ours, name) for name in PHASES},  # None if unknown
        # The trials before which the leader changed without a fault.
        "restless": sum(map(bool, ours.values("restless_percent"))),
        **conditions(status),
        "replicas": len(status.members),
        **{f"{each.case.name}_failover_ms": times(each, "p50_ms") for each in others},
    }


class Interruption(NamedTuple):
    """The times of a fault and of the return of service, by `raycons.runtime.member.clock`."""

    begin: float
    end: float

    @property
    def seconds(self) -> float:
        return self.end - self.begin


def split_into_phases(
    interruption: Interruption, lost: int, after: ClusterStatus, clocks: Mapping[int, Alignment]
) -> Phases | None:
    """Split an interruption into phases.

    Args:
        interruption: as clients measured it.
        lost: the replica with the fault.
        after: the cluster's status after the interruption.
        clocks: those of the other replicas, by id.

    Returns:
        The phases; None if they are not known: a clock is unknown, there is no leader, or members
        have changed roles so often that they no longer list the first changes.
    """
    others = [one for one in after.replicas if one.id != lost and one.role_changes]
    if any(not _has_role_history(one, interruption.begin, clocks.get(one.id)) for one in others):
        return None
    changes = [
        (one.id, it)
        for one in others
        for it in _role_changes_during(one, interruption, clocks[one.id])
    ]
    won_s, winner = max(
        ((it.at_s, id) for id, it in changes if it.role == "leader"), default=(0, 0)
    )
    campaigns_s = [
        it.at_s
        for id, it in changes
        if id == winner and it.role in CAMPAIGNING and it.at_s <= won_s
    ]
    if not campaigns_s:
        return None
    return failover_phases(interruption.begin, campaigns_s, won_s, interruption.end)


def _has_role_history(replica: ReplicaStatus, since: float, clock: Alignment | None) -> bool:
    return clock is not None and replica.role_changes[0].at_s + clock.offset_s <= since


def _role_changes_during(
    replica: ReplicaStatus, interruption: Interruption, clock: Alignment
) -> Iterator[RoleChange]:
    begin, end = interruption
    for change in replica.role_changes:
        at_s = change.at_s + clock.offset_s
        if begin - clock.error_s <= at_s <= end + clock.error_s:
            yield change._replace(at_s=min(max(at_s, begin), end))
