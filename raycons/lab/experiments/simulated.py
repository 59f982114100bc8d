"""The back end in virtual time: the simulator's processes, disks and network.

Computing takes no virtual time. So a simulation predicts what round trips and timeouts cost, but
not the throughput at which a processor saturates.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection
from functools import partial
from random import Random
from typing import Any

from raycons.charts.events import Event
from raycons.client.settings import ClientSettings
from raycons.cluster.settings import ClusterSettings
from raycons.cluster.supervision.creation import initial_configuration
from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.contract import Effect
from raycons.consensus.quorum import Index, ReplicaId
from raycons.errors import Closed, ClusterError
from raycons.lab.experiments.contract import (
    ImpossibleStep,
    Leadership,
    MemberLog,
    failed_assertion,
    log_of,
    without_messages,
)
from raycons.lab.experiments.safety import SafetyMonitor
from raycons.lab.experiments.spec import ExperimentSpec
from raycons.lab.experiments.workload import RETRY_PAUSE_S, Call, Workload
from raycons.lab.simulation.environment.network import BlockMode, Link, Network, NetworkConditions
from raycons.lab.simulation.processes.clients import ClientProcess
from raycons.lab.simulation.processes.member_process import GROUP, MemberProcess
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.tracing import GroupTracer
from raycons.lab.simulation.world import Violation, World
from raycons.lab.variants.links import Links
from raycons.lab.variants.runner import MessageCounts, count_message
from raycons.machines.contract import Machine, State
from raycons.machines.kv.commands import Range
from raycons.machines.kv.machine import KeyValueMachine
from raycons.machines.sessions import SessionTable
from raycons.member.monitoring.trace_recorder import member_label
from raycons.member.opening import bootstrap, key_value_limits, open_engine
from raycons.trace.pairing import merge_histories
from raycons.transport.contract import Greeting

LAN = NetworkConditions(delay_s=0.0001, jitter_s=0.0001)
SYNC_S = 0.0005
THINK_S = 0.00002  # the mean time between two operations of a client
WAIT_S = 0.001  # between two tries of a client that waits for the start
SLICE_S = 0.01  # the world's limit on events applies to each slice
TRACED_MESSAGES = 2000  # of each member, from the start of each `run`


class SimulatedBackend:
    """Implements `contract.Backend`. The same arguments and steps give the same results."""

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
        self.spec = spec
        self.world = World(seed)
        self.network = _WideAreaNetwork(self.world, self.world.random("network"), network)
        self.scenario = _scenario(spec.settings, network, think_s)
        self.monitor = SafetyMonitor(self.world)
        self.violations = self.monitor.violations
        self.sent: MessageCounts = Counter()
        self.members = {id: _Member(id, duty, self) for id, duty in spec.duties.items()}
        self._clients = [_Client(number, workload, self) for number in range(workload.clients)]
        self._links = Links({})
        self._traced_messages = traced_messages
        self._is_running = False  # stays set if an exception interrupts an event

        founders: Any = list(self.members.values())  # with the fields of `MemberInfo` that it reads
        for member in founders:
            member.bootstrap(initial_configuration(founders, spec.settings))
            self.network.add(member)
        self._tracer = GroupTracer(self.world, self.network, founders)
        self.set_links(Links(spec.delays_s))
        for process in (*founders, *self._clients):
            process.start()

    @property
    def now(self) -> float:
        """See Backend."""
        return self.world.now

    @property
    def down(self) -> set[ReplicaId]:
        """See Backend."""
        return {id for id, member in self.members.items() if not member.running}

    @property
    def paused(self) -> set[ReplicaId]:
        """See Backend."""
        return {id for id, member in self.members.items() if member.paused}

    def run(self, seconds: float, until: Callable[[], bool] | None = None) -> bool:
        """See Backend. Raises the exception of a changed rule."""
        if self._is_running:
            raise Closed("the simulation was interrupted and cannot continue; start a new one")
        self._is_running = True
        self._tracer.limit_messages(self._traced_messages)
        end_s = self.now + seconds
        try:
            while not (is_met := bool(until and until())) and self.now < end_s:
                next_s = self.world.next_event_s + (0.0 if until else SLICE_S)
                self.world.run(min(end_s, math.nextafter(next_s, math.inf)))
        except Violation as violation:
            raise violation.__cause__ or ClusterError(str(violation)) from None
        self._is_running = False
        return is_met

    def kill(self, id: ReplicaId) -> float:
        """See Backend. The disk loses what it had not synced."""
        self.members[id].crash()
        return self.now

    def restart(self, id: ReplicaId) -> float:
        """See Backend."""
        self.members[id].start()
        return self.now

    def pause(self, id: ReplicaId) -> float:
        """See Backend."""
        self.members[id].pause()
        return self.now

    def resume(self, id: ReplicaId) -> float:
        """See Backend."""
        self.members[id].resume()
        return self.now

    def time_out(self, ids: Collection[ReplicaId]) -> float:
        """See Backend."""
        members = [self.members[id] for id in ids]
        for member in members:
            if member.replica.role == "leader":
                name = member_label(member.id)
                raise ImpossibleStep(f"cannot time out {name}: a leader has no election timer")
        for member in members:
            member.replica.leader_heard_at = -math.inf
            member.replica.election_timer_due(member.now)
            member.end_turn()
        return self.now

    def set_links(self, links: Links) -> float:
        """See Backend."""
        self.network.add_delay(self._links.delays_s, 0.0)
        for link, delay_s in links.delays_s.items():
            self.network.add_delay([link], delay_s)
        self.network.block(sorted(links.cut), BlockMode.CUT)
        self.network.unblock(sorted(self._links.cut - links.cut))
        self._links = links
        return self.now

    def request_transfer(self, leader: ReplicaId, successor: ReplicaId) -> bool:
        """See Backend."""
        member = self.members[leader]
        refusal = member.replica.transfer(successor, member.now)
        member.end_turn()
        return refusal is None

    def leadership(self) -> Leadership:
        """See Backend."""
        if not self.spec.has_leader:
            return Leadership(0, self._clients[0].core.routing.leader if self._clients else 0)
        leaders = (
            Leadership(member.replica.term, id)
            for id, member in self.members.items()
            if member.engine is not None and member.engine.is_leader and not member.paused
        )
        return max(leaders, default=Leadership())

    def commit_index(self) -> Index:
        """See Backend."""
        return len(self.monitor.committed)

    def events(self, *, messages: bool) -> list[Event]:
        """See Backend. A message in flight is received at time infinity."""
        histories = self._tracer.histories()
        if not messages:
            histories = without_messages(histories)
        return merge_histories(histories, complete=self._tracer.is_complete)

    def messages(self) -> MessageCounts:
        """See Backend."""
        return self.sent.copy()

    def logs(self) -> dict[ReplicaId, MemberLog]:
        """See Backend."""
        return {id: log for id, member in self.members.items() if (log := member.read_log())}

    def close(self) -> None:
        """See Backend: there is nothing to release."""


class _WideAreaNetwork(Network):
    """A link's delay also applies to the end of a connection, and a cut to messages in flight."""

    def _on_peer_crash(self, argument: tuple[Link, int]) -> None:
        self._world.after(self._clogs.get(argument[0], 0.0), super()._on_peer_crash, argument)

    def _deliver(self, delivery: tuple[Link, int, Any]) -> None:
        if self._blocked.get(delivery[0]) is not BlockMode.CUT:
            super()._deliver(delivery)


class _Member(MemberProcess):
    """A member with any protocol and duty, opened as in production."""

    def __init__(self, id: ReplicaId, duty: Duty, backend: SimulatedBackend) -> None:
        world, network, scenario = backend.world, backend.network, backend.scenario
        super().__init__(id, world, network, scenario, self._machine, lambda *_: None, duty=duty)
        self.host = f"host-{id}"
        self._backend = backend
        self._last_log: MemberLog | None = None
        for name in ("_handle_or_defer", "_run_turn", "_timer_fired"):
            setattr(self, name, partial(self._crash_on_error, getattr(self, name)))

    @property
    def replica(self) -> Any:
        """None while the process is down, and in a proxy leader or a member of CASPaxos."""
        return getattr(self.engine, "replica", None)

    def bootstrap(self, configuration: Configuration) -> None:
        protocol = self._scenario.protocol
        bootstrap(self.disk, GROUP, self.id, self.nonce, configuration, protocol, self.duty)
        self.disk.sync()

    def _machine(self, state: State) -> Machine:
        return SessionTable(KeyValueMachine(state, key_value_limits(self._scenario.member)), state)

    def _open_engine(self, random: Random) -> Any:
        engine: Any = open_engine(
            group=GROUP,
            store=self.disk,
            make_machine=self._machine,
            ports=self,
            raft=self._scenario.raft,
            member=self._scenario.member,
            random=random,
            now=self.now,
            make_replica=self._backend.spec.make_replica,
        )
        if self._backend.spec.has_leader and self.duty.applies:
            engine.replica.drain = partial(self._drain, engine.replica.drain)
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

    def read_log(self) -> MemberLog | None:
        return self._last_log if self.replica is None else log_of(self.replica)

    def crash(self) -> None:
        self._last_log = self.read_log()
        super().crash()


class _Client(ClientProcess):
    """One of the workload's clients."""

    def __init__(self, number: int, workload: Workload, backend: SimulatedBackend) -> None:
        address = -1 - number
        super().__init__(address, backend.world, backend.network, backend.scenario, backend.members)
        self._number = number
        self._workload = workload

    def start(self) -> None:
        super().start()
        self._begin_after(0.0)

    def admits(self, peer: ReplicaId, greeting: Greeting | None) -> bool:
        """Even before discovery: after a refusal, the connection would be missing in a failover."""
        return self._listed[peer].duty.applies

    def _begin_after(self, pause_s: float) -> None:
        think_s = self.random.expovariate(1.0) * self.scenario.think_s
        self.world.after(pause_s + think_s, self._begin)

    def _begin(self, _: None) -> None:
        if self._workload.must_wait(self._number):
            self._begin_after(WAIT_S)
            return
        call = self._workload.begin(self._number, self.world.now)
        deadline, done = self.now + self._workload.timeout_s, partial(self._end, call)
        if isinstance(call.request, Range):
            self.core.read(call.request, call.level, deadline, done)
        else:
            self.core.submit(call.request, deadline, done)
        self.end_turn()

    def _end(self, call: Call, result: object) -> None:
        self._workload.end(call, result, self.world.now)
        self._begin_after(0.0 if call.ok else RETRY_PAUSE_S)


def _scenario(settings: ClusterSettings, network: NetworkConditions, think_s: float) -> Scenario:
    """A scenario without the faults and the clients of a campaign."""
    return Scenario(
        voters=settings.replicas,
        learners=0,
        clients=0,
        work={},
        stale_share=0.0,
        concurrency=0,
        keys=0,
        think_s=think_s,
        value_bytes=0,
        timeout_s=0.0,
        lease_s=0.0,
        drift=0.0,
        jumps=False,
        turn_s=0.0,
        sync_s=SYNC_S,
        weather=network,
        raft=settings.raft,
        member=settings.member,
        client=ClientSettings(),
        keep_revisions=0,
        rates={},
        bends={},
        protocol=settings.protocol,
    )
