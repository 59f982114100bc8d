"""The back end for raycons' own protocols in virtual time, with the code of production."""

import math
from collections.abc import Callable, Collection, Iterable
from functools import cached_property, partial
from itertools import combinations
from random import Random
from typing import Any

import msgspec
from msgspec import Raw
from msgspec.msgpack import encode

from raycons.charts.events import Event
from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.contract import Effect
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.contract import (
    ImpossibleStep,
    Leadership,
    MemberLog,
    failed_assertion,
    log_of,
    without_messages,
)
from raycons.lab.experiments.explanations.recorder import RECEIVED, SENT, CauseRecorder
from raycons.lab.experiments.objects.reports import ObjectReports, ReportingMachine
from raycons.lab.experiments.safety import SafetyMonitor
from raycons.lab.experiments.simulated_base import (
    LAN,
    SYNC_S,
    THINK_S,
    TRACED_MESSAGES,
    SimulatedBase,
    client_address,
)
from raycons.lab.experiments.spec import ExperimentSpec
from raycons.lab.experiments.workload import Done, Workload, outcome_of, request_of
from raycons.lab.simulation.environment.network import NetworkConditions
from raycons.lab.simulation.processes.clients import ClientProcess
from raycons.lab.simulation.processes.member_process import MemberProcess
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.tracing import GroupTracer
from raycons.lab.variants.places import nearest_member
from raycons.lab.variants.runner import count_message
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.supervision.creation import initial_configuration
from raycons.runtime.member.clock import time_of_day
from raycons.runtime.member.monitoring.trace_recorder import TraceRecorder, member_label
from raycons.runtime.member.opening import key_value_limits
from raycons.runtime.member.process.object_upkeep import UPKEEP_S
from raycons.runtime.member.protocol import Action, AddLearner, GetStatus
from raycons.runtime.objects.process.host import Host
from raycons.runtime.stamps import SEED_BYTES, make_stamp
from raycons.runtime.state_machines.contract import Machine, State
from raycons.runtime.state_machines.kv.machine import KeyValueMachine
from raycons.runtime.state_machines.kv.objects import AwaitCondition
from raycons.runtime.state_machines.sessions.commands import InternalCommand
from raycons.runtime.state_machines.sessions.table import SessionTable
from raycons.runtime.transport.contract import Greeting
from raycons.trace.pairing import merge_histories


class SimulatedBackend(SimulatedBase["_Member"]):
    """Implements `contract.BuiltInBackend`. The same arguments and steps give the same results."""

    def __init__(
        self,
        spec: ExperimentSpec,
        workload: Workload,
        seed: int,
        *,
        network: NetworkConditions = LAN,
        think_s: float = THINK_S,
        traced_messages: float = TRACED_MESSAGES,
    ) -> None:
        super().__init__(spec, workload, seed, network)
        self.scenario = _scenario(spec.settings, network, think_s)
        self.monitor = SafetyMonitor(self.world)
        self.violations = self.monitor.violations
        self.reports = ObjectReports()
        self.first_date_s = time_of_day()
        self.members |= {id: _Member(id, duty, self) for id, duty in spec.duties.items()}
        clients = [_Client(number, home, self) for number, home in enumerate(workload.locations)]
        self._traced_messages = traced_messages

        founders: Any = list(self.members.values())  # with the fields of `MemberInfo` that it reads
        for member in founders:
            member.bootstrap(initial_configuration(founders, spec.settings))
            self.network.add(member)
        self._tracer = GroupTracer(self.world, self.network, founders, self._recorder)
        self.set_links(spec.links)
        for process in (*founders, *clients):
            process.start()
        self._start_clients(clients)

    def _recorder(self, id: ReplicaId, clock: Callable[[], float]) -> TraceRecorder:
        log = self.members[id].log
        return TraceRecorder(id, clock) if log is None else CauseRecorder(id, clock, log)

    def run(self, seconds: float, until: Callable[[], bool] | None = None) -> bool:
        self._tracer.limit_messages(self._traced_messages)
        return super().run(seconds, until)

    def time_out(self, ids: Collection[ReplicaId]) -> float:
        members = [self.members[id] for id in ids]
        for member in members:
            if member.replica.role == "leader":
                name = member_label(member.id)
                raise ImpossibleStep(f"cannot time out {name}: a leader has no election timer")
        for member in members:
            member.replica.leader_heard_at = member.replica.timer.head_start_until = -math.inf
            member.replica.election.timer_due(member.now)
            member.end_turn()
        return self.now

    def request_transfer(self, leader: ReplicaId, successor: ReplicaId) -> bool:
        member = self.members[leader]
        refusal = member.replica.transfer(successor, member.now)
        member.end_turn()
        return refusal is None

    def _leaders(self) -> Iterable[Leadership]:
        return (
            Leadership(member.replica.term, id)
            for id, member in self.members.items()
            if member.engine is not None and member.engine.is_leader and not member.paused
        )

    def commit_index(self) -> Index:
        return len(self.monitor.committed)

    def events(self, *, messages: bool) -> list[Event]:
        """See Backend. A message in flight is received at time infinity."""
        histories = self._tracer.histories()
        if not messages:
            histories = without_messages(histories)
        return merge_histories(histories, complete=self._tracer.is_complete)

    def logs(self) -> dict[ReplicaId, MemberLog]:
        return {id: log for id, member in self.members.items() if (log := member.read_log())}

    def object_reports(self) -> ObjectReports:
        for member in self.members.values():
            member.report()
        return self.reports

    # --- membership -------------------------------------------------------------------------------

    def leader_status(self, timeout_s: float) -> dict[str, Any]:
        reply = self._request(partial(self.admin.core.inspect, None, GetStatus(0)), timeout_s)
        return msgspec.msgpack.decode(reply.status, type=dict[str, Any])

    def change_members(self, action: Action, based_on: Index, timeout_s: float) -> None:
        self._request(partial(self.admin.core.change_members, action, based_on), timeout_s)

    def avoid(self, id: ReplicaId) -> None:
        self.admin.core.routing.suspect(id)

    def create(self, id: ReplicaId) -> AddLearner:
        member = self.members[id] = _Member(id, Duty.ALL, self)
        member.bootstrap(Configuration((), 1))
        self.network.add(member)
        member.start()
        return AddLearner(id, member.nonce, member.host)

    @cached_property
    def admin(self) -> _Client:
        """A further client, outside of the workload and its history."""
        client = _Client(len(self._connections), 0, self)
        client.start()
        return client

    def _request(self, begin: Callable[..., object], timeout_s: float) -> Any:
        results: list[Any] = []
        begin(self.admin.now + timeout_s, results.append)
        self.admin.end_turn()
        self.run(math.inf, lambda: bool(results))
        if isinstance(results[0], Exception):
            raise results[0]
        return results[0]


class _Member(MemberProcess):
    """A member with any protocol and duty, opened as in production."""

    def __init__(self, id: ReplicaId, duty: Duty, backend: SimulatedBackend) -> None:
        world, network, scenario = backend.world, backend.network, backend.scenario
        super().__init__(id, world, network, scenario, self._machine, lambda *_: None, duty=duty)
        self.host = f"host-{id}"
        self.log = backend.new_log(id)
        self._backend, self._make_replica = backend, backend.spec.make_replica
        backend.configure_disk(id, self.disk)
        self._last_log: MemberLog | None = None
        self._object: ReportingMachine | None = None
        for name in ("_handle_or_defer", "_run_turn", "_timer_fired"):
            setattr(self, name, partial(self._crash_on_error, getattr(self, name)))

    @property
    def replica(self) -> Any:
        """None while the process is down, and in a proxy leader or a member of CASPaxos."""
        return getattr(self.engine, "replica", None)

    def _machine(self, state: State) -> Machine:
        limits = key_value_limits(self._scenario.member)
        if not self._backend.spec.settings.state_machine:
            return SessionTable(KeyValueMachine(state, limits), state)
        host = Host()
        vars(host).update(stamp=self.stamp)
        self._object = ReportingMachine(state, limits, host=host)
        self._world.after(UPKEEP_S, self._propose_finding, self._object)
        return self._object.with_sessions()

    def _propose_finding(self, machine: ReportingMachine) -> None:
        """A follower whose copy differs stops the object, as in `ObjectUpkeep`."""
        if machine is not self._object or (engine := self.engine) is None:
            return
        if not self.paused and (finding := machine.comparison.unreported()) is not None:
            self.run(partial(engine.propose, encode(InternalCommand(Raw(encode([finding]))))))
        self._world.after(UPKEEP_S, self._propose_finding, machine)

    def stamp(self) -> bytes:
        """The date continues from the real one, which the object's constructor may have read."""
        date_us = round((self._backend.first_date_s + self._world.now) * 1e6)
        seed = self._seeds.randbytes(SEED_BYTES) if self._scenario.has_object else b""
        return make_stamp(date_us, seed)

    def report(self) -> None:
        if self._object is not None:
            news = self._object.report(member_label(self.id), with_copy=True)
            self._backend.reports.add(news)

    def _open_engine(self, random: Random) -> Any:
        engine = super()._open_engine(random)
        if self._backend.spec.has_leader and self.duty.applies:
            engine.replica.drain = partial(self._drain, engine.replica.drain)
        if self.log is not None:
            self.log.watch_engine(engine)
        return engine

    def _drain(self, drain: Callable[[float], list[Effect]], now: float) -> list[Effect]:
        effects = drain(now)
        self._backend.monitor.observe(self.replica, effects)
        return effects

    def _crash_on_error(self, handle: Callable[..., None], *arguments: Any) -> None:
        """A broken protocol crashes a member, as on Ray. A mistake in a rule's code is raised."""
        try:
            handle(*arguments)
        except Exception as error:
            violations = self._backend.violations
            if not (violations or isinstance(error, AssertionError)):
                raise
            reason = f"{type(error).__name__}: {error}"
            violations.append(failed_assertion(self._world.now, member_label(self.id), reason))
            self.crash()

    def end_turn(self) -> None:
        self._end_turn(self.now)

    def send(self, to: ReplicaId, message: Any) -> None:
        count_message(self._backend.sent, self.id, to, message)
        super().send(to, message)

    def event(self, name: str, fields: dict[str, Any]) -> None:
        super().event(name, fields)
        if name == "retired":  # it has lost entries that it had acknowledged, and stops serving
            self._world.after(0.0, lambda _: self.crash())

    def read_log(self) -> MemberLog | None:
        return self._last_log if self.replica is None else log_of(self.replica)

    def crash(self) -> None:
        self._last_log = self.read_log()
        self.report()
        self._object = None
        super().crash()


class _Client(ClientProcess):
    """Implements `workload.Connection`, next to the member `home` unless that is 0."""

    def __init__(self, number: int, home: ReplicaId, backend: SimulatedBackend) -> None:
        address = client_address(number)
        super().__init__(address, backend.world, backend.network, backend.scenario, backend.members)
        self._nearest = nearest_member(home, backend.spec.delays_s)
        self._is_shared = len(backend._workload.locations) < backend._workload.clients
        self._log = backend.new_log(address)
        if self._log is not None:
            self._log.watch_operations(self)

    def send(self, member: ReplicaId, message: Any) -> None:
        if self._log is not None:
            self._log.message(SENT, member, message)
        super().send(member, message)

    def on_message(self, source: ReplicaId, message: Any) -> None:
        if self._log is not None:
            self._log.message(RECEIVED, source, message)
        super().on_message(source, message)

    def start(self) -> None:
        super().start()
        if self.scenario.protocol != "caspaxos":
            self.core.routing.nearest = self._nearest  # for reads from followers
        elif self._nearest:
            # A real client dials all members of a running cluster at once, so the nearest greets it
            # first. The network's random delay before each connection would hide the distances.
            for pair in combinations(sorted([self.id, *self._listed]), 2):
                self._network._connect(pair)

    def admits(self, peer: ReplicaId, greeting: Greeting | None) -> bool:
        """Even before discovery: after a refusal, the connection would be missing in a failover."""
        return self._listed[peer].duty.applies

    @property
    def leader(self) -> ReplicaId:
        return self.core.routing.leader

    def think_s(self) -> float:
        return 0.0 if self._is_shared else self.random.expovariate(1.0) * self.scenario.think_s

    def execute(self, call: Call, timeout_s: float, done: Done) -> None:
        request, deadline = request_of(call), self.now + timeout_s
        if type(request) is AwaitCondition:
            self.core.ask(request, deadline, done)
        elif call.is_write:
            self.core.submit(request, deadline, lambda result: done(outcome_of(result)))
        else:
            self.core.read(request, call.level, deadline, lambda result: done(outcome_of(result)))
        if self._is_shared:  # as on an event loop, callers that were answered together ask together
            self.world.after(0.0, lambda _: self.end_turn())
        else:
            self.end_turn()


def _scenario(settings: ClusterSettings, network: NetworkConditions, think_s: float) -> Scenario:
    return Scenario(
        has_object=settings.state_machine,
        voters=settings.replicas,
        think_s=think_s,
        sync_s=SYNC_S,
        weather=network,
        raft=settings.raft,
        member=settings.member,
        protocol=settings.protocol,
    )
