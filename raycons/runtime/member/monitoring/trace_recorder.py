"""Records the messages, requests, syncs and role changes of a replica for tracing."""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any

from raycons.charts.events import Event, Kind
from raycons.consensus.configuration import Duty
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.monitoring.message_text import (
    ELECTION_MESSAGES,
    describe_message,
    format_term,
)

MAX_MESSAGES_PER_POLL = 200  # the most messages in one answer; a busy member has thousands
MAX_EXTRA_PER_KIND = 50  # of a `Node`'s messages, beyond the limit
_OF_A_TURN = (Kind.SENT, Kind.REPLY, Kind.SYNC)
TURN_S = 0.0005  # the approximate time from a decision to its messages


def member_label(id: ReplicaId) -> str:
    """The name of a member in a chart.

    >>> member_label(2)
    'm2'
    """
    return f"m{id}"


def separate_roles(duties: Mapping[ReplicaId, Duty]) -> dict[str, str]:
    """The role of each member that has only one, by the member's name.

    >>> separate_roles({1: Duty.ACCEPTOR}), separate_roles({1: Duty.ALL})
    ({'m1': 'acceptor'}, {})
    """
    return {member_label(id): duty.name.lower() for id, duty in duties.items() if duty != Duty.ALL}


def request_id(message: Any) -> int | None:
    """The number that a client's request shares with its reply; None for other messages."""
    request = getattr(message, "request", None)
    return getattr(request, "id", request)  # a `Node` gets the whole request as one object


class TraceRecorder:
    """Collects the events of one replica.

    Args:
        id: the replica's id.
        clock: returns seconds, from the same clock for all members.
        describe: returns the text for a message.
    """

    def __init__(
        self,
        id: ReplicaId,
        clock: Callable[[], float],
        describe: Callable[[Any], str] = describe_message,
    ) -> None:
        self._describe = describe
        self._name = member_label(id)
        self._clock = clock
        self._most_messages = float("inf")
        self._events: list[Event] = []
        self._messages = 0
        self._extra: Counter[str] = Counter()  # a `Node`'s messages beyond the limit, by kind
        self._local_io = 0  # it has its own limit, so that it displaces no messages
        self._asked_sync = self._synced = 0
        self._has_sync_event = False  # for the start of the latest sync
        self._committed = 0

    def sent(self, to: ReplicaId, message: Any) -> None:
        self._message(Kind.SENT, to, message)

    def received(self, sender: ReplicaId, message: Any) -> None:
        self._message(Kind.RECEIVED, sender, message)

    def _message(self, kind: Kind, peer: ReplicaId, message: Any) -> None:
        self._messages += 1
        most = self._most_messages
        if self._messages <= most or (most and self._may_decide_election(message)):
            words = self._describe(message)
            self._events.append(
                Event(self._clock(), self._name, kind, words, "", member_label(peer))
            )

    def _may_decide_election(self, message: Any) -> bool:
        """A sample must not miss these few. For a `Node`, they could be of any rare kind."""
        if (kind := getattr(message, "kind", None)) is None:
            return type(message) in ELECTION_MESSAGES
        self._extra[kind] += 1
        return self._extra[kind] <= MAX_EXTRA_PER_KIND

    def requested(self, client: int, message: Any) -> None:
        self._client_message(Kind.REQUEST, client, message)

    def replied(self, client: int, message: Any) -> None:
        """Record a message to a client, if it answers a request."""
        self._client_message(Kind.REPLY, client, message)

    def _client_message(self, kind: Kind, client: int, message: Any) -> None:
        if self._local_io < self._most_messages and (id := request_id(message)) is not None:
            self._local_io += 1
            words, peer = self._describe(message), f"c{abs(client)}"
            self._events.append(Event(self._clock(), self._name, kind, words, peer=peer, index=id))

    def sync_requested(self, number: int) -> None:
        """Record that the writes up to this one need a sync. One sync runs at a time."""
        if self._asked_sync <= self._synced < number:
            self._begin_sync()
        self._asked_sync = number

    def synced(self, number: int) -> None:
        """Record the end of a sync, and the start of the next one if later writes wait for it."""
        if self._synced < min(number, self._asked_sync):
            if self._has_sync_event:
                self.note(Kind.SYNCED)
            if number < self._asked_sync:
                self._begin_sync()
        self._synced = number

    def _begin_sync(self) -> None:
        self._has_sync_event = self._local_io < self._most_messages
        if self._has_sync_event:
            self._local_io += 2
            self.note(Kind.SYNC)

    def restarted(self) -> None:
        """Record a new process, whose writes are numbered from the start."""
        self._asked_sync = self._synced = 0
        self.note(Kind.RESTARTED)

    def event(self, name: str, fields: Mapping[str, Any]) -> None:
        """Record an event of the engine, if it is a change of role."""
        if name == "role-changed":
            self.role_changed(fields["role"], fields["term"], fields["reason"])

    def role_changed(self, role: str, term: int, reason: str) -> None:
        """Record a new role, or a new term.

        The engine reports a role after it has sent the first messages of that role, so the event is
        inserted before them.
        """
        events, at_s = self._events, self._clock()
        place = len(events)
        while (
            place
            and events[place - 1].kind in _OF_A_TURN
            and at_s - events[place - 1].at_s < TURN_S
        ):
            place -= 1
        if place < len(events):
            at_s = events[place].at_s
        shown = format_term(term) if term else ""  # there is no term yet, or the protocol has none
        event = Event(at_s, self._name, Kind.ROLE, role, term=shown, reason=reason)
        events.insert(place, event)

    def lost(self, peer: ReplicaId) -> None:
        """Record that the last connection to a peer ended, and this replica did not close it."""
        self.note(
            Kind.NOTE, f"lost the connection to {member_label(peer)}", peer=member_label(peer)
        )

    def committed(self, index: int) -> None:
        if index != self._committed:
            self._committed = index
            self.note(Kind.COMMITTED, index=index)

    def note(self, kind: Kind, text: str = "", **details: Any) -> None:
        """Record another event."""
        self._events.append(Event(self._clock(), self._name, kind, text, **details))

    def take(self, most_messages: float = float("inf")) -> list[Event]:
        """Remove and return the events; `most_messages` limits the messages until the next call."""
        events, self._events = self._events, []
        self._messages = self._local_io = 0
        self._extra.clear()
        self._most_messages = most_messages
        return events
