"""The back end for a `Node` class on Ray."""

import secrets
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from itertools import count
from random import Random

from raycons.charts.events import Kind
from raycons.consensus.quorum import ReplicaId
from raycons.errors import ClusterError
from raycons.lab.experiments.actor import Observation
from raycons.lab.experiments.contract import Leadership, SafetyViolation
from raycons.lab.experiments.node_backends.actor import MemberNode, NodeSpec
from raycons.lab.experiments.node_backends.client import NodeClient
from raycons.lab.experiments.node_backends.contract import NodeBackend
from raycons.lab.experiments.node_backends.messages import NodeCodec, identify
from raycons.lab.experiments.ray_base import RayBase
from raycons.lab.experiments.ray_clients import LoopScheduler
from raycons.lab.experiments.ray_member import RayMember
from raycons.lab.experiments.spec import ExperimentSpec
from raycons.lab.experiments.workload import Connection, Scheduler, Workload
from raycons.lab.nodes.agreement import AgreementMonitor
from raycons.lab.nodes.codec import ValueCodec
from raycons.lab.nodes.mistakes import NodeError
from raycons.lab.variants.links import Links
from raycons.lab.variants.located import LocatedTransport
from raycons.lab.variants.runner import pickle_with_class
from raycons.runtime.client.background import background
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.runtime.transport.contract import SUPPORTED_VERSIONS, ClientTransport, Greeting
from raycons.runtime.transport.tcp_client import TcpClientTransport
from raycons.runtime.transport.tls import ray_tls_contexts


class RayNodes(RayBase, NodeBackend):
    """Implements `contract.Backend`."""

    def __init__(self, spec: ExperimentSpec, workload: Workload, hosts: int) -> None:
        assert spec.node is not None
        self._protocol = pickle_with_class(spec.node, spec.node)
        self._name, self._secret = f"{spec.name}-{secrets.token_hex(4)}", secrets.token_bytes(32)
        self._incarnations = count(1)
        self._agreement, self._codec = AgreementMonitor(), ValueCodec()
        self.clients = []
        self._transports: list[ClientTransport] = []  # theirs
        self._remarks: set[str] = set()
        super().__init__(spec, workload, hosts)

    def leadership(self) -> Leadership:
        if not self.spec.has_leader:
            self._refresh(self._poll)
        return super().leadership()

    def remarks(self) -> list[str]:
        self._refresh(lambda: self._observe(with_logs=True))
        return sorted(self._remarks)

    def with_clients(self, action: Callable[[Scheduler], None]) -> None:

        async def call() -> None:
            action(LoopScheduler())

        background().run(call())

    def move_clients(self, homes: Sequence[ReplicaId]) -> None:
        for client, transport, home in zip(self.clients, self._transports, homes, strict=True):
            if isinstance(transport, LocatedTransport):
                client.home = transport.home = home

    def set_links(self, links: Links) -> float:
        for client in self.clients:
            client.delays_s = links.delays_s
        return super().set_links(links)

    def _greeting(self, id: ReplicaId) -> Greeting:
        incarnation = next(self._incarnations) if id else 0  # a client has none
        return Greeting(SUPPORTED_VERSIONS, self._name, id, id, incarnation, incarnation, None)

    async def _spawn(self, member: RayMember, folder: str) -> None:
        spec = NodeSpec(
            self.spec.name,
            self._protocol,
            self._greeting(member.id),
            self._secret,
            [member_label(id) for id in self.spec.duties],
            len(self._workload.locations),
            folder,
            self._links,
            self._workload.is_explained,
        )
        info = await member.spawn(MemberNode, f"{self._name}-{member.name}", spec)
        self._addresses[member.id] = info.address

    async def _bootstrap(self) -> None:
        """Nodes know all members from the start."""

    async def _announce(self, started: Collection[RayMember]) -> None:
        await super()._announce(started)
        for transport in self._transports:
            transport.update_addresses(dict(self._addresses))

    async def _connect(self, homes: Iterable[ReplicaId]) -> list[Connection]:
        make = partial(
            TcpClientTransport,
            self._greeting(0),
            self._secret,
            codec=NodeCodec(),
            random=Random(),
            client_context=ray_tls_contexts().client,
        )
        for number, home in enumerate(homes):
            client = NodeClient(number, self._workload, LoopScheduler(), self._new_log(identify))
            transport = self._locate(home, make, client)
            self._resources.push_async_callback(transport.close)
            self._transports.append(transport)
            client.send, client.delays_s = transport.send, self._links.delays_s
            transport.update_addresses(dict(self._addresses))
            self.clients.append(client)
        return [*self.clients]

    def _observed(self, member: RayMember, seen: Observation) -> None:
        self._remarks.update(seen.remarks)
        if any(event.kind is Kind.ROLE and event.role == "leader" for event in seen.events):
            self.spec = self.spec._replace(has_leader=True)
        for decision in seen.decisions:
            try:
                conflict = self._agreement.observe(member.name, self._codec.decode(decision))
            except NodeError as error:
                self._error = ClusterError(f"a decision of {member.name} cannot be read: {error}")
                return
            if conflict and not self.violations:
                self.violations.append(SafetyViolation(boottime(), "agreement", conflict))
        member.commit = len(self._agreement.decided)
