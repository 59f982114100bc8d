"""A node as a Ray actor, with its journal in a file, and with the sockets of a usual member."""

import asyncio
import os
import pickle
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from raycons.consensus.quorum import ReplicaId
from raycons.lab.experiments.actor import Observation
from raycons.lab.experiments.explanations.recorder import CauseLog
from raycons.lab.experiments.node_backends.messages import NodeCodec, PeerMessage, identify
from raycons.lab.experiments.node_backends.runner import NodeRunner, node_recorder
from raycons.lab.nodes.codec import ValueCodec, intact_size
from raycons.lab.nodes.host import Host
from raycons.lab.nodes.journal import Change
from raycons.lab.nodes.mistakes import NodeError
from raycons.lab.variants.emulator import LinkEmulator
from raycons.lab.variants.links import Links
from raycons.lab.variants.runner import MessageCounts, apply_cuts
from raycons.runtime.cluster.connection import local_host
from raycons.runtime.member.clock import boottime, time_of_day
from raycons.runtime.member.monitoring.trace_recorder import MAX_MESSAGES_PER_POLL, member_label
from raycons.runtime.member.ray_support.death_notices import claim_worker
from raycons.runtime.member.storage.syncer import ThreadSyncer
from raycons.runtime.system import disks
from raycons.runtime.transport.contract import Address, ClientId, Greeting
from raycons.runtime.transport.network_filter import NetworkFilter
from raycons.runtime.transport.tcp import TcpMemberTransport
from raycons.runtime.transport.tls import ray_tls_contexts
from raycons.util import thread_locks


class NodeSpec(NamedTuple):
    """What one process of a node needs."""

    name: str  # of the protocol
    protocol: bytes  # the pickled class
    greeting: Greeting
    secret: bytes
    members: list[str]
    connections: int
    folder: str
    links: Links
    is_explained: bool


class NodeInfo(NamedTuple):
    """A process that listens."""

    pid: int
    address: Address


class MemberNode:
    """The actor for `RayMember`. An agent only signals actors whose name starts with "Member"."""

    _description = "node"

    def __init__(self, spec: NodeSpec) -> None:
        self._description = f"{spec.name} node {member_label(spec.greeting.id)}"
        claim_worker()
        self._never = asyncio.Event()
        self._spec = spec

    def __repr__(self) -> str:
        return self._description

    async def introduce(self) -> NodeInfo:
        """Recover the journal, and listen."""
        self._process = _Process(self._spec)
        return NodeInfo(os.getpid(), await self._process.listen())

    async def locate(self, addresses: Mapping[ReplicaId, Address]) -> None:
        """Learn the addresses of the peers. The first call starts the node."""
        self._process.start()
        own = self._spec.greeting.id
        self._process.transport.update_addresses(
            {id: at for id, at in addresses.items() if id != own}
        )

    async def observe(self, with_log: bool) -> Observation:
        """Report the news. The driver asks for the log before a kill or a pause, and at the end."""
        return self._process.observe(audit=with_log)

    async def wait_forever(self) -> None:
        """Never return, so that the caller notices when this actor dies."""
        await self._never.wait()

    async def set_links(self, links: Links) -> None:
        """Replace all delays, losses and cuts."""
        self._process.set_links(links)

    async def slow_disk(self, delay_s: float) -> None:
        self._process.journal.slow_down(delay_s)


class JournalFile:
    """The journal on a disk. `recovered` is its content without a torn last record."""

    def __init__(self, path: Path) -> None:
        content = path.read_bytes() if path.exists() else b""
        self.recovered = content[: intact_size(content)]
        self._file = path.open("ab")
        self._file.truncate(len(self.recovered))
        self._slow = 0.0, thread_locks.Event()
        self._is_dirty = True
        self.sync()

    def append(self, record: bytes) -> None:
        """Write a record, which a kill may lose until the next sync."""
        self._file.write(record)
        self._is_dirty = True

    def slow_down(self, delay_s: float) -> None:
        """Delay each later sync, and release the one that is waiting."""
        (_, released), self._slow = self._slow, (delay_s, thread_locks.Event())
        released.set()

    def sync(self) -> None:
        """Make all records durable. The syncer's thread calls this."""
        if self._is_dirty:
            self._is_dirty = False
            delay_s, released = self._slow
            released.wait(delay_s)
            self._file.flush()
            disks.sync(self._file.fileno())

    def sync_deferred(self) -> None:
        """Do nothing, because each record is synced at once."""


class _Process:
    """Implements `NodePorts`, and the transport's `MemberHandler`."""

    transport: TcpMemberTransport

    def __init__(self, spec: NodeSpec) -> None:
        self._spec, self._id = spec, spec.greeting.id
        self._loop = asyncio.get_running_loop()
        self._boot_time = time_of_day() - boottime()
        self.log = CauseLog(boottime, identify) if spec.is_explained else None
        self.recorder = node_recorder(self._id, boottime, self.log)
        self.sent: MessageCounts = Counter()
        self._decisions: list[bytes] = []
        self._failure = ""
        self._has_started = False
        name = member_label(self._id)
        self.journal = JournalFile(Path(spec.folder, name))
        protocol = pickle.loads(spec.protocol)
        self._codec = ValueCodec()
        self._encoded: tuple[object, bytes] = (
            None,
            b"",
        )  # the last fields, which a broadcast repeats
        changes = self._codec.decode_journal(self.journal.recovered)
        host = Host(protocol, name, spec.members, Random(), changes)
        self._runner = NodeRunner(host, self, spec.connections)
        self._syncer = ThreadSyncer(self.journal, self._loop, self._runner.durable)
        self._gate, self._emulator = NetworkFilter(), LinkEmulator(spec.links, self.turn_over)
        self.set_links(spec.links)

    async def listen(self) -> Address:
        contexts = ray_tls_contexts()
        self.transport = await TcpMemberTransport.create(
            self._spec.greeting,
            self._spec.secret,
            self,
            NodeCodec(),
            random=Random(),
            advertised_host=local_host(),
            gate=self._gate,
            server_context=contexts.server,
            client_context=contexts.client,
        )
        return self.transport.address

    def start(self) -> None:
        """Not before all nodes listen, or the first would hold elections alone."""
        if not self._has_started:
            self._has_started = True
            self._runner.start()

    def set_links(self, links: Links) -> None:
        apply_cuts(self._gate, self._id, links)
        self._emulator.set_links(links)

    def observe(self, *, audit: bool) -> Observation:
        journal = self._runner.host.journal
        if audit or self._failure:
            journal.audit()
        sent, self.sent = self.sent, Counter()
        decisions, self._decisions = self._decisions, []
        events = self.recorder.take(MAX_MESSAGES_PER_POLL)
        term, remarks = self._runner.led_term, list(journal.remarks.values())
        causes = self.log.take() if self.log else []
        return Observation(
            boottime(),
            term,
            0,
            events,
            sent,
            None,
            self._failure,
            decisions,
            remarks,
            causes=causes,
        )

    @contextmanager
    def _reporting_errors(self) -> Iterator[None]:
        try:
            yield
        except NodeError as error:
            self._runner.fail(error)

    # --- MemberHandler ----------------------------------------------------------------------------

    def admit(self, greeting: Greeting) -> None:
        """Everyone with the secret is admitted."""

    def connected(self, peer: ReplicaId, greeting: Greeting) -> None:
        self.start()
        self._runner.connected(peer)

    def lost(self, peer: ReplicaId) -> None:
        """A node has no handler for this."""

    def received(self, sender: ReplicaId, group: int, message: Any) -> None:
        with self._reporting_errors():
            message = PeerMessage(message.kind, self._codec.decode(message.fields), message.number)
            receive = partial(self._runner.received, sender, message)
            self._emulator.message((sender, self._id), receive)

    def client_received(self, client: ClientId, group: int, message: Any) -> None:
        self.start()
        self._runner.client_received(client, message)

    def client_disconnected(self, client: ClientId, died: bool = False) -> None:
        """The transport drops later replies."""

    def turn_over(self) -> None:
        self._syncer.yield_to_disk(boottime())

    # --- NodePorts --------------------------------------------------------------------------------

    @property
    def now(self) -> float:
        return self._boot_time + boottime()

    def call_later(self, delay_s: float, action: Callable[..., None], *arguments: Any) -> None:
        self._loop.call_later(delay_s, action, *arguments)

    def append(self, changes: Sequence[Change], number: int) -> None:
        with self._reporting_errors():
            self.journal.append(self._codec.encode_record(changes))
            self._syncer.request(number)

    def send(self, to: ReplicaId, message: PeerMessage) -> None:
        with self._reporting_errors():
            if self._encoded[0] is not message.fields:
                self._encoded = message.fields, self._codec.encode(dict(message.fields))
            self.transport.send(to, 0, PeerMessage(message.kind, self._encoded[1], message.number))

    def respond(self, client: ClientId, message: object) -> None:
        self.transport.respond(client, 0, message)

    def decided(self, decision: tuple[Any, Any]) -> None:
        with self._reporting_errors():
            self._decisions.append(self._codec.encode(decision))

    def failed(self, error: NodeError) -> None:
        kind = AssertionError if error.invariant == "assertion" else NodeError
        self._failure = f"{kind.__name__}: {error}"
