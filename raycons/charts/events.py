"""The events of a chart, and their order.

Each actor has its own events in order. Between actors, messages determine the order: the sender's
events before a message come before the receiver's events after it ("Time, Clocks, and the Ordering
of Events in a Distributed System", Lamport, 1978). Clocks decide the rest.
"""

import enum
import heapq
import re
from collections.abc import Iterable, Mapping, Sequence

import msgspec
from msgspec.structs import replace

EARLIER = "since earlier"  # the reason of an event that repeats a state at the start of a slice


class Kind(enum.StrEnum):
    """The kind of an event."""

    SENT = "sent"
    RECEIVED = "received"
    CHOSEN = "chosen"  # the result of the protocol, which is drawn large
    CRASHED = "crashed"
    RESTARTED = "restarted"
    CUT = "cut"  # the actor runs, but is disconnected or paused
    HEALED = "healed"
    ROLE = "role"  # the actor has a new role
    COMMITTED = "committed"
    NOTE = "note"
    LINK = "link"  # the text is the new fault of the link to the peer; "": none
    LOG = "log"  # the actor's log has changed; see `raycons.trace.logs`
    REQUEST = "request"  # the actor has received a request from the peer, which is a client
    REPLY = "reply"  # the actor has answered or refused that request
    SYNC = "sync"  # the actor's disk has begun a sync
    SYNCED = "synced"
    DISK = "disk"  # the text is the new fault of the actor's disk; "": none


# These are as frequent as messages, but involve no other member.
LOCAL_IO = frozenset((Kind.REQUEST, Kind.REPLY, Kind.SYNC, Kind.SYNCED))


def term_noun(*terms: str) -> str:
    """What these terms are called. A ballot is written as its round and its proposer.

    >>> term_noun("7"), term_noun("", "2.3")
    ('term', 'ballot')
    """
    return "ballot" if any(re.fullmatch(r"\d+\.\d+", str(term)) for term in terms) else "term"


def describe_term(term: str) -> str:
    """A term or ballot with its noun, as in "ballot 2.3"."""
    return f"{term_noun(term)} {term}"


class Event(msgspec.Struct, frozen=True, array_like=True):
    """Something that happened at an actor."""

    at_s: float  # seconds, from the same clock for all actors
    actor: str
    kind: Kind
    text: str = ""
    message: str = ""  # for SENT and RECEIVED: the unique name of the message
    peer: str = ""  # the receiver for SENT, the sender for RECEIVED, the subject of a NOTE
    term: str = ""  # for ROLE: the term, or in Paxos the ballot
    reason: str = ""  # for ROLE and CHOSEN
    # For COMMITTED: the last committed entry; for LOG: the last entry; for REQUEST and REPLY: the
    # client's number for the request.
    index: int = 0

    @property
    def role(self) -> str:
        """For ROLE: the text, in lower case if it names a leader, a candidate or a follower."""
        role = self.text.lower()
        return role if role in ("leader", "candidate", "follower") else self.text

    @property
    def is_initial(self) -> bool:
        """Whether it only states how a part of a trace begins, and happened before that."""
        return self.reason == EARLIER

    @property
    def words(self) -> str:
        """The text next to the event.

        >>> Event(1.5, "m2", Kind.ROLE, "candidate", term="3").words
        'candidate, term 3'
        """
        if self.kind is Kind.ROLE and self.term:
            return f"{self.text}, {describe_term(self.term)}"
        if self.kind is Kind.COMMITTED:
            return f"committed up to {self.index}"
        if self.kind is Kind.LOG:
            return f"log ends at {self.index}"
        if self.kind is Kind.LINK:
            return f"link to {self.peer}: {self.text or 'healed'}"
        if self.kind is Kind.DISK:
            return f"disk: {self.text or 'healed'}"
        if self.kind in (Kind.REQUEST, Kind.REPLY):
            way = "from" if self.kind is Kind.REQUEST else "to"
            return f"{self.text} {self.index} {way} {self.peer}"
        return self.text or self.kind.value


def with_fixed_roles(events: Iterable[Event], roles: Mapping[str, str]) -> list[Event]:
    """For display: "follower" becomes the role of each member that can never lead."""

    def renamed(event: Event) -> Event:
        role = roles[event.actor]
        text = role if event.text == "follower" and role != "proposer" else event.text
        # A reason calls any member a replica, which here is the name of one role.
        return replace(event, text=text, reason=re.sub(r"replica (?=\d)", "m", event.reason))

    return [renamed(it) if it.kind is Kind.ROLE and it.actor in roles else it for it in events]


def ordered(histories: Iterable[Sequence[Event]]) -> list[Event]:
    """Merge the events of all actors so that every message is sent before it is received.

    Args:
        histories: ordered sequences of events. An actor can have more than one.

    If a received message has no send event because the sender lost its record, one is added.
    """
    lines = [list(history) for history in histories if history]
    senders = {e.message: n for n, line in enumerate(lines) for e in line if e.kind is Kind.SENT}
    told: set[str] = set()
    order: list[Event] = []
    waiting: dict[str, list[int]] = {}  # message -> the histories that wait until it is sent
    ready = [(line[0].at_s, number) for number, line in enumerate(lines)]
    heapq.heapify(ready)
    places = [0] * len(lines)

    def tell(event: Event) -> None:
        order.append(event)
        if event.kind is Kind.SENT:
            told.add(event.message)
            for number in waiting.pop(event.message, ()):
                heapq.heappush(ready, (lines[number][places[number]].at_s, number))

    def break_cycle(number: int) -> None:
        """If this history waits for itself, some message was paired with a later, equal one."""
        chain: dict[int, Event] = {}
        while number not in chain:
            chain[number] = event = lines[number][places[number]]
            if number not in waiting.get(event.message, ()):
                return
            number = senders[event.message]
        name = min(chain.values(), key=lambda event: event.at_s).message
        for receiver in waiting.pop(name):
            event = lines[receiver][places[receiver]]
            lines[receiver][places[receiver]] = replace(event, message=f"{name}'")
            heapq.heappush(ready, (event.at_s, receiver))

    while ready:
        _, number = heapq.heappop(ready)
        event = lines[number][places[number]]
        if event.kind is Kind.RECEIVED and event.message not in told:
            if event.message in senders:
                waiting.setdefault(event.message, []).append(number)
                break_cycle(number)
                continue
            tell(Event(event.at_s, event.peer, Kind.SENT, event.text, event.message, event.actor))
        tell(event)
        places[number] += 1
        if places[number] < len(lines[number]):
            heapq.heappush(ready, (lines[number][places[number]].at_s, number))
    return order
