"""A simulated member's process: the shipped engine, with a virtual disk, clock and network.

It does exactly what the member's shell does in production: it passes events to the engine, ends
turns, keeps the timer, exchanges greetings with peers, closes the links to removed ones, and tells
clients the members' addresses.
"""

from collections import Counter
from collections.abc import Callable
from functools import cached_property, partial
from random import Random
from typing import Any

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.quorum import ReplicaId
from raycons.errors import StoreCorrupt, StoreError
from raycons.lab.simulation.environment.clock import Clock
from raycons.lab.simulation.environment.disk import Disk
from raycons.lab.simulation.environment.network import EndpointId, Network, replica_at
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import World
from raycons.runtime.member.admission import member_greeting, rejection_reason
from raycons.runtime.member.engine import Engine
from raycons.runtime.member.links import PeerLinks
from raycons.runtime.member.opening import bootstrap, open_engine
from raycons.runtime.member.protocols import MakeReplica
from raycons.runtime.member.serving.pacing import CLIENT_BYTES
from raycons.runtime.member.storage.peers import PeerTable
from raycons.runtime.stamps import SEED_BYTES, make_stamp
from raycons.runtime.state_machines.contract import Machine, State
from raycons.runtime.store.incarnations import record_opening
from raycons.runtime.transport.contract import Address, ClientId, Greeting

GROUP = 1
CLUSTER = "simulated"

Event = Callable[[float], None]  # takes the process's time
MakeMachine = Callable[[State], Machine]
EventCounter = Callable[[str, dict[str, Any]], None]

FIRST_DATE_S = 1_800_000_000


class MemberProcess:
    """A replica's process, which may be down, and its disk, which stays. Implements `EnginePorts`.

    `id` is the replica's id, `address` the process's place in the network. Only impostors have an
    address that differs from the id.
    """

    # As in `ReplicaState`, a small `__dict__` makes calls faster. A tracer needs the `__dict__`.
    __slots__ = (
        "__dict__", "_asked_sync", "_book", "_clients", "_closed", "_counted", "_due_at",
        "_endpoints", "_inbox", "_links", "_make_machine", "_met", "_network",
        "_next_client", "_peers", "_random", "_scenario", "_timer_at", "_timer_for", "_turn_owed",
        "_turn_scheduled", "_world", "address", "clock", "destroyed", "disk", "duty", "engine",
        "greeting", "id", "incarnation", "nonce", "paused", "running", "sent", "stays_down",
    )  # fmt: skip

    _make_replica: MakeReplica | None = None  # for a variant of the protocol

    def __init__(
        self,
        id: ReplicaId,
        world: World,
        network: Network,
        scenario: Scenario,
        make_machine: MakeMachine,
        counted: EventCounter,
        address: EndpointId | None = None,
        duty: Duty = Duty.ALL,
    ) -> None:
        self.id = id
        self.duty = duty
        self.address = id if address is None else address
        self.incarnation = 0
        self.running = False
        self.paused = False
        self.destroyed = False
        self.stays_down = False  # no restart before the faults have ended
        self.engine: Engine | None = None
        self._world = world
        self._network = network
        self._scenario = scenario
        self._make_machine = make_machine
        self._counted = counted
        self._random = world.random(f"member {self.address}")
        self.disk = Disk(world, world.random(f"disk {self.address}"), scenario.sync_s)
        self.disk.failed = self._disk_failed
        self.clock = Clock(self._random.uniform(1.0, 1000.0), self.draw_rate())
        self.sent: Counter[type] = Counter()
        self._inbox: list[Event] = []
        self._turn_owed = False  # whether the engine may have work for the end of the turn
        self._turn_scheduled = False
        self._due_at = float("inf")  # the engine's deadline at the end of the last turn
        self._timer_at = float("inf")  # virtual time
        self._timer_for = float("inf")  # the same on the process's own clock
        self._asked_sync = 0
        self._clients: dict[EndpointId, ClientId] = {}
        self._endpoints: dict[ClientId, EndpointId] = {}
        self._next_client: ClientId = 1
        self._peers: dict[ReplicaId, EndpointId] = {}  # the connected ones
        self._closed: set[EndpointId] = set()  # peers whose connection this process has closed
        # Recorded incarnations of peers, and how many batches must be durable to include each.
        self._met: dict[ReplicaId, tuple[int, int]] = {}
        self.nonce = self._random.getrandbits(48)

    def __repr__(self) -> str:
        return f"member {self.address}"

    # --- life -------------------------------------------------------------------------------------

    def bootstrap(self, configuration: Configuration) -> None:
        """Make the store of a fresh replica."""
        protocol = self._scenario.protocol
        bootstrap(self.disk, GROUP, self.id, self.nonce, configuration, protocol, self.duty)
        self.disk.sync()

    def start(self) -> None:
        """Start the process with what its disk holds."""
        assert not self.running
        self.incarnation += 1
        self.running, self.paused = True, False
        self._world.log_event("start", f"{self}", f"incarnation {self.incarnation}")
        self._inbox.clear()
        self._timer_at = self._timer_for = float("inf")
        self._asked_sync = 0
        try:
            self._open()
            self._network.on_started(self.address)
            self._end_turn(self.now)
        except StoreError as error:
            self._disk_failed(error)

    def _open(self) -> None:
        opening = record_opening(self.disk, partial(self._random.getrandbits, 63))
        self.greeting = member_greeting(CLUSTER, self.id, self.nonce, opening, ("", self.address))
        self._book = PeerTable(self.disk)
        self._links = PeerLinks(self.id)
        self.engine = self._open_engine(
            self._world.random(f"engine {self.address} {self.incarnation}")
        )
        self._refresh_addresses()

    def _open_engine(self, random: Random) -> Any:
        return open_engine(
            group=GROUP,
            store=self.disk,
            make_machine=self._make_machine,
            ports=self,
            raft=self._scenario.raft,
            member=self._scenario.member,
            random=random,
            now=self.now,
            make_replica=self._make_replica,
            version=self._scenario.version,
            stamp=self.stamp,
        )

    def stamp(self) -> bytes:
        """That of an entry. The members' dates differ by minutes, as their clocks do.

        Other groups have no dates, so their stops don't count, as the models of expiry assume.
        """
        if not self._scenario.has_object:
            return b""
        return make_stamp(round((FIRST_DATE_S + self.now) * 1e6), self._seeds.randbytes(SEED_BYTES))

    @cached_property
    def _seeds(self) -> Random:
        return self._world.random(f"seeds {self.address}")

    def crash(self) -> None:
        """Crash the process; its disk loses what it had not synced."""
        if not self.running:
            return
        self.running, self.paused = False, False
        self.engine = None
        self._inbox.clear()
        self._clients.clear()
        self._endpoints.clear()
        self._peers.clear()
        lost = self.disk.crash()
        durable = self.disk.batches_durable
        self._met = {id: met for id, met in self._met.items() if met[1] <= durable}
        self._world.log_event("crash", f"{self}", f"{lost} batches lost")
        self._network.on_died(self.address)

    def _disk_failed(self, error: StoreError) -> None:
        """End the process, as in production: it recovers in a restart, and never repeats a write.

        A replica that finds a damaged record never serves again.
        """
        self._counted(type(error).__name__, {})
        self._world.log_event("disk-failed", f"{self}", error)
        self.crash()
        if isinstance(error, StoreCorrupt):
            self.destroyed = True
        else:
            self._world.after(self._random.uniform(0.02, 1.0), self.restart)

    def restart(self, _: Any = None) -> None:
        """Start the process, unless it is running or must stay down."""
        if not (self.running or self.destroyed or self.stays_down):
            self.start()

    def pause(self) -> None:
        """Pause the process; its connections stay open and its clock runs on."""
        if self.running and not self.paused:
            self.paused = True
            self._world.log_event("pause", f"{self}")

    def resume(self) -> None:
        """Resume the process: it handles what has arrived before it looks at its clock."""
        if self.running and self.paused:
            self.paused = False
            self._world.log_event("resume", f"{self}")
            self._run_turn(None)

    # --- time -------------------------------------------------------------------------------------

    @property
    def now(self) -> float:
        """The time on this member's own clock."""
        return self.clock.read(self._world.now)

    def change_clock(self, rate: float, forward_s: float) -> None:
        """Let the clock jump ahead, and run at another rate from then on."""
        self.clock.jump(forward_s)
        self.clock.set_rate(rate, self._world.now)
        self._timer_for = float("inf")
        self._world.log_event("clock", f"{self}", f"+{forward_s:.3f} s, rate {rate:.3f}")
        if self.running and not self.paused:
            self._timer_at = float("inf")
            assert self.engine is not None
            self._set_timer(self.engine.next_deadline())

    def draw_rate(self) -> float:
        """Draw a rate for the clock, within the scenario's drift."""
        drift = self._scenario.drift
        return self._random.uniform(1 - drift, 1 + drift)

    def _set_timer(self, deadline: float) -> None:
        # As in the shell, an earlier timer stays, and sets the next one when it fires.
        if deadline >= self._timer_for:
            return
        at = self.clock.virtual_time_of(deadline)
        if at < self._timer_at:
            self._timer_at, self._timer_for = at, deadline
            self._world.at(at, self._timer_fired, (self.incarnation, at))

    def _timer_fired(self, timer: tuple[int, float]) -> None:
        incarnation, at = timer
        if incarnation != self.incarnation or at != self._timer_at or not self.running:
            return
        self._timer_at = self._timer_for = float("inf")
        if not self.paused:
            try:
                self._tick_if_due(self.now)
            except StoreError as error:
                self._disk_failed(error)

    def _tick_if_due(self, now: float) -> None:
        engine = self.engine
        assert engine is not None
        deadline = engine.next_deadline()
        if now >= deadline:
            engine.tick(now)
            self._end_turn(now)
        else:
            self._set_timer(deadline)

    # --- connections ------------------------------------------------------------------------------

    def admits(self, peer: EndpointId, greeting: Greeting | None) -> bool:
        """See Endpoint. As in production, a second process with a connected id is refused."""
        if greeting is None:
            return self.duty.applies  # clients connect only to members that apply commands
        assert self.engine is not None
        if self._peers.get(greeting.id, peer) != peer:
            return False
        reason = rejection_reason(self.greeting, self.engine.configuration, self._book, greeting)
        if reason is not None:
            self._world.log_event("refused", peer, "->", self.address, reason)
            self._counted("peer-refused", {})
        return reason is None

    def connected(self, peer: EndpointId, greeting: Greeting | None) -> None:
        if greeting is None:
            client = self._next_client
            self._next_client += 1
            self._clients[peer], self._endpoints[client] = client, peer
            self._handle_or_defer(self._greet, client)
        else:
            self._peers[greeting.id] = peer
            self._closed.discard(peer)
            self._handle_or_defer(self._record_peer, greeting)

    def disconnected(self, peer: EndpointId) -> None:
        if peer > 0:
            id = replica_at(peer)
            if self._peers.get(id) == peer:
                del self._peers[id]
            self._handle_or_defer(self._on_peer_lost, id)
        else:
            client = self._clients.pop(peer, None)
            if client is not None:
                del self._endpoints[client]
                self._handle_or_defer(self._on_client_gone, client)

    def _greet(self, client: ClientId, now: float) -> None:
        """Tell the client who leads, which needs no end of turn."""
        assert self.engine is not None
        self.engine.client_connected(client)

    def _record_peer(self, greeting: Greeting, now: float) -> None:
        """Record the peer's incarnation; repeating the last sync request makes that durable."""
        before = self._book.addresses.get(greeting.id)
        if self._book.record_peer(greeting):
            self._met[greeting.id] = greeting.incarnation, self.disk.batches_written
            self.disk.request_sync(
                self._asked_sync, partial(self._became_durable, self.incarnation)
            )
        if self._book.addresses.get(greeting.id) != before:
            self._refresh_addresses()

    def _refresh_addresses(self) -> None:
        """Close the links that have ended, and have the engine tell clients the addresses."""
        assert self.engine is not None
        links, known, before = self._links, self._book.addresses, self._links.ids
        links.update(self.engine, known)
        for id in sorted((before - links.ids).intersection(self._peers)):
            peer = self._peers.pop(id)
            self._closed.add(peer)
            self._network.close(self.address, peer)
        self.engine.update_addresses(links.for_clients(known, Address("", self.address)))

    def has_recorded_incarnation(self, peer: ReplicaId, incarnation: int) -> bool:
        """Whether its disk durably records this incarnation of the peer, or a later one."""
        met = self._met.get(peer)
        return met is not None and met[0] >= incarnation and met[1] <= self.disk.batches_durable

    def _on_peer_lost(self, peer: ReplicaId, now: float) -> None:
        assert self.engine is not None
        self._world.log_event("lost", peer, "->", self.address)
        self._turn_owed = True
        self.engine.connection_lost(peer, now)

    def _on_client_gone(self, client: ClientId, now: float) -> None:
        assert self.engine is not None
        self._turn_owed = True
        self.engine.client_disconnected(client)

    # --- events -----------------------------------------------------------------------------------

    def on_message(self, source: EndpointId, message: Any) -> None:
        self._world.log_event("deliver", source, "->", self.address, message)
        if source > 0:
            if source not in self._closed:
                self._handle_or_defer(self._receive, replica_at(source), message)
        else:
            client = self._clients.get(source)
            if client is not None:
                self._handle_or_defer(self._serve, client, message)

    def run(self, event: Callable[[float], None]) -> None:
        """Call a function that uses the engine with the time, as the shell's `run` does."""
        if self.running:
            self._handle_or_defer(self._run_event, event)

    def _run_event(self, event: Callable[[float], None], now: float) -> None:
        event(now)
        self._turn_owed = True

    def _handle_or_defer(self, event: Callable[..., None], *arguments: Any) -> None:
        """Handle the event now, or with others in a later turn."""
        if self.paused or self._scenario.turn_s or self._inbox:
            self._inbox.append(partial(event, *arguments))
            if not self._turn_scheduled and not self.paused:
                self._turn_scheduled = True
                self._world.after(self._scenario.turn_s, self._run_turn)
        else:
            try:
                now = self.clock.read(self._world.now)
                event(*arguments, now)
                if self._turn_owed:
                    self._end_turn(now)
            except StoreError as error:
                self._disk_failed(error)

    def _run_turn(self, _: Any) -> None:
        self._turn_scheduled = False
        if not self.running or self.paused:
            return
        events, self._inbox = self._inbox, []
        now = self.clock.read(self._world.now)
        try:
            for event in events:
                event(now)
            if self._turn_owed:
                self._end_turn(now)
                if now < self._due_at:
                    return
            self._tick_if_due(now)
        except StoreError as error:
            self._disk_failed(error)

    def _receive(self, sender: ReplicaId, message: Any, now: float) -> None:
        assert self.engine is not None
        if self.engine.receive(sender, message, now):
            self._turn_owed = True

    def _serve(self, client: ClientId, message: Any, now: float) -> None:
        assert self.engine is not None
        if self.engine.handle_client(client, message, now):
            self._turn_owed = True

    def _became_durable(self, incarnation: int, number: int) -> None:
        """The disk has finished a sync, without a crash since it began."""
        if incarnation == self.incarnation and self.running:
            self._handle_or_defer(self._report_durable, number)

    def _report_durable(self, number: int, now: float) -> None:
        assert self.engine is not None
        if self.engine.durable(number, now):
            self._turn_owed = True

    def _end_turn(self, now: float) -> None:
        self._turn_owed = False
        engine = self.engine
        assert engine is not None
        engine.end_of_turn(now)
        if self._links.are_outdated(engine):
            self._refresh_addresses()
        self._due_at = engine.next_deadline()
        self._set_timer(self._due_at)

    # --- calls from the engine (EnginePorts) ------------------------------------------------------

    def send(self, to: ReplicaId, message: Any) -> None:
        self.sent[type(message)] += 1
        self._network.send(self.address, self._peers.get(to, to), message)

    def respond(self, client: ClientId, message: Any) -> None:
        endpoint = self._endpoints.get(client)
        if endpoint is not None:
            self._network.send(self.address, endpoint, message)

    def buffered_bytes(self, client: ClientId) -> int:
        """See EnginePorts. The network takes each message at once, but a link may be full."""
        is_full = self._scenario.byte_limits and not self.is_connected(client)
        return CLIENT_BYTES if is_full else 0

    def is_connected(self, client: ClientId) -> bool:
        endpoint = self._endpoints.get(client)
        return endpoint is not None and not self._network.is_blocked(self.address, endpoint)

    def flush(self) -> None:
        pass

    def flush_and_yield(self) -> None:
        pass

    def sync(self, number: int) -> None:
        self._asked_sync = number
        self.disk.request_sync(number, partial(self._became_durable, self.incarnation))

    def event(self, name: str, fields: dict[str, Any]) -> None:
        self._world.log_event(name, f"{self}", fields)
        self._counted(name, fields)
