"""The back end for a `Node` class in virtual time."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from raycons.charts.events import Event, Kind
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.experiments.contract import (
    Leadership,
    MemberLog,
    SafetyViolation,
    without_messages,
)
from raycons.lab.experiments.node_backends.client import NodeClient
from raycons.lab.experiments.node_backends.contract import NodeBackend
from raycons.lab.experiments.node_backends.messages import identify
from raycons.lab.experiments.node_backends.runner import NodeRunner, node_recorder
from raycons.lab.experiments.simulated_base import (
    SYNC_S,
    TRACED_MESSAGES,
    SimulatedBase,
    client_address,
)
from raycons.lab.experiments.spec import ExperimentSpec
from raycons.lab.experiments.workload import Scheduler, Workload
from raycons.lab.nodes.agreement import AgreementMonitor
from raycons.lab.nodes.host import Host
from raycons.lab.nodes.journal import Change
from raycons.lab.nodes.mistakes import NodeError
from raycons.lab.nodes.sharing import SharedObjects
from raycons.lab.simulation.environment.disk import Disk
from raycons.lab.simulation.environment.network import EndpointId
from raycons.lab.simulation.tracing import PAUSED
from raycons.lab.variants.links import Links
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.runtime.store.contract import Batch, Space
from raycons.trace.pairing import merge_histories

MAX_SCHEDULED = 50_000  # events; more are a storm of messages
EVENTS_PER_OPERATION = 4  # and per member: a backlog of operations is no storm


class SimulatedNodes(SimulatedBase["_Process"], NodeBackend):
    """Implements `contract.Backend`."""

    def __init__(self, spec: ExperimentSpec, workload: Workload, seed: int) -> None:
        super().__init__(spec, workload, seed)
        self.agreement = AgreementMonitor()
        self._remarks: dict[str, str] = {}
        self.members |= {id: _Process(id, self) for id in spec.duties}
        self.clients = [
            NodeClient(n, workload, self, self.new_log(client_address(n), identify))
            for n in range(len(workload.locations))
        ]
        for number, client in enumerate(self.clients):
            client.send = partial(self.network.send, client_address(number))
            self.network.add(_ClientEndpoint(client_address(number), client))
        self.set_links(spec.links)
        with self._running_handlers():
            for member in self.members.values():
                member.start()
        self._start_clients(self.clients)

    def run(self, seconds: float, until: Callable[[], bool] | None = None) -> bool:
        for member in self.members.values():
            member.history()
        with self._running_handlers():
            return super().run(seconds, until)

    def restart(self, id: ReplicaId) -> float:
        self._remarks |= self.members[id].runner.host.remarks()
        with self._running_handlers():
            return super().restart(id)

    def resume(self, id: ReplicaId) -> float:
        with self._running_handlers():
            return super().resume(id)

    @contextmanager
    def _running_handlers(self) -> Iterator[None]:
        """Watch the class body only now: between steps, the user may change a setting there."""
        assert self.spec.node is not None
        shared = SharedObjects(self.spec.node)
        try:
            yield
        finally:
            self._remarks |= shared.remarks()

    def remarks(self) -> list[str]:
        for member in self.members.values():
            self._remarks |= member.runner.host.remarks()
        return sorted(self._remarks.values())

    def with_clients(self, action: Callable[[Scheduler], None]) -> None:
        action(self)

    def move_clients(self, homes: Sequence[ReplicaId]) -> None:
        self.network.locate_clients(homes)
        for client, home in zip(self.clients, homes, strict=True):
            client.home = home

    def set_links(self, links: Links) -> float:
        for client in self.clients:
            client.delays_s = links.delays_s
        return super().set_links(links)

    def leadership(self) -> Leadership:
        if not self.spec.has_leader and any(each.runner.has_led for each in self.members.values()):
            self.spec = self.spec._replace(has_leader=True)
        return super().leadership()

    def nodes(self) -> dict[str, Any]:
        """The instances of the user's class that have not been killed, by name."""
        hosts = [member.runner.host for member in self.members.values() if member.running]
        for host in hosts:
            host.node.now = self.now
        return {host.name: host.node for host in hosts}

    def _leaders(self) -> list[Leadership]:
        running = (each for each in self.members.values() if each.running and not each.paused)
        return [Leadership(it.runner.led_term, it.address) for it in running if it.runner.led_term]

    def commit_index(self) -> Index:
        """See Backend: the number of decided slots."""
        return len(self.agreement.decided)

    def events(self, *, messages: bool) -> list[Event]:
        histories = [member.history() for member in self.members.values()]
        return merge_histories(
            histories if messages else without_messages(histories), complete=False
        )

    def logs(self) -> dict[ReplicaId, MemberLog]:
        """See Backend: only the node knows whether it has a log."""
        return {}


class _Process:
    """A node through all its restarts. Implements `Process`, `Endpoint` and `NodePorts`."""

    greeting = None
    runner: NodeRunner

    def __init__(self, id: ReplicaId, backend: SimulatedNodes) -> None:
        self.address, self._name, self._backend = id, member_label(id), backend
        self._world = world = backend.world
        self.incarnation, self.running, self.paused = 0, False, False
        self.disk = Disk(world, world.random(f"disk {id}"), SYNC_S)
        self.log = backend.new_log(id, identify)
        self.recorder, self.sent = node_recorder(id, lambda: world.now, self.log), backend.sent
        self._events: list[Event] = []
        self._records: list[Sequence[Change]] = []  # the disk holds their indexes
        self._inbox: list[Callable[[], None]] = []  # while it is paused
        backend.configure_disk(id, self.disk)
        backend.network.add(self)

    def history(self) -> list[Event]:
        self._events += self.recorder.take(TRACED_MESSAGES)
        return self._events

    def start(self) -> None:
        backend, spec = self._backend, self._backend.spec
        assert spec.node is not None
        if self.incarnation:
            self.recorder.restarted()
        self.incarnation += 1
        self.running = True
        self.disk.sync()
        kept = (int.from_bytes(index) for _, index in self.disk.scan(Space.LOG, b"", b"\xff"))
        journal = [change for index in kept for change in self._records[index]]
        random = self._world.random(f"node {self.address} {self.incarnation}")
        host = Host(spec.node, self._name, [*map(member_label, spec.duties)], random, journal)
        self.runner = NodeRunner(host, self, len(backend.clients))
        backend.network.on_started(self.address)
        self.runner.start()

    def crash(self) -> None:
        self.running = self.paused = False
        self._inbox.clear()
        self.disk.crash()
        self.recorder.note(Kind.CRASHED)
        self._backend.network.on_died(self.address)

    def pause(self) -> None:
        self.paused = True
        self.recorder.note(Kind.CUT, PAUSED)

    def resume(self) -> None:
        self.paused = False
        self.recorder.note(Kind.HEALED, "is back")
        inbox, self._inbox = self._inbox, []
        for event in inbox:
            self._handle(self.incarnation, event)

    def _handle(self, incarnation: int, event: Callable[..., None], *arguments: Any) -> None:
        if not self.running or incarnation != self.incarnation:
            return
        if self.paused:
            self._inbox.append(partial(event, *arguments))
            return
        before = self._world.scheduled
        event(*arguments)
        backlog = self._backend._workload.in_flight * len(self._backend.members)
        if self._world.scheduled > max(MAX_SCHEDULED + EVENTS_PER_OPERATION * backlog, before + 1):
            self.runner.fail(self.runner.host.storm())

    # --- Endpoint ---------------------------------------------------------------------------------

    def admits(self, peer: EndpointId, greeting: object) -> bool:
        return True

    def connected(self, peer: EndpointId, greeting: object) -> None:
        self._handle(self.incarnation, self.runner.connected, peer)

    def disconnected(self, peer: EndpointId) -> None:
        """A node has no handler for this."""

    def on_message(self, source: EndpointId, message: Any) -> None:
        receive = self.runner.received if source > 0 else self.runner.client_received
        self._handle(self.incarnation, receive, source, message)

    # --- NodePorts --------------------------------------------------------------------------------

    @property
    def now(self) -> float:
        return self._world.now

    def call_later(self, delay_s: float, action: Callable[..., None], *arguments: Any) -> None:
        handle = partial(self._handle, self.incarnation)
        self._world.after(delay_s, handle, partial(action, *arguments))

    def append(self, changes: Sequence[Change], number: int) -> None:
        batch = Batch()
        batch.put(Space.LOG, self.disk.batches_written.to_bytes(8), len(self._records).to_bytes(8))
        self._records.append(changes)
        self.disk.write(batch)
        self.disk.request_sync(number, partial(self._handle, self.incarnation, self.runner.durable))

    def send(self, to: EndpointId, message: object) -> None:
        self._backend.network.send(self.address, to, message)

    def respond(self, client: EndpointId, message: object) -> None:
        self.send(client, message)

    def decided(self, decision: tuple[Any, Any]) -> None:
        conflict = self._backend.agreement.observe(self._name, decision)
        if conflict and not self._backend.violations:
            self._backend.violations.append(SafetyViolation(self.now, "agreement", conflict))

    def failed(self, error: NodeError) -> None:
        """A failed assertion is a violation. Any other error is raised, unless one explains it."""
        self.crash()
        if error.invariant != "assertion" and not self._backend.violations:
            raise error
        self._backend.violations.append(SafetyViolation(self.now, "assertion", str(error)))


class _ClientEndpoint:
    """Implements `Endpoint` for a client."""

    greeting = None
    incarnation, running = 1, True

    def __init__(self, address: EndpointId, client: NodeClient) -> None:
        self.address, self._client = address, client

    def admits(self, peer: EndpointId, greeting: object) -> bool:
        return True

    def connected(self, peer: EndpointId, greeting: object) -> None:
        self._client.connected(peer)

    def disconnected(self, peer: EndpointId) -> None:
        self._client.lost(peer)

    def on_message(self, source: EndpointId, message: Any) -> None:
        self._client.received(source, message)
