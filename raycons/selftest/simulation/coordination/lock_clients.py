"""Simulated clients that share locks: the shipped core with its leases and claims, and callers.

Each client has several callers ("callers") that claim, work and release, and one that watches. The
client may crash or pause.
"""

import math
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from raycons import errors
from raycons.lab.simulation.environment.network import EndpointId
from raycons.lab.simulation.processes.clients import WorkloadClient
from raycons.runtime.client.claims.claim_session import ClaimSession
from raycons.runtime.client.claims.leases import Callback, LeaseKeeper
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.state_machines.kv.commands import Range
from raycons.runtime.state_machines.kv.coordination import (
    LeaseGranted,
    LeasesRenewed,
    Release,
    RenewLeases,
    RevokeLease,
)
from raycons.runtime.state_machines.kv.formats import Coordination, Question
from raycons.runtime.state_machines.kv.queues.messages import FinishItems
from raycons.runtime.transport.contract import Greeting
from raycons.selftest.simulation.checks.history import HistoryChecker
from raycons.selftest.simulation.coordination.lease_checker import LeaseChecker
from raycons.selftest.simulation.coordination.lock_workload import LockCaller
from raycons.selftest.simulation.coordination.watcher import Watcher
from raycons.selftest.simulation.group import Group

FIRST_ENDPOINT: EndpointId = -101  # the first of these clients; the others have lower ids
GRACE_S = 0.25  # the grace period of a lost connection, as between hosts
LONG_POLL_S = 60.0  # as in `client.shell`


class LockClient(WorkloadClient):
    """A client's process with its leases and claims."""

    def __init__(
        self, id: EndpointId, group: Group, history: HistoryChecker, lease_checker: LeaseChecker
    ) -> None:
        super().__init__(id, *group.for_clients)
        assert self.scenario.sharing is not None
        self.sharing = self.scenario.sharing
        self.history = history
        self.lease_checker = lease_checker
        self.paused = False
        self.resumed_at = -math.inf
        self._written = 0
        group.network.streams[id] = []
        self._soon: deque[Callable[[], None]] = deque()  # this turn's callbacks
        self._heard: list[Callable[[], None]] = []  # events that arrived during a pause
        self._rang: list[Callable[[], None]] = []  # timers that fired during a pause
        self.watch = Watcher(self)

    # --- life -------------------------------------------------------------------------------------

    def start(self) -> None:
        """See ClientProcess; the callers begin, and the watch continues where it was."""
        super().start()
        self.paused, self.busy = False, 0
        for calls in (self._soon, self._heard, self._rang):
            calls.clear()
        self.ports = VirtualPorts(self)
        self.leases = LeaseKeeper(self.ports, b"%d" % self.id)
        self.claim_session = ClaimSession(self.ports, self.leases, self.sharing.ttl_s)
        self.callers = [LockCaller(self) for _ in range(self.sharing.hands)]
        for caller in self.callers:
            caller.schedule_next()
        self.watch.begin()

    def crash(self) -> None:
        self.lease_checker.on_died(self)
        super().crash()

    def pause(self) -> None:
        """Pause the process; its connections stay open and its clock runs on."""
        if self.running and not self.paused:
            self.paused = True
            self.world.log_event("pause", f"client {self.id}")

    def resume(self) -> None:
        """Resume the process: it handles what has arrived before it looks at its clock."""
        if self.running and self.paused:
            self.paused = False
            self.resumed_at = self.world.now
            self.world.log_event("resume", f"client {self.id}")
            for calls in (self._heard, self._rang):
                missed = [*calls]
                calls.clear()
                for call in missed:
                    call()

    def unique_value(self) -> bytes:
        """Create a value that no other operation writes."""
        self._written += 1
        return b"%d.%d" % (-self.id, self._written)

    def on_success(self) -> None:
        """An operation of this client has succeeded."""
        self.last_write_began = min(self.watch.served, *(caller.served for caller in self.callers))

    # --- events -----------------------------------------------------------------------------------

    def on_message(self, source: EndpointId, message: Any) -> None:
        self._handle_or_defer(partial(super().on_message, source, message))

    def connected(self, peer: EndpointId, greeting: Greeting | None) -> None:
        self._handle_or_defer(partial(super().connected, peer, greeting))

    def disconnected(self, peer: EndpointId) -> None:
        self._handle_or_defer(partial(super().disconnected, peer))

    def _handle_or_defer(self, event: Callable[[], None]) -> None:
        if self.paused:
            self._heard.append(event)
        else:
            event()

    def _timer_fired(self, timer: tuple[int, float]) -> None:
        if self.paused:
            self._rang.append(partial(super()._timer_fired, timer))
        else:
            super()._timer_fired(timer)

    def end_turn(self) -> None:
        """See ClientProcess; callbacks run after the event, as on an event loop."""
        super().end_turn()
        while self._soon:
            while self._soon:
                self._soon.popleft()()
            super().end_turn()

    def after(self, seconds: float, call: Callable[[], None]) -> None:
        """Call `call` later, if this process still runs."""
        self.world.after(seconds, self._on_timer, (self.incarnation, call))

    def _on_timer(self, timer: tuple[int, Callable[[], None]]) -> None:
        incarnation, call = timer
        if incarnation != self.incarnation or not self.running:
            return
        if self.paused:
            self._rang.append(partial(self._on_timer, timer))
            return
        call()
        self.end_turn()

    def begin(self, ask: Callable[..., Any], timeout_s: float, then: Callback) -> None:
        """Begin an operation of the core; `then` gets the result in a later callback."""

        def done(result: Any) -> None:
            self._soon.append(partial(then, result))

        try:
            ask(self.now + timeout_s, done)
        except errors.RayconsError as error:
            done(error)

    def submit(self, operation: Any, then: Callback) -> None:
        """Write, with the scenario's timeout."""
        self.begin(partial(self.core.submit, operation), self.scenario.timeout_s, then)

    def read(self, question: Range, then: Callback) -> None:
        ask = partial(self.core.read, question, ReadLevel.LINEARIZABLE)
        self.begin(ask, self.scenario.timeout_s, then)


class VirtualPorts:
    """The ports of a client's leases and claims."""

    def __init__(self, client: LockClient) -> None:
        self._client = client
        self.call_later = client.after

    def now(self) -> float:
        return self._client.now

    def submit(self, operation: Coordination, timeout_s: float, then: Callback) -> None:
        client = self._client
        if isinstance(operation, RevokeLease):
            client.lease_checker.on_revoke_sent(operation.lease)
        done = partial(self._on_result, operation, client.world.now, then)
        client.begin(partial(client.core.submit, operation), timeout_s, done)

    def _on_result(
        self, operation: Coordination, sent_at: float, then: Callback, result: Any
    ) -> None:
        client = self._client
        client.world.log_event("end", f"client {client.id}", operation, "->", result)
        match operation, result:
            case _, LeaseGranted(lease):
                client.lease_checker.on_renewed(lease, sent_at)
            case RenewLeases(leases), LeasesRenewed(ended):
                for lease in leases:
                    if lease not in ended:
                        client.lease_checker.on_renewed(lease, sent_at)
            case Release(lease, number), errors.OutcomeUnknown():
                client.lease_checker.on_release_unknown((lease, number))
            case FinishItems(lease, numbers), errors.OutcomeUnknown():
                for number in numbers:
                    client.lease_checker.on_release_unknown((lease, number))
            case _:
                pass
        then(result)

    def ask(self, question: Question, then: Callback) -> None:
        self._client.begin(partial(self._client.core.ask, question), LONG_POLL_S, then)

    def report_held_leases(self, leases: tuple[int, ...]) -> None:
        self._client.core.report_held_leases(msgspec.msgpack.encode(leases))

    def grace_s(self) -> float:
        return GRACE_S
