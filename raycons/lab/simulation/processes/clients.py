"""Clients on virtual time: the shipped client core, and callers that use it.

A client connects only to members whose addresses it knows: from a search, at its start or later
(see `discovery`), or from other members.

Every write carries a value that no other operation writes (its token), so that its effect can be
found and counted. What an append adds stays in the key's value, so every read shows whether an
append was executed twice.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import accumulate
from typing import Any, Protocol

from raycons import errors
from raycons.consensus.quorum import ReplicaId
from raycons.features.kv.pages import LimitedRangePager
from raycons.lab.simulation.environment.clock import Clock
from raycons.lab.simulation.environment.discovery import ListedProcess, discover_members
from raycons.lab.simulation.environment.network import EndpointId, Network
from raycons.lab.simulation.processes.key_expiry import KeyExpiryChecker
from raycons.lab.simulation.processes.read_levels import SessionExpectations, draw_level
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import World
from raycons.runtime.client.requests.calls import PendingOperation
from raycons.runtime.client.requests.core import (
    ClientCore,
    DiscoverMembers,
    KeepConnected,
    StaleResult,
    Transmit,
)
from raycons.runtime.client.requests.follower_reads import StalenessBound
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.state_machines.kv.commands import (
    Append,
    Compare,
    CompareAndSwap,
    Delete,
    DeleteDeferred,
    Failed,
    FailureCode,
    Operation,
    Put,
    PutDone,
    Range,
    RangeDone,
    Relation,
    SwapDone,
    Target,
    Txn,
    TxnDone,
)
from raycons.runtime.state_machines.kv.coordination import (
    DeferredWrite,
    GetDeletedCount,
    PutAttached,
)
from raycons.runtime.transport.contract import Address, Greeting

SCAN_END = b"l"  # after all keys that begin with "k"; the others begin with "m", "r" or "t"
TTL_SHARE = 0.05  # of the operations, the puts with a time to live, if the seed has any
TTL_KEYS = 16  # few enough that some are set again before they expire


class ClientProcess:
    """A client's process: it gives events to the shipped core, and sends the core's messages."""

    def __init__(
        self,
        id: EndpointId,
        world: World,
        network: Network,
        scenario: Scenario,
        members: Mapping[ReplicaId, ListedProcess],
    ) -> None:
        """`members` are all that ever existed, because Ray may list any of them."""
        self.id = self.address = id
        self.incarnation = 0
        self.running = False
        self.world = world
        self.scenario = scenario
        self._network = network
        self._listed = members
        self._known: Mapping[ReplicaId, Address] = {}  # the members to keep connections to
        self.ever_known: set[ReplicaId] = set()
        self._searching = False
        self.random = world.random(f"client {id}")
        self._clock = Clock(self.random.uniform(1.0, 1000.0), 1.0)
        self._timer_at = float("inf")
        self.core = self._new_core()
        network.add(self)

    def _new_core(self) -> ClientCore:
        random = self.world.random(f"client core {self.id} {self.incarnation}")
        return ClientCore(random, self.scenario.client, self.now)

    @property
    def now(self) -> float:
        """The time on this client's clock."""
        return self._clock.read(self.world.now)

    def start(self) -> None:
        """Start or restart the process, which remembers no earlier operation."""
        self.incarnation += 1
        self.running = True
        self._timer_at = float("inf")
        self.core = self._new_core()
        self._known, self._searching, self.ever_known = {}, False, set()
        self._discover_members()
        self._network.on_started(self.id)

    def crash(self) -> None:
        """Crash the process; its operations never end."""
        self.running = False
        self.world.log_event("crash", f"client {self.id}")
        self._network.on_died(self.id)

    def on_message(self, source: EndpointId, message: Any) -> None:
        self.world.log_event("deliver", source, "->", self.id, message)
        self.core.received(source, message, self.now)
        self.end_turn()

    greeting = None

    def admits(self, peer: EndpointId, greeting: Greeting | None) -> bool:
        """See Endpoint: a client connects only to members that it knows."""
        return greeting is not None and greeting.id == peer and peer in self._known

    def connected(self, peer: EndpointId, greeting: Greeting | None) -> None:
        self.core.connected(peer, self.now)
        self.end_turn()

    def disconnected(self, peer: EndpointId) -> None:
        self.core.lost(peer, self.now)
        self.end_turn()

    def send(self, member: EndpointId, message: Any) -> None:
        self._network.send(self.id, member, message)

    def end_turn(self) -> None:
        """Carry out the core's outputs, and set the timer for its next deadline."""
        for output in self.core.end_of_turn(self.now):
            if isinstance(output, Transmit):
                self.send(output.member, output.message)
            elif isinstance(output, KeepConnected):
                self._known = output.addresses
                self.ever_known |= output.addresses.keys()
            elif isinstance(output, DiscoverMembers):
                self._discover_members()
        deadline = self.core.next_deadline()
        if deadline == float("inf"):
            return
        at = self._clock.virtual_time_of(deadline)
        if at < self._timer_at:
            self._timer_at = at
            self.world.at(at, self._timer_fired, (self.incarnation, at))

    def _timer_fired(self, timer: tuple[int, float]) -> None:
        incarnation, at = timer
        if incarnation == self.incarnation and at == self._timer_at and self.running:
            self._timer_at = float("inf")
            self.core.tick(self.now)
            self.end_turn()

    def _discover_members(self) -> None:
        """Search for the members, unless a search is in progress."""
        if not self._searching:
            self._searching = True
            found, wait_s = discover_members(self.id, self._listed.values(), self._network)
            self.world.after(wait_s, self._on_members_found, (self.incarnation, found))

    def _on_members_found(self, answer: tuple[int, dict[ReplicaId, Address]]) -> None:
        incarnation, found = answer
        if incarnation == self.incarnation and self.running:
            self._searching = False
            self.world.log_event("found", f"client {self.id}", [*found])
            if found:
                self.core.update_addresses(found, self.now)
                self.end_turn()


class WorkloadClient(ClientProcess):
    """A client that begins one operation after the other, until it is told to stop."""

    busy = 0  # how many operations are in progress
    stopping = False
    idle_until = 0.0  # it begins no reads and writes before this virtual second
    last_write_began = -1.0  # the latest start of a successful write; virtual seconds


class ResultChecker(Protocol):
    """Checks how each operation ended."""

    outcomes: Counter[str]

    def on_failure(self, operation: Operation, error: Exception) -> None:
        """A client was told that `operation` ended with `error`."""

    def on_success(self, operation: Operation, result: object, floor: int) -> None:
        """A client was told `result`; `floor` is the earliest place that the operation may have."""

    def on_erased(self, deletion: int, result: object) -> None:
        """A client was told how many keys a range deletion has deleted."""


@dataclass(eq=False, repr=False)
class RangeScan:
    """Reads a range in parts, as `AsyncKv.range` does, and passes the whole result to `done`."""

    _core: ClientCore
    _first: LimitedRangePager
    _level: ReadLevel | StalenessBound
    _deadline: float
    _done: Callable[[Any], None]

    def begin(self) -> PendingOperation:
        """Ask for the next part."""
        assert self._first.query is not None
        return self._core.read(self._first.query, self._level, self._deadline, self._on_page)

    def _on_page(self, told: Any) -> None:
        part = told.result if isinstance(told, StaleResult) else told
        if isinstance(part, Failed) and part.reason is FailureCode.COMPACTED:
            told = errors.Unavailable("the revision of the first part was compacted")
        if not isinstance(part, RangeDone):
            self._done(told)
            return
        first = self._first
        first.advance(part)
        if first.query is not None:
            try:
                self.begin()
            except errors.Overloaded as error:
                self._done(error)
            return
        whole = RangeDone(first.revision, tuple(first.pairs), len(first.pairs), False)
        self._done(StaleResult(whole, told.lag_s) if isinstance(told, StaleResult) else whole)


class KvClient(WorkloadClient):
    """A client whose callers write and read a few keys, one operation at a time each."""

    def __init__(
        self,
        id: EndpointId,
        world: World,
        network: Network,
        scenario: Scenario,
        members: Mapping[ReplicaId, ListedProcess],
        history: ResultChecker,
        floor: Callable[[Operation], int],
        expectations: Callable[[], SessionExpectations] | None = None,
        key_expiry: KeyExpiryChecker | None = None,
    ) -> None:
        """`floor` returns the earliest place in the order for an operation that begins now.

        `expectations` returns those of a new session; None: session reads are linearizable.
        Without `key_expiry`, it writes no keys with a time to live.
        """
        super().__init__(id, world, network, scenario, members)
        self._history = history
        self._floor = floor
        self._count = 0
        self._kinds = list(scenario.work)
        self._weights = list(accumulate(scenario.work.values()))
        self._seen: dict[bytes, bytes | None] = {}  # the last read values, for swaps
        self._drawn_levels = world.random(f"levels {id}")
        self._drawn_long = world.random(f"long {id}")
        self._drawn_ttl = world.random(f"ttl {id}")
        self._drawn_habits = world.random(f"habits {id}")
        self._key_expiry = key_expiry
        self._new_expectations = expectations
        self._expected: SessionExpectations | None = None

    def start(self) -> None:
        """See ClientProcess; its callers begin, too."""
        super().start()
        self.busy = 0
        if self._new_expectations is not None:
            self._expected = self._new_expectations()
        for _ in range(self.scenario.concurrency):
            self._schedule_next(self.incarnation)

    def _schedule_next(self, incarnation: int) -> None:
        pause_s = self.random.expovariate(1.0) * self.scenario.think_s
        self.world.after(pause_s, self._begin, incarnation)

    def _begin(self, incarnation: int) -> None:
        if incarnation != self.incarnation or not self.running or self.stopping:
            return
        if self.world.now < self.idle_until:
            self._schedule_next(incarnation)
            return
        is_long = self._drawn_long.random() < self.scenario.long_share
        operation = self._draw_large_transaction() if is_long else self.draw()
        level = self._draw_level() if isinstance(operation, Range) else ReadLevel.LINEARIZABLE
        least = 0 if self._expected is None else self._expected.min_revision(level, self.world.now)
        floor = self._floor(operation)
        done = partial(self._on_done, operation, floor, least, self.world.now, incarnation)
        deadline = self.now + self.scenario.timeout_s
        try:
            if isinstance(operation, Range) and operation.end is not None:
                scan = RangeScan(self.core, LimitedRangePager(operation), level, deadline, done)
                pending = scan.begin()
            elif isinstance(operation, Range):
                pending = self.core.read(operation, level, deadline, done)
            elif is_long and isinstance(operation, Txn):
                pending = self.core.submit(DeferredWrite(operation), deadline, done)
            elif isinstance(operation, Put) and operation.key.startswith(b"t"):
                pending = self.core.submit(self._with_ttl(operation), deadline, done)
            else:
                pending = self.core.submit(operation, deadline, done)
        except errors.Overloaded as error:
            self._history.on_failure(operation, error)
            self._schedule_next(incarnation)
            return
        self.busy += 1
        self.world.log_event("begin", f"client {self.id}", operation)
        if self.random.random() < 0.03:
            patience_s = self.random.uniform(0.0, self.scenario.timeout_s)
            self.world.after(patience_s, self._cancel, (incarnation, pending))
        elif self._drawn_habits.random() < self.scenario.cancel_share:
            # Most answers arrive long before the timeout, so draw the order of magnitude.
            patience_s = self.scenario.timeout_s * 10 ** self._drawn_habits.uniform(-4.0, 0.0)
            self.world.after(patience_s, self._cancel, (incarnation, pending))
        if self.scenario.gather_s:
            self.world.after(self.scenario.gather_s, self._send_gathered)
        else:
            self.end_turn()

    def _send_gathered(self, _: Any) -> None:
        if self.running:
            self.end_turn()

    def _draw_level(self) -> ReadLevel | StalenessBound:
        stale = self.random.random() < self.scenario.stale_share
        levels = self.scenario.levels
        own = None if levels is None else draw_level(levels, self._drawn_levels)
        return own or (ReadLevel.STALE if stale else ReadLevel.LINEARIZABLE)

    def _cancel(self, argument: tuple[int, PendingOperation]) -> None:
        incarnation, pending = argument
        if incarnation == self.incarnation and self.running and pending.done is not None:
            self.core.cancel(pending)
            self.busy -= 1
            self._history.outcomes["cancelled"] += 1
            self.end_turn()
            self._schedule_next(incarnation)

    def _on_done(
        self,
        operation: Operation,
        floor: int,
        least: int,
        began: float,
        incarnation: int,
        result: Any,
    ) -> None:
        if incarnation != self.incarnation or not self.running:
            return
        self.busy -= 1
        self.world.log_event("end", f"client {self.id}", operation, "->", result)
        if self._expected is not None:
            self._expected.on_done(result, least, self.world.now)
        if isinstance(result, Exception):
            self._history.on_failure(operation, result)
        else:
            self._history.on_success(operation, result, floor)
            self._record_result(operation, result)
            if isinstance(result, TxnDone):
                self._read_counts(result)
            if not isinstance(operation, Range):
                self.last_write_began = max(self.last_write_began, began)
        self._schedule_next(incarnation)

    def _read_counts(self, result: TxnDone) -> None:
        for step in result.results:
            if isinstance(step, DeleteDeferred):
                told = partial(self._history.on_erased, step.deletion)
                self.core.ask(
                    GetDeletedCount(step.deletion), self.now + self.scenario.timeout_s, told
                )

    def _record_result(self, operation: Operation, result: Any) -> None:
        match operation, result:
            case Put(key, value), _:
                self._seen[key] = value
            case Append(key, value), PutDone():
                self._seen[key] = (self._seen.get(key) or b"") + value
            case CompareAndSwap(key, _, value), SwapDone():
                self._seen[key] = value if result.succeeded else None
            case Delete(key, None), _:
                self._seen[key] = None
            case Range(key, None), RangeDone():
                self._seen[key] = result.pairs[0].value if result.pairs else None

    # --- what they do -----------------------------------------------------------------------------

    def _next_token(self) -> bytes:
        self._count += 1
        return b"%d.%d" % (-self.id, self._count)

    def _draw_large_transaction(self) -> Txn:
        """A transaction that changes all keys of the callers, and leaves most of it for later."""
        value = self._next_token()
        if self._drawn_long.random() < 0.5:
            return Txn((), (Put(b"m%d" % self.id, value), Delete(b"k", SCAN_END)), ())
        puts = (Put(b"k%d" % key, b"%b.%d" % (value, key)) for key in range(self.scenario.keys))
        return Txn((), tuple(puts), ())

    def _with_ttl(self, put: Put) -> PutAttached:
        """Draw a time to live for a put that begins now."""
        assert self._key_expiry is not None
        ttl_s = self.scenario.key_ttl_s * self._drawn_ttl.uniform(0.1, 1.0)
        write = PutAttached(put, ttl_us=round(ttl_s * 1e6))
        self._key_expiry.on_sent(write)
        return write

    def draw(self) -> Operation:
        if self._key_expiry is not None and self._drawn_ttl.random() < TTL_SHARE:
            return Put(b"t%d" % self._drawn_ttl.randrange(TTL_KEYS), self._next_token())
        if self._drawn_habits.random() < self.scenario.rising_share:
            return Put(b"r%012d" % round(self.world.now * 1e6), self._next_token())
        random = self.random
        key = b"k%d" % random.randrange(self.scenario.keys)
        [kind] = random.choices(self._kinds, cum_weights=self._weights)
        if kind == "get":
            return Range(key)
        if kind == "scan":
            return Range(b"k", SCAN_END)
        if kind == "delete":
            return Delete(key)
        value = self._next_token()
        if random.random() < 0.3:
            value += b"." * self.scenario.value_bytes
        if kind == "put":
            return Put(key, value)
        if kind == "swap":
            return CompareAndSwap(key, self._seen.get(key), value)
        if kind == "append":
            return Append(key, value)
        if kind == "move":
            own = b"m%d" % self.id
            write = Put(own, value) if random.random() < 0.5 else Append(own, value)
            return Txn((), (write, Delete(key)), ())
        seen = self._seen.get(key)
        relation = random.choice([Relation.EQUAL, Relation.NOT_EQUAL])
        compare = Compare(key, Target.VALUE, relation, seen)
        other = b"k%d" % random.randrange(self.scenario.keys)
        return Txn(
            (compare,), (Put(b"m%d" % self.id, value), Delete(other), Range(key)), (Range(other),)
        )
