"""What the clients of an experiment ask, and when. Each back end provides clock and connections.

A history of plain writes is linearizable whatever the cluster does with them. So by default, each
client writes its own key by compare-and-swap, and expects the value that it wrote last: if the
cluster loses an acknowledged write, the next swap fails. After a swap that did not succeed, the
client reads its key. Other reads are of any client's key.

That needs one write per key at a time. With a rate, shared keys or conflicts, clients put unique
values instead, and only their reads can reveal a lost write.
"""

import math
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import partial
from random import Random
from typing import Any, Protocol

from raycons.consensus.quorum import ReplicaId
from raycons.errors import OutcomeUnknown, RayconsError
from raycons.lab.experiments.calls import Call, MethodCall, Period
from raycons.lab.variants.places import share_connections
from raycons.runtime.client.requests.core import StaleResult
from raycons.runtime.state_machines.kv.commands import (
    CompareAndSwap,
    Put,
    PutDone,
    Range,
    RangeDone,
    SwapDone,
)
from raycons.runtime.state_machines.kv.objects import CallOutcome

RETRY_PAUSE_S = 0.01  # after an error
HOT_KEY = "hot"
MAX_IN_FLIGHT = 10_000  # an open loop drops further operations, and only counts them

Outcome = bool | str | Exception | None  # for a `MethodCall`, also its `CallOutcome`
Done = Callable[[Outcome], None]


class Scheduler(Protocol):
    """The clock of a back end."""

    poll_s: float  # between two tries of a client that may not begin yet

    @property
    def now(self) -> float:
        """The current time."""

    def at(self, time_s: float, action: Callable[[Any], None], argument: Any, /) -> None:
        """Call `action(argument)` at this time, as precisely as possible."""

    def after(self, delay_s: float, action: Callable[[Any], None], argument: Any, /) -> None:
        """Call `action(argument)` after about this delay."""


class Connection(Protocol):
    """Connects one or more clients to the cluster."""

    @property
    def leader(self) -> ReplicaId:
        """The member that gets its writes; 0: none."""

    def think_s(self) -> float:
        """Draw the time to add between two operations of a client."""

    def execute(self, call: Call, timeout_s: float, done: Done) -> None:
        """Begin an operation, and call `done` later. Raises RayconsError if it cannot begin."""


class Workload:
    """Clients in a closed loop, or with a `rate` in an open one.

    `homes` has the home of each client (see `variants.places`), or 0; `locations` has that of each
    connection. Raises BadArgument if there are too few `connections`.
    """

    def __init__(
        self,
        clients: int,
        seed: int,
        timeout_s: float,
        read_share: float = 0.0,
        read_level: str = "linearizable",
        *,
        homes: Sequence[ReplicaId] | None = None,
        connections: int | None = None,
        rate: float | None = None,
        keys: int | None = None,
        conflicts: float | None = None,
        write: str = "cas",
        has_sessions: bool = False,
    ) -> None:
        self.clients = clients
        self.homes = [0] * clients if homes is None else [*homes]
        self.locations = self.homes[:connections]
        self.connection_count = len(self.locations)  # those of the clients; see `add_connection`
        self._shares = share_connections(self.homes, self.connection_count)
        self.served: set[int] = set()  # the clients that have had an answer
        self.is_warming_up = False  # meanwhile, each client stops after its first answer
        self.is_explained = True  # the back end records the causes of all steps
        self.idle_from_s = math.inf  # no operation begins after this time
        self.value_bytes = 0  # shorter values are padded to this size
        self.calls: list[Call] = []
        self.in_flight = self.dropped = 0
        self.failure: Exception | None = None  # of choosing an operation; the back end raises it
        self._is_stopped = False
        self._idle: list[Period] = []  # one that has not ended lasts until infinity
        self._timeout_s = timeout_s
        self.read_share, self._read_level = read_share, read_level
        self._rate, self._write = rate, write
        # A client's first write also opens its session. That takes long from afar, and at a low
        # rate, first writes are a large share of all. So they are the warm-up.
        self._warms_up_writes = any(self.locations) or (has_sessions and rate is not None)
        self._random = Random(f"{seed}/workload")
        self._keys = [f"key{number}" for number in range(keys or clients)]
        self._shares_keys, self._conflicts = keys is not None, conflicts
        # For swaps: the value of each client's key. A client that is not sure of it is missing.
        self._values: dict[int, Any] = dict.fromkeys(range(clients))
        self._connections: list[Connection] = []  # by client
        self._busy = ExitStack()
        self._arrivals = 0  # in the open loop
        self._due_s = math.inf  # the time of its next operation; infinity during a break

    def add_connection(self) -> int:
        """Have the back end open a further connection, without a location; returns its number."""
        self.locations.append(0)
        return len(self.locations) - 1

    def start(
        self,
        scheduler: Scheduler,
        connections: Sequence[Connection],
        while_busy: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        """Let the clients work until `stop`. Unless they rest, they hold a `while_busy` context."""
        self._scheduler, self._while_busy = scheduler, while_busy
        self._connections = [connections[number] for number in self._shares]
        for client in range(self.clients):
            self._continue_after(0.0, client)
        if self._rate:
            self._keep_offering(None)

    def stop(self, now: float) -> None:
        """Begin no operations that are due after `now`."""
        self._begin_due(now)
        self._connections, self._is_stopped = [], True
        self._busy.close()

    def used_members(self) -> set[ReplicaId]:
        """The members that get the clients' writes."""
        return {connection.leader for connection in self._connections}

    def idle(self, now: float) -> list[Period]:
        """The periods until `now` in which no operation was due or in flight."""
        return [(start_s, min(end_s, now)) for start_s, end_s in list(self._idle) if start_s < now]

    def snapshot(self, now: float) -> list[Call]:
        """The operations as they were at `now`, although clients may continue in another thread."""
        return [call.as_of(now) for call in list(self.calls) if call.start_s <= now]

    def _continue_after(self, pause_s: float, client: int) -> None:
        """The closed loop, which also warms up the clients of an open one."""
        if self._connections and not (self._rate and client in self.served):
            pause_s += self._connections[client].think_s()
            self._scheduler.after(pause_s, self._continue, client)

    def _continue(self, client: int) -> None:
        now = self._scheduler.now
        if now > self.idle_from_s or (self.is_warming_up and client in self.served):
            self._note_rest(now)
            self._continue_after(self._scheduler.poll_s, client)
        elif self._connections:
            self._begin(client, now)

    def _keep_offering(self, _: None) -> None:
        """The open loop. After a break, it starts again from the current time."""
        if not self._connections:
            return
        now = self._scheduler.now
        if self.is_warming_up or now > self.idle_from_s:
            self._begin_due(now)
            self._due_s = math.inf
            self._note_rest(now)
            self._scheduler.after(self._scheduler.poll_s, self._keep_offering, None)
        else:
            self._due_s = now if self._due_s == math.inf else self._due_s
            self._begin_due(now)
            self._scheduler.at(self._due_s, self._keep_offering, None)

    def _begin_due(self, now: float) -> None:
        until_s = min(now, self.idle_from_s)
        if not self._rate or self._due_s > until_s:
            return
        due = 1 + int((until_s - self._due_s) * self._rate)
        admitted = min(due, max(0, MAX_IN_FLIGHT - self.in_flight))
        for number in range(admitted):
            self._begin(self._arrivals % self.clients, self._due_s + number / self._rate)
            self._arrivals += 1
        self.dropped += due - admitted
        self._due_s += due / self._rate

    @property
    def _is_idle(self) -> bool:
        return bool(self._idle) and self._idle[-1][1] == math.inf

    def _note_rest(self, now: float) -> None:
        if not (self.is_warming_up or self.in_flight or self._is_idle):
            self._idle.append((now, math.inf))
            self._busy.close()

    def _begin(self, client: int, start_s: float) -> None:
        try:
            call = self._choose(client, start_s)
        except Exception as error:  # noqa: BLE001  a user's function may raise anything
            self.failure = self.failure or error
        else:
            self._launch(call)

    def _launch(self, call: Call) -> None:
        if self._is_idle or not self.calls:
            self._busy.enter_context(self._while_busy())
        if self._is_idle:
            self._idle[-1] = self._idle[-1][0], call.start_s
        self.in_flight += 1
        self.calls.append(call)
        self._send(call)

    def _send(self, call: Call) -> None:
        try:
            self._connections[call.client].execute(call, self._timeout_s, partial(self._end, call))
        except RayconsError as error:
            self._end(call, error)

    def _choose(self, client: int, start_s: float) -> Call:
        keys, random = self._keys, self._random
        if client not in self._values:
            return Call(client, start_s, "get", keys[client])
        must_write = self.is_warming_up and self._warms_up_writes and self.read_share < 1
        if random.random() < self.read_share and not must_write:
            key = self._draw_key(client, is_shared=True)
            return Call(client, start_s, "get", key, read_level=self._read_level)
        key = self._draw_key(client, is_shared=self._shares_keys)
        old = self._values.pop(client) if self._write == "cas" else None
        value = f"{len(self.calls)};" if self._write == "append" else str(len(self.calls))
        return Call(client, start_s, self._write, key, value.rjust(self.value_bytes, "0"), old)

    def _draw_key(self, client: int, *, is_shared: bool) -> str:
        if self._conflicts is not None:
            return HOT_KEY if self._random.random() < self._conflicts else self._keys[client]
        return self._random.choice(self._keys) if is_shared else self._keys[client]

    def _end(self, call: Call, outcome: Outcome) -> None:
        self.in_flight -= 1
        call.finish(outcome, self._scheduler.now)
        if call.error is None:
            self.served.add(call.client)
            if call.op == "get":
                self._values.setdefault(call.client, outcome)
            elif outcome:
                self._values[call.client] = call.value
        self._follow(call)

    def _follow(self, call: Call) -> None:
        """Let its client continue."""
        self._continue_after(0.0 if call.error is None else RETRY_PAUSE_S, call.client)


def request_of(call: Call) -> Any:
    """The operation or the query for raycons' own members."""
    if isinstance(call, MethodCall):
        return call.request
    if call.value is None:
        return Range(call.key.encode())
    if call.op == "put":
        return Put(call.key.encode(), call.value.encode())
    old = None if call.old is None else call.old.encode()
    return CompareAndSwap(call.key.encode(), old, call.value.encode())


def outcome_of(result: object) -> Any:
    """The outcome for their result."""
    if type(result) is SwapDone:
        return result.succeeded
    if type(result) is PutDone:
        return None
    if type(result) is RangeDone:
        return (result.pairs[0].value or b"").decode() if result.pairs else None
    if isinstance(result, StaleResult):
        return outcome_of(result.result)
    return result if isinstance(result, CallOutcome | Exception) else OutcomeUnknown(repr(result))
