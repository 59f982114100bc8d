"""Records the messages and role changes of a replica for tracing."""

from collections.abc import Callable, Mapping
from typing import Any

from raycons.charts.events import Event, Kind
from raycons.consensus.configuration import Duty
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.monitoring.message_text import describe_message, format_term

MAX_MESSAGES_PER_POLL = 200  # the most messages in one answer; a busy member has thousands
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
        self._committed = 0

    def sent(self, to: ReplicaId, message: Any) -> None:
        """Record a message to a peer."""
        self._message(Kind.SENT, to, message)

    def received(self, sender: ReplicaId, message: Any) -> None:
        """Record a message from a peer."""
        self._message(Kind.RECEIVED, sender, message)

    def _message(self, kind: Kind, peer: ReplicaId, message: Any) -> None:
        self._messages += 1
        if self._messages <= self._most_messages:
            words = self._describe(message)
            self._events.append(
                Event(self._clock(), self._name, kind, words, "", member_label(peer))
            )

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
            place and events[place - 1].kind is Kind.SENT and at_s - events[place - 1].at_s < TURN_S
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
        """Record the commit index."""
        if index != self._committed:
            self._committed = index
            self.note(Kind.COMMITTED, index=index)

    def note(self, kind: Kind, text: str = "", **details: Any) -> None:
        """Record another event."""
        self._events.append(Event(self._clock(), self._name, kind, text, **details))

    def take(self, most_messages: float = float("inf")) -> list[Event]:
        """Remove and return the events; `most_messages` limits the messages until the next call."""
        events, self._events, self._messages = self._events, [], 0
        self._most_messages = most_messages
        return events
