"""Measures a load or a failover in an experiment, by the same definitions as the suite on Ray."""

import asyncio
import contextlib
import math
from collections import Counter
from collections.abc import Callable, Iterable
from random import Random
from typing import Any, Literal, cast

import numpy as np
import numpy.typing as npt
from msgspec.structs import replace

from raycons.charts.events import Kind
from raycons.config import WITH_A_LOG
from raycons.errors import ClusterError, Unavailable
from raycons.lab.bench.availability.failover import TRIAL_TIMEOUT_S, WRITE_INTERVAL_S, Trial
from raycons.lab.bench.availability.faults import FaultKind
from raycons.lab.bench.harness.workload import OpenLoopResult
from raycons.lab.bench.measures import (
    CAMPAIGNING,
    Phases,
    failover_phases,
    messages_per_commit,
    throughput,
)
from raycons.lab.bench.suite.latencies import measurement
from raycons.lab.bench.suite.leaders import misplaced_leader
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.loads.lost_places import never_recovered
from raycons.lab.bench.suite.loads.measuring import only_member, pool_open_loops
from raycons.lab.bench.suite.plan import NoResult
from raycons.lab.bench.suite.records import (
    NEVER_RECOVERED,
    NO_PROGRESS,
    OPERATION,
    NodeUse,
    Operations,
)
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.experiment import Experiment
from raycons.lab.experiments.simulated import SimulatedBackend
from raycons.lab.experiments.verdict import Verdict, judge
from raycons.lab.experiments.workload import Workload
from raycons.lab.variants.places import REMOTE
from raycons.runtime.member.monitoring.trace_recorder import member_label

BackendName = Literal["simulated", "ray"]

SLICE_S = {"simulated": 0.02, "ray": 0.1}  # an interrupt takes effect after this much time
DRAIN_S = 5.0  # as in the suite, operations that are in flight after this time are unanswered
SETTLE_HEARTBEATS = 2  # the least time under load before a fault
TAKEOVER_S = 5.0  # how long the others get to replace a leader that serves despite a partition
CHECK_S = 60.0  # after this time, a history counts as unchecked
# A round that lacks samples continues in steps of this share of its time, up to these limits.
EXTENSION = 0.05
MAX_ROUND_S = 1000.0
MAX_ROUND_OPERATIONS = 500_000
NEGLIGIBLE = 0.02  # a correction of this relative size cannot change a verdict by itself


def shares_within(calls: Iterable[Call], start_s: float, end_s: float) -> float:
    """The acknowledged operations, each counted by the share of its time within a period.

    >>> shares_within([Call(0, 0.0, "put", "x", end_s=4.0)], start_s=3.0, end_s=10.0)
    0.25
    """
    periods = ((call.start_s, call.end_s) for call in calls if call.ok and call.end_s)
    return sum(
        (min(ended, end_s) - max(began, start_s)) / (ended - began)
        for began, ended in periods
        if min(ended, end_s) > max(began, start_s)
    )


class MeasuredExperiment(Experiment):
    """An experiment with the cluster and the clients of a case. Only a `Node` can run on Ray."""

    def __init__(self, load: LoadCase, backend: BackendName, seed: int) -> None:
        self._load, self._slice_s = load, SLICE_S[backend]
        self._min_samples = load.min_samples if backend == "simulated" else 0
        self._random = Random(f"{seed}/fault")
        self.client_member: int | None = None  # the victim of a fault, if there is no leader
        self.node_use: tuple[NodeUse, ...] = ()
        self.corrected: set[str] = set()  # see `Round.corrected`
        setup, shape, places = load.setup, load.shape, load.setup.places
        self._locations = load.client_locations
        homes = [places.name(home) if home >= REMOTE else home for home in load.locations]
        super().__init__(
            **self._protocol_arguments(),
            backend=backend,
            replicas=None if shape.roles else shape.replicas,
            rtt_ms=setup.rtt_ms,
            members=setup.members,
            jitter_ms=setup.jitter_ms,
            sync_ms=setup.sync_ms,
            clients=[homes[turn] for turn in self._locations] if homes else load.clients,
            connections=load.connections,
            rate=load.operations_per_second or None,
            conflicts=load.conflicts,
            read_share=load.mix.read,
            read_level=load.read_level,
            seed=seed,
        )

    def _prepare(self, workload: Workload) -> None:
        """Recording causes would slow down a measured round."""
        super()._prepare(workload)
        workload.is_explained = False

    def _protocol_arguments(self) -> dict[str, Any]:
        setup, shape = self._load.setup, self._load.shape
        return {
            "protocol": setup.variant or shape.protocol,
            "roles": shape.roles,
            "quorums": shape.quorums,
            "raft": shape.raft if shape.protocol in WITH_A_LOG else None,
            # Stated, because `members` has another default.
            "election_timeout_ms": 1e3 * shape.raft.election_timeout_s
            if setup.members and shape.raft and shape.protocol in WITH_A_LOG
            else None,
            "pre_vote": setup.pre_vote,
        }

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
        """Measure a round as `closed_loop_result` and `open_loop` do."""
        leader = former_leader = await self.place_leader()
        if self._load.setup.down:
            await self._lose_place()
        await self._pass(self._load.warm_up_s)
        if self._load.setup.down:
            leader = self._leader_id()
        backend, workload = self._backend, self._workload
        is_open = bool(self._load.operations_per_second)
        # On Ray, the clients continue while the members report their messages, so that comes last.
        start_s, first, dropped = backend.now, len(workload.calls), backend.dropped
        sent = backend.messages().total()
        await self._pass(start_s + self._load.seconds - backend.now)
        is_extended = await self._gather_samples(first, start_s)
        end_s, last, dropped = backend.now, len(workload.calls), backend.dropped - dropped
        counted_s = end_s if is_open else await self._finish_wave(first, start_s)
        sent = backend.messages().total() - sent
        calls = workload.calls[first:last]
        if not is_open:
            calls[:0] = [it for it in workload.calls[:first] if (it.end_s or end_s) > start_s]
        commits = sum(call.ok and start_s < (call.end_s or 0) <= end_s for call in workload.calls)
        if not (commits and calls) and not self._load.searches_rate:
            raise self._stalled(f"no operation completed within seconds={self._load.seconds:g}")
        has_changed = self._leader_id() != leader
        member = None if leader else only_member(self._load, workload.used_members())
        pending = [call for call in (calls if is_open else workload.calls) if call.end_s is None]
        while any(call.end_s is None for call in pending) and backend.now < end_s + DRAIN_S:
            await self._pass(self._slice_s)
        if is_open:
            measured = self._open_loop(calls, commits, dropped, end_s - start_s)
            counted: float = commits
        else:
            measured = self._closed_loop(calls, start_s, end_s)
            counted = shares_within(workload.calls, start_s, counted_s)
            self._note_corrections(
                measured, workload.calls[first:last], commits / (end_s - start_s)
            )
        cost = {"messages_per_commit": messages_per_commit(sent, counted)} if counted else {}
        return replace(
            measured,
            figures={**measured.figures, **cost},
            operations=self._describe(calls, start_s),
            seconds=round(end_s - start_s, 3) if is_extended else None,
            leader=former_leader,
            new_leader=leader if "down" in self._load.case.parameters else None,
            leader_changed=has_changed,
            client_member=member,
        )

    async def _lose_place(self) -> None:
        """Kill its members, and run until the operations that the failover delayed have ended."""
        backend, calls, down = self._backend, self._workload.calls, self._load.setup.down
        self.kill([id for id, old in self._moved.items() if old in down])
        # Messages that the members have sent still arrive.
        await self._pass(self._spec.expected_s)
        first, deadline_s = len(calls), backend.now + TRIAL_TIMEOUT_S
        needs_quorum = self._load.mix.update > 0 or self._load.read_level == "linearizable"
        while not any(
            call.ok and (call.is_write or not self._load.mix.update) for call in calls[first:]
        ) or (needs_quorum and self._has_leader and self._leader_id() is None):
            if backend.now > deadline_s:
                raise self._not_recovered()
            await self._pass(SLICE_S["ray"])
        delayed = [call for call in calls if call.end_s is None]
        while any(call.end_s is None for call in delayed) and backend.now < deadline_s:
            await self._pass(self._slice_s)

    def _not_recovered(self) -> NoResult:
        return never_recovered()

    async def _gather_samples(self, first: int, start_s: float) -> bool:
        """Run a simulation until each location has enough samples; returns whether one had not.

        A location that gets more errors than answers has no use for further samples.
        """
        backend, calls, load = self._backend, self._workload.calls, self._load
        planned_s = backend.now
        is_closed = not load.operations_per_second
        earlier = [it for it in calls[:first] if is_closed and (it.end_s or math.inf) > start_s]
        while backend.now - start_s < MAX_ROUND_S and len(calls) - first < MAX_ROUND_OPERATIONS:
            begun = [*earlier, *calls[first:]]
            samples = Counter(self._locations[call.client] for call in begun)
            errors = Counter(self._locations[call.client] for call in begun if call.error)
            if all(
                samples[at] >= self._min_samples or 0 < samples[at] <= 2 * errors[at]
                for at in {*self._locations}
            ):
                break
            await self._pass(EXTENSION * (backend.now - start_s))
        return bool(self._min_samples) and backend.now > planned_s

    async def _finish_wave(self, first: int, start_s: float) -> float:
        """Run until a client is as far into an operation as at the start; returns that time.

        Messages come in waves, too, and have no shares. So they are counted over whole operations.
        `first` is the number of operations that had begun at the start.
        """
        calls, backend = self._workload.calls, self._backend
        end_s = backend.now
        followed = next((it for it in reversed(calls[:first]) if it.start_s <= start_s), None)
        if followed is None or not followed.ok:
            return end_s
        client, phase_s = followed.client, start_s - followed.start_s

        def latest() -> Call:
            return next(call for call in reversed(calls) if call.client == client)

        if (current := latest()).start_s + phase_s < end_s:
            longest_s = self._load.seconds
            if not await self._pass(longest_s, lambda: current.end_s is not None):
                return backend.now
            await self._pass(longest_s, lambda: latest() is not current)
        await self._pass(latest().start_s + phase_s - backend.now)
        return backend.now

    def _latencies_s(self, calls: list[Call]) -> npt.NDArray[np.float64]:
        now = self._backend.now
        return np.array([(call.end_s or now) - call.start_s for call in calls])

    def _closed_loop(self, calls: list[Call], start_s: float, end_s: float) -> Measurement:
        return measurement(
            self._latencies_s(calls),
            operations_per_second=throughput(shares_within(calls, start_s, end_s), end_s - start_s),
            failed=sum(call.error is not None for call in calls),
            unanswered=sum(call.end_s is None for call in calls),
        )

    def _note_corrections(self, measured: Measurement, begun: list[Call], rate: float) -> None:
        """Until 0.9.0, a closed loop had only the operations that began or ended in the round."""
        former = measurement(self._latencies_s(begun), operations_per_second=rate).figures
        self.corrected.add("messages_per_commit")
        self.corrected.update(
            name
            for name, value in former.items()
            if not math.isclose(value, measured.figures[name], rel_tol=NEGLIGIBLE)
        )

    def _open_loop(
        self, calls: list[Call], commits: int, dropped: int, seconds: float
    ) -> Measurement:
        result = OpenLoopResult(
            operations=len(calls) + dropped,
            failed=sum(call.error is not None for call in calls),
            unanswered=sum(call.end_s is None for call in calls),
            dropped=dropped,
            seconds=seconds,
            answers=commits,
            total_answers=commits,
            latencies_s=self._latencies_s(calls),
        )
        return pool_open_loops([result])[0]

    def _describe(self, calls: list[Call], start_s: float) -> Operations:
        rows = [(it.start_s - start_s, not it.is_write, self._locations[it.client]) for it in calls]
        return np.array(rows, OPERATION)

    def _stalled(self, details: str) -> Exception:
        """The error for a load without commits. For a built-in protocol, the grid is at fault."""
        return ClusterError(details)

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
        victim, fault_s = await self._victim(), self._backend.now
        if self._leader_id() is None:
            self.client_member = self._id("hit", victim)
        if fault == "transfer":
            self.transfer(next(name for name in self.proposers if name != victim))
        else:
            {"kill": self.kill, "pause": self.pause, "partition": self.partition}[fault](victim)
            fault_s = self._faults[-1].start_s  # on Ray, the victim first reports its events
        served_s = await self._acknowledged_s(self._write("next"), "after")
        trial = Trial(served_s - fault_s, self._phases(fault_s, served_s), is_restless)
        if fault == "partition" and self._has_leader and self.leader in (None, victim):
            # The victim has answered by itself. Only its successor can show that this was wrong.
            await self._pass(TAKEOVER_S, lambda: self.leader not in (None, victim))
        return trial

    async def audit(self) -> None:
        """Make sure that the history can show a violation. Here, each write is a swap that does."""

    def verdicts(self) -> list[Verdict | None]:
        """What the check of all operations adds to its round; None if it takes too long."""
        try:
            return [judge(self._history(), self._backend.violations, CHECK_S)]
        except TimeoutError:
            return [None]

    def _history(self) -> list[Call]:
        """Without the reads that need not be linearizable."""
        return [
            it for it in self._backend.calls(self._backend.now) if it.read_level == "linearizable"
        ]

    def _leader_id(self) -> int | None:
        return (self._backend.leadership().leader or None) if self._has_leader else None

    async def _victim(self) -> str | None:
        if self._has_leader:
            return self.leader
        return member_label(cast(SimulatedBackend, self._backend).admin.leader)

    def _write(self, key: str) -> Call:
        """Begin a write on a connection of its own."""
        call = Call(0, self._backend.now, "put", key, "")

        def done(outcome: object) -> None:
            if not isinstance(outcome, Exception):
                call.end_s = self._backend.now

        cast(SimulatedBackend, self._backend).admin.execute(call, TRIAL_TIMEOUT_S, done)
        return call

    async def _acknowledged_s(self, write: Call, when: Literal["before", "after"]) -> float:
        await self._pass(TRIAL_TIMEOUT_S, lambda: write.ok)
        if write.end_s is None:
            raise NoResult(
                NO_PROGRESS if when == "before" else NEVER_RECOVERED,
                f"no write was acknowledged within {TRIAL_TIMEOUT_S:g} s {when} the fault",
            )
        return write.end_s

    def _phases(self, fault_s: float, served_s: float) -> Phases | None:
        events = self._backend.events(messages=False)
        roles = [it for it in events if it.kind is Kind.ROLE and fault_s <= it.at_s <= served_s]
        won = next((event for event in reversed(roles) if event.role == "leader"), None)
        if won is None:
            return None
        campaigns_s = [it.at_s for it in roles if it.actor == won.actor and it.role in CAMPAIGNING]
        return failover_phases(fault_s, campaigns_s, won.at_s, served_s) if campaigns_s else None

    async def _pass(self, seconds: float, until: Callable[[], bool] | None = None) -> bool:
        """Let time pass, in slices between which the event loop can cancel the sweep.

        Returns whether the condition came true.
        """
        end_s = self._backend.now + seconds
        while (left_s := end_s - self._backend.now) > 1e-9:
            if self._backend.run(min(left_s, self._slice_s), until):
                return True
            await asyncio.sleep(0)
        return False
