"""Measures the cases of a grid in virtual time, each round on new experiments.

The measures are those of a sweep on Ray. The seeds depend only on the number of the round, so the
same code always gives the same results.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from random import Random
from typing import cast

import numpy as np
from msgspec.structs import replace
from rich.console import Console

from raycons.charts.events import Kind
from raycons.config import WITH_A_LOG
from raycons.errors import ClusterError, Unavailable
from raycons.lab.bench.availability.failover import TRIAL_TIMEOUT_S, WRITE_INTERVAL_S, Trial
from raycons.lab.bench.availability.faults import FaultKind
from raycons.lab.bench.measures import (
    CAMPAIGNING,
    Phases,
    failover_phases,
    messages_per_commit,
    throughput,
)
from raycons.lab.bench.suite.elections.clusters import trials_measurement
from raycons.lab.bench.suite.latencies import measurement
from raycons.lab.bench.suite.leaders import misplaced_leader
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.plan import PlannedCase, durations_s
from raycons.lab.bench.suite.progress import progress_bar, with_time_left
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.runner import Measurement, run_rounds
from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.experiment import Experiment
from raycons.lab.experiments.simulated import SimulatedBackend
from raycons.runtime.member.monitoring.trace_recorder import member_label

SLICE_S = 0.02  # an interrupt takes effect after this much virtual time
DRAIN_S = 5.0  # as on Ray, operations that are in flight after this time are unanswered
SETTLE_HEARTBEATS = 2  # the least time under load before a fault
COST_S = 0.015  # roughly the CPU time that one member needs for one virtual second


class SimulatedCase(PlannedCase, frozen=True, kw_only=True):
    """A load in the simulator, or faults under that load."""

    load: LoadCase
    fault: FaultKind | None = None
    trials: int = 0  # in each round with a fault

    @property
    def settings(self) -> dict[str, int | float]:
        """The same as on Ray, except that each client has one key."""
        if self.fault:
            return {"trials": self.trials, **self.load.setup.heartbeat, **self.load.setup.code}
        return {**self.load.settings, "keys": self.load.clients}

    @property
    def round_s(self) -> float:
        """The approximate duration of a round."""
        seconds = self.trials if self.fault else self.load.warm_up_s + self.load.seconds
        return COST_S * self.load.setup.settings.size * seconds


async def simulate_rounds(
    rounds: list[tuple[int, PlannedCase]], records: ResultStore, console: Console
) -> None:
    """Measure and save these rounds of a started suite, with a progress bar."""
    with progress_bar(len(rounds), console) as show:
        progress = with_time_left(show, durations_s(rounds))
        await run_rounds(rounds, records, _measure, progress=progress)


async def _measure(planned: PlannedCase, number: int) -> Measurement:
    assert isinstance(planned, SimulatedCase)
    if planned.fault is None:
        with _MeasuredExperiment(planned.load, seed=number) as experiment:
            return await experiment.measure_load()
    trials, leaders = [], []
    for seed in range(number * planned.trials, (number + 1) * planned.trials):
        with _MeasuredExperiment(planned.load, seed=seed) as experiment:
            leaders.append(await experiment.place_leader())
            trials.append(await experiment.measure_failover(planned.fault))
    return replace(trials_measurement(trials), leader=leaders[0])


class _MeasuredExperiment(Experiment):
    """An experiment with the cluster and the clients of a case."""

    def __init__(self, load: LoadCase, seed: int) -> None:
        setup, shape = load.setup, load.shape
        super().__init__(
            setup.variant or shape.protocol,
            replicas=None if shape.roles else shape.replicas,
            roles=shape.roles,
            quorums=shape.quorums,
            rtt_ms=setup.rtt_ms,
            raft=shape.raft if shape.protocol in WITH_A_LOG else None,
            clients=load.clients,
            connections=load.connections,
            rate=load.operations_per_second or None,
            read_share=load.mix.read,
            seed=seed,
        )
        self._load = load
        self._simulation = cast(SimulatedBackend, self._backend)
        self._random = Random(f"{seed}/fault")

    async def place_leader(self) -> int | None:
        """Transfer leadership to the first preferred member that keeps it; returns the leader."""
        setup = self._load.setup
        for id in setup.preferred_leaders:
            if self._leader_id() != id:
                with contextlib.suppress(Unavailable):
                    self.transfer(member_label(id))
                # A leader that is too far from a quorum steps down within this time.
                await self._pass(2 * setup.election_timeout_ms / 1e3)
            if self._leader_id() == id:
                return id
        if setup.leader is not None:
            raise misplaced_leader(setup)
        return self._leader_id()

    async def measure_load(self) -> Measurement:
        """Count what happens within the round, and time the operations that begin in it."""
        leader = await self.place_leader()
        await self._pass(self._load.warm_up_s)
        backend, workload, seconds = self._backend, self._workload, self._load.seconds
        start_s, first = backend.now, len(workload.calls)
        sent, dropped = backend.messages().total(), backend.dropped
        await self._pass(seconds)
        end_s = backend.now
        commits = sum(call.ok and (call.end_s or 0) > start_s for call in workload.calls)
        if not commits or len(workload.calls) == first:
            raise ClusterError(f"no operation completed within seconds={seconds:g}")
        cost = messages_per_commit(backend.messages().total() - sent, commits)
        calls, dropped = workload.calls[first:], backend.dropped - dropped
        has_changed = self._leader_id() != leader
        pending = [call for call in calls if call.end_s is None]
        while any(call.end_s is None for call in pending) and backend.now < end_s + DRAIN_S:
            await self._pass(SLICE_S)
        latencies_s = np.array([(call.end_s or backend.now) - call.start_s for call in calls])
        counts = {"failed": sum(call.error is not None for call in calls)}
        if self._load.operations_per_second:
            counts |= {
                "offered": len(calls) + dropped,
                "completed": sum(call.ok for call in calls),
                "unanswered": sum(call.end_s is None for call in pending),
                "dropped": dropped,
            }
        rate = throughput(commits, seconds)
        measured = measurement(latencies_s, operations_per_second=rate, **counts)
        figures = {**measured.figures, "messages_per_commit": cost}
        return replace(measured, figures=figures, leader=leader, leader_changed=has_changed)

    async def measure_failover(self, fault: FaultKind) -> Trial:
        """Time a fault until a later write is acknowledged, as `availability.failover` does.

        Of the writes that its extra client begins every millisecond, two affect the result: the
        last one before the fault, which resets the followers' timers, and the first one after it.
        """
        settling = self._backend.leadership()
        heartbeat_s = self._spec.settings.raft.heartbeat_interval_s
        await self._pass(heartbeat_s * (SETTLE_HEARTBEATS + self._random.random()))
        await self._acknowledged_s(self._write("first"), "before")
        self._write("last")
        await self._pass(WRITE_INTERVAL_S * self._random.random())
        is_restless = self._has_leader and self._backend.leadership() != settling
        victim = self.leader if self._has_leader else member_label(self._simulation.admin.leader)
        fault_s = self._backend.now
        if fault == "transfer":
            self.transfer(next(name for name in self.proposers if name != victim))
        else:
            {"kill": self.kill, "pause": self.pause, "partition": self.partition}[fault](victim)
        served_s = await self._acknowledged_s(self._write("next"), "after")
        return Trial(served_s - fault_s, self._phases(fault_s, served_s), is_restless)

    def _leader_id(self) -> int | None:
        return (self._backend.leadership().leader or None) if self._has_leader else None

    def _write(self, key: str) -> Call:
        """Begin a write on a connection of its own."""
        call = Call(0, self._backend.now, "put", key, "")

        def done(outcome: object) -> None:
            if not isinstance(outcome, Exception):
                call.end_s = self._backend.now

        self._simulation.admin.execute(call, TRIAL_TIMEOUT_S, done)
        return call

    async def _acknowledged_s(self, write: Call, when: str) -> float:
        await self._pass(TRIAL_TIMEOUT_S, lambda: write.ok)
        if write.end_s is None:
            raise ClusterError(
                f"no write was acknowledged within {TRIAL_TIMEOUT_S:g} s {when} the fault"
            )
        return write.end_s

    def _phases(self, fault_s: float, served_s: float) -> Phases | None:
        events = self._backend.events(messages=False)
        roles = [event for event in events if event.kind is Kind.ROLE and event.at_s >= fault_s]
        won = next((event for event in reversed(roles) if event.role == "leader"), None)
        if won is None:
            return None
        campaigns_s = [it.at_s for it in roles if it.actor == won.actor and it.role in CAMPAIGNING]
        return failover_phases(fault_s, campaigns_s, won.at_s, served_s) if campaigns_s else None

    async def _pass(self, seconds: float, until: Callable[[], bool] | None = None) -> None:
        """Let virtual time pass, in slices between which the event loop can cancel the sweep."""
        end_s = self._backend.now + seconds
        while (left_s := end_s - self._backend.now) > 1e-9:
            if self._run(min(left_s, SLICE_S), until):
                return
            await asyncio.sleep(0)
