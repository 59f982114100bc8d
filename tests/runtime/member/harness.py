"""Engines in a manual world: messages, syncs and the clock advance only when a test says so."""

import heapq
import itertools
from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from raycons.config import MemberSettings, RaftSettings
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.runtime.member.engine import Engine
from raycons.runtime.member.protocol import Answer, Submit
from raycons.runtime.member.storage.layout import bootstrap
from raycons.runtime.state_machines.contract import VERSION, Command, Live, Notify, State, Table
from raycons.runtime.store.contract import Batch
from raycons.runtime.store.memory import MemoryStore

GROUP = 1
CLIENT = 7


class RecordingStore(MemoryStore):
    """A store that remembers its batches, so that a test can crash after any of them."""

    def __init__(self) -> None:
        super().__init__()
        self.batches: list[Batch] = []

    def write(self, batch: Batch) -> None:
        self.batches.append(batch)
        super().write(batch)

    def after_crash(self, batches: int) -> RecordingStore:
        """What a crash leaves that only the first `batches` batches survived."""
        survivor = RecordingStore()
        for batch in self.batches[:batches]:
            survivor.write(batch)
        return survivor


class RecordingMachine:
    """A machine that keeps every command under its index, and counts them."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.count = 0
        self.prepared = 0  # how many turns it was asked to
        self.told_early: list[bytes | None] = []  # the count in the state after each early answer

    def load(self) -> None:
        self.count = int(self._state.get(Table.CURRENT, b"count") or b"0")

    def prepare(self, command: Command) -> bool:
        self.prepared += 1
        return self.prepared % 3 != 0

    def apply(self, command: Command, tell: Notify | None = None) -> bytes:
        if command.data == b"poison":
            raise RuntimeError("this command breaks the machine")
        self.count += 1
        if tell is not None:
            tell(b"%d" % self.count)
            self.told_early.append(self._state.get(Table.CURRENT, b"count"))
        self._state.put(Table.CURRENT, b"count", b"%d" % self.count)
        self._state.put(Table.CURRENT, b"entry %08d" % command.index, command.data)
        return b"%d" % self.count

    @property
    def revision(self) -> int:
        return self.count

    def query(self, data: bytes) -> bytes:
        return b"%d" % self.count

    def long_poll(self, ticket: int, data: bytes) -> bytes | None:
        return None

    def delay_poll(self, ticket: int) -> None:
        pass

    def cancel_poll(self, ticket: int) -> None:
        pass

    def poller_disconnected(self, ticket: int) -> tuple[int, bytes] | None:
        return None

    def note_held_leases(self, client: int, data: bytes) -> None:
        pass

    def note_leader(self, term: int) -> None:
        pass

    is_resuming = False

    def leader_changed(self) -> None:
        pass

    def keep_alive_command(self, time_us: int, reaches: Callable[[int], bool]) -> bytes | None:
        return None

    def woken_tickets(self) -> Sequence[int]:
        return ()

    def due_command(self, time_us: int) -> bytes | None:
        return None

    has_urgent_work = False

    def user_code(self) -> None:
        return None

    def readiness(self) -> None:
        return None

    def next_due_us(self, time_us: int) -> int | None:
        return None

    def liveness(self) -> Live:
        return lambda table, key, value: True


class Node:
    """One engine's side of the world: the `EnginePorts`."""

    def __init__(self, world: World, id: int, store: RecordingStore) -> None:
        self.world = world
        self.id = id
        self.alive = True
        self.store = store
        self.batches_synced = 0
        self.aside_before: set[int] = set()  # the batches before which it let others run
        self.disk_stalled = False
        self.stalled: list[tuple[int, int]] = []
        self.events: list[tuple[str, dict[str, Any]]] = []
        self.machine: RecordingMachine | None = None
        self.engine = Engine(
            group=GROUP,
            store=store,
            make_machine=self._make_machine,
            ports=self,
            raft=world.raft,
            member=world.member,
            random=Random(world.random.random()),
            now=world.now,
            version=world.handled.get(id, VERSION),
        )

    def _make_machine(self, state: State) -> RecordingMachine:
        self.machine = RecordingMachine(state)
        return self.machine

    def send(self, to: int, message: Any) -> None:
        self.world.messages += 1
        self.world.after(self.world.delay_s, lambda: self.world.deliver(self.id, to, message))

    def respond(self, client: int, message: Any) -> None:
        self.world.responses.append((self.id, message))

    def buffered_bytes(self, client: int) -> int:
        return 0

    def is_connected(self, client: int) -> bool:
        return True

    def flush(self) -> None:
        self.world.flushed.append(len(self.world.responses))

    def flush_and_yield(self) -> None:
        self.aside_before.add(len(self.store.batches))

    def sync(self, number: int) -> None:
        covered = len(self.store.batches)
        self.world.after(self.world.sync_s, lambda: self._synced(number, covered))

    def event(self, name: str, fields: dict[str, Any]) -> None:
        self.events.append((name, fields))

    def _synced(self, number: int, covered: int) -> None:
        if self.disk_stalled:
            self.stalled.append((number, covered))
        elif self.alive:
            self.batches_synced = max(self.batches_synced, covered)
            self.world.run_event(self.id, "durable", number)

    def disk_answers_again(self) -> None:
        self.disk_stalled = False
        for number, covered in self.stalled:
            self._synced(number, covered)


class World:
    """A few nodes, a clock, and messages that take a millisecond."""

    def __init__(
        self,
        size: int = 3,
        seed: int = 1,
        handled: dict[int, int] | None = None,
        founded: bool = True,
        **member: Any,
    ) -> None:
        """`handled`: the newest format that a member's release knows, where it is not ours.
        `founded`: with an empty store for each node.
        """
        self.handled = handled or {}
        self.random = Random(seed)
        self.raft = RaftSettings()
        self.member = MemberSettings(**member)
        self.now = 0.0
        self.sync_s = 0.002
        self.delay_s = 0.001
        self.loses: Callable[[Any], bool] = lambda message: False
        self.messages = 0
        self.cut: set[tuple[int, int]] = set()
        self.responses: list[tuple[int, Any]] = []
        self.flushed: list[int] = []  # how many responses there were at each flush
        self.nodes: dict[int, Node] = {}
        self._queue: list[tuple[float, int, Any]] = []
        self._order = itertools.count()
        self._requests = itertools.count(1)
        peers = tuple(Peer(id, 100 + id, Role.VOTER) for id in range(1, size + 1))
        self.configuration = Configuration(peers, size + 1, version=VERSION)
        for id in range(1, size + 1) if founded else ():
            store = RecordingStore()
            bootstrap(store, GROUP, id, 100 + id, self.configuration)
            self.open(id, store)

    def open(self, id: int, store: RecordingStore) -> Node:
        node = Node(self, id, store)
        node.batches_synced = len(store.batches)
        self.nodes[id] = node
        return node

    def crash(self, id: int) -> RecordingStore:
        """Kill a node; gives what its disk holds for certain."""
        node = self.nodes.pop(id)
        node.alive = False
        for other in list(self.nodes):
            self.after(0.005, lambda other=other: self.run_event(other, "connection_lost", id))
        return node.store.after_crash(node.batches_synced)

    def after(self, delay_s: float, action: Any) -> None:
        heapq.heappush(self._queue, (self.now + delay_s, next(self._order), action))

    def deliver(self, sender: int, to: int, message: Any) -> None:
        if to in self.nodes and (sender, to) not in self.cut and not self.loses(message):
            self.run_event(to, "receive", sender, message)

    def run_event(self, id: int, name: str, *arguments: Any) -> None:
        node = self.nodes.get(id)
        if node is not None:
            needs_turn = getattr(node.engine, name)(*arguments, self.now)
            if name != "durable" or needs_turn:
                node.engine.end_of_turn(self.now)

    def run(self, seconds: float) -> None:
        end = self.now + seconds
        for _ in range(1_000_000):
            deadline, id = min((n.engine.next_deadline(), n.id) for n in self.nodes.values())
            queued = self._queue[0][0] if self._queue else float("inf")
            if min(deadline, queued) > end:
                self.now = end
                return
            self.now = max(self.now, min(deadline, queued))
            if queued <= deadline:
                heapq.heappop(self._queue)[2]()
            else:
                self.run_event(id, "tick")
        raise AssertionError("the world does not come to rest")

    def leader(self) -> int:
        leaders = [
            (node.engine.replica.term, id)
            for id, node in self.nodes.items()
            if node.engine.replica.role == "leader"
        ]
        return max(leaders)[1]

    def client(self, id: int, message: Any) -> None:
        self.run_event(id, "handle_client", CLIENT, message)

    def submit(self, id: int, data: bytes) -> int:
        request = next(self._requests)
        self.client(id, Submit(request, 0, data))
        return request

    def answers(self) -> dict[int, bytes]:
        return {m.request: m.body for _, m in self.responses if isinstance(m, Answer)}
