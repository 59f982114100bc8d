"""Runs one process of a node, in the same way on both back ends. It does no I/O.

The effects of a handler wait until the journal is durable up to that handler. Later handlers run
meanwhile, so one sync can cover many of them.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import is_dataclass
from itertools import count, islice
from typing import Any, Protocol

from raycons.charts.events import Kind
from raycons.consensus.quorum import ReplicaId
from raycons.lab.experiments.explanations import recorder as actions
from raycons.lab.experiments.explanations.recorder import CauseLog, CauseRecorder
from raycons.lab.experiments.node_backends.messages import (
    ClientReply,
    ClientRequest,
    Elected,
    Hello,
    PeerMessage,
    identify,
)
from raycons.lab.nodes.host import Effects, Host
from raycons.lab.nodes.journal import Change
from raycons.lab.nodes.mistakes import NodeError
from raycons.lab.nodes.values import attributes_of, format_value
from raycons.lab.variants.runner import MessageCounts
from raycons.runtime.member.monitoring.trace_recorder import TraceRecorder, member_label
from raycons.runtime.transport.contract import ClientId
from raycons.util.formatting import shortened
from raycons.util.numeric import whole_number

MIN_DELAY_S = 0.0001  # of a timer, and of a message to the node itself, so that time passes
MAX_BUFFERED = 1000  # messages that wait for the first connection to a peer
MAX_TRACED_ITEMS = 8  # of a field; a trace shows only the size of a longer one
MAX_TRACED_CHARACTERS = 60

_CONTAINERS = (list, tuple, set, frozenset, dict)


class NodePorts(Protocol):
    """The I/O of a node's process."""

    recorder: TraceRecorder
    log: CauseLog | None  # that of the recorder
    sent: MessageCounts

    @property
    def now(self) -> float:
        """The node's time, which is comparable between members."""

    def call_later(self, delay_s: float, action: Callable[..., None], *arguments: Any) -> None:
        """Call the action, unless this process has ended by then."""

    def append(self, changes: Sequence[Change], number: int) -> None:
        """Append to the journal, sync it, and then call `NodeRunner.durable(number)`."""

    def send(self, to: ReplicaId, message: PeerMessage) -> None:
        """Send to a peer."""

    def respond(self, client: ClientId, message: ClientReply | Elected) -> None:
        """Send to a client."""

    def decided(self, decision: tuple[Any, Any]) -> None:
        """Report a call of `Node.decide`."""

    def failed(self, error: NodeError) -> None:
        """Report that the node has stopped."""


def node_recorder(id: ReplicaId, clock: Callable[[], float], log: CauseLog | None) -> TraceRecorder:
    """A recorder that shows the kinds and fields of messages."""
    if log is None:
        return TraceRecorder(id, clock, _describe)
    return CauseRecorder(id, clock, log, _describe)


def _describe(message: PeerMessage | ClientRequest | ClientReply) -> str:
    if not isinstance(message, PeerMessage):
        return identify(message)[1]
    fields = []
    for name, value in message.fields.items():
        if isinstance(value, _CONTAINERS) and len(value) > MAX_TRACED_ITEMS:
            text = f"<{len(value)} items>"
        else:
            text = f"<large {type(value).__name__}>" if _is_large(value) else format_value(value)
        fields.append(f"{name}={shortened(text, MAX_TRACED_CHARACTERS)}")
    return f"{message.kind}({', '.join(fields)})" if fields else message.kind


def _is_large(value: Any) -> bool:
    """Whether it has more parts than a trace has room for, without visiting all of them."""
    parts = [value]
    for part in parts:  # the list grows
        if isinstance(part, _CONTAINERS):
            parts += islice(
                part.values() if isinstance(part, dict) else part, MAX_TRACED_CHARACTERS
            )
        elif is_dataclass(part):
            parts += attributes_of(part).values()
        if len(parts) > MAX_TRACED_CHARACTERS:
            return True
    return False


class NodeRunner:
    """Passes events to a `Host`, and carries out its effects."""

    def __init__(self, host: Host, ports: NodePorts, connections: int) -> None:
        self.host, self._ports, self._connections = host, ports, connections
        self.led_term = 0  # while it is the leader
        self.has_led = False
        self._ids = {name: id for id, name in enumerate(host.node.members, 1)}
        self._id = self._ids[host.name]
        self._buffered: dict[ReplicaId, list[PeerMessage]] = {id: [] for id in self._ids.values()}
        self._clients: dict[int, ClientId] = {}  # by connection
        self._held: deque[tuple[int, int, Effects]] = deque()  # the awaited record, and an id
        self._written = self._durable = 0
        self._log, self._numbers = ports.log, count()
        self._alarm_at = math.inf
        self._has_failed = False

    def start(self) -> None:
        self._call(self.host.start)

    def connected(self, peer: ReplicaId) -> None:
        for message in self._buffered.pop(peer, ()):
            self._ports.send(peer, message)

    def received(self, sender: ReplicaId, message: PeerMessage) -> None:
        """A message from a peer, or from this node."""
        if sender != self._id:
            self._ports.recorder.received(sender, message)
        elif self._log is not None:
            self._log.message(actions.RECEIVED, sender, message)
        self._call(self.host.deliver, member_label(sender), message.kind, message.fields)

    def client_received(self, client: ClientId, message: Hello | ClientRequest) -> None:
        if isinstance(message, Hello):
            self._clients[message.connection] = client
            if self.led_term:
                self._ports.respond(client, Elected(self.led_term))
        else:
            self._clients[message.request.id % self._connections] = client
            self._ports.recorder.requested(client, message)
            self._call(self.host.request, message.request)

    def durable(self, number: int) -> None:
        """The journal is on disk up to this record."""
        self._durable = number
        self._ports.recorder.synced(number)
        while self._held and self._held[0][0] <= number and not self._has_failed:
            _, step, effects = self._held.popleft()
            if self._log is not None and (effects.sends or effects.replies):
                self._log.add(actions.RELEASED, 0, step)
            self._release(effects)

    def fail(self, error: NodeError) -> None:
        if not self._has_failed:
            self._has_failed, self.led_term = True, 0
            self._ports.failed(error)

    def _call(self, handler: Callable[..., Effects], *arguments: Any) -> None:
        if self._has_failed:
            return
        try:
            effects = handler(self._ports.now, *arguments)
        except NodeError as error:
            self.fail(error)
            return
        for role, term in effects.announcements:
            self._announce(role, term)
        if effects.changes:
            self._written += 1
            self._ports.recorder.sync_requested(self._written)
            self._ports.append(effects.changes, self._written)
        if effects.timers:
            self._set_alarm()
        if self._written > self._durable:
            self._held.append((self._written, step := next(self._numbers), effects))
            if self._log is not None and (effects.sends or effects.replies):
                self._log.add(actions.HELD, 0, step)
        elif not self._has_failed:
            self._release(effects)

    def _release(self, effects: Effects) -> None:
        ports = self._ports
        for decision in effects.decisions:
            ports.decided(decision)
        for send in effects.sends:
            self._send(self._ids[send.to], PeerMessage(send.kind, send.fields, next(self._numbers)))
        for reply in effects.replies:
            if self._clients and (number := reply.request_id % self._connections) in self._clients:
                client, message = self._clients[number], ClientReply(reply)
                ports.recorder.replied(client, message)
                ports.respond(client, message)

    def _send(self, to: ReplicaId, message: PeerMessage) -> None:
        ports = self._ports
        if to == self._id:
            if self._log is not None:
                self._log.message(actions.SENT, to, message)
            ports.call_later(MIN_DELAY_S, self.received, to, message)
            return
        ports.sent[self._id, to, message.kind] += 1
        ports.recorder.sent(to, message)
        if to not in self._buffered:
            ports.send(to, message)
        elif len(self._buffered[to]) < MAX_BUFFERED:
            self._buffered[to].append(message)

    def _announce(self, role: str, term: Any) -> None:
        text = ".".join(map(str, term)) if isinstance(term, tuple) else str(term or "")
        self._ports.recorder.note(Kind.ROLE, role, term=text)
        self.led_term = 0
        if role.lower() == "leader":
            self.has_led = True
            # If terms are not numbers, the latest announcement counts as the highest.
            number = whole_number(term)
            self.led_term = 1 + (round(1e6 * self._ports.now) if number is None else number)
            for client in self._clients.values():
                self._ports.respond(client, Elected(self.led_term))

    def _set_alarm(self) -> None:
        """An earlier alarm stays, and sets the next one: most timers only move later."""
        deadline = min(self.host.timers.values(), default=math.inf)
        if deadline < self._alarm_at and not self._has_failed:
            self._alarm_at = deadline
            delay_s = max(MIN_DELAY_S, deadline - self._ports.now)
            self._ports.call_later(delay_s, self._fire_timers, deadline)

    def _fire_timers(self, deadline: float) -> None:
        if deadline == self._alarm_at:
            self._alarm_at = math.inf
            for name in sorted(self.host.timers, key=self.host.timers.__getitem__):
                due_s = self.host.timers.get(name, math.inf) - MIN_DELAY_S
                if self._log is not None and due_s <= self._ports.now:
                    self._log.add(actions.TIMER, 0, str(name))
                self._call(self.host.fire, name)
            self._set_alarm()
