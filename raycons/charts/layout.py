"""The layout of a chart in rows, which both the text and the picture use."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from raycons.charts.events import Event, Kind
from raycons.errors import BadArgument


class Arrow(NamedTuple):
    """A message, with its text in the row where it ends."""

    source: str
    target: str
    text: str
    begins: int  # the row of the sending
    ends: int
    lost: bool  # whether it was never received


class Mark(NamedTuple):
    """Any other event of an actor."""

    actor: str
    kind: Kind
    text: str
    row: int


class Layout(NamedTuple):
    """The layout of a whole chart."""

    actors: list[str]
    arrows: list[Arrow]
    marks: list[Mark]
    times_s: list[float]  # the time of each row
    roles: Mapping[str, str] = {}  # shown with the names of actors


def lay_out(
    events: Sequence[Event], actors: Sequence[str] = (), since_s: float | None = None
) -> Layout:
    """Lay out events, which must be in an order with every message sent before it is received.

    Args:
        events: the events.
        actors: the first actors from left to right; others follow in the order of their events.
        since_s: the time that is shown as 0; None: that of the first event.

    Raises BadArgument if a message is received before it is sent.

    Consecutive messages of one actor to several others begin in one row. Each arrival has its own
    row, so that texts do not overlap. A message that was received twice has two arrows.
    """
    received = {event.message for event in events if event.kind is Kind.RECEIVED}
    names = dict.fromkeys(actors)
    sent: dict[str, tuple[Event, int]] = {}
    arrows: list[Arrow] = []
    marks: list[Mark] = []
    times_s: list[float] = []
    if since_s is None and events:
        since_s = events[0].at_s
    begun: Event | None = None  # the event before, if another message can be sent in its row
    for event in events:
        names.setdefault(event.actor)
        if event.peer:
            names.setdefault(event.peer)
        lost = event.kind is Kind.SENT and event.message not in received
        shares = begun is not None and event.kind is Kind.SENT and begun.actor == event.actor
        if not shares:
            times_s.append(event.at_s - (since_s or 0.0))
        row = len(times_s) - 1
        begun = event if event.kind is Kind.SENT else None
        if event.kind is Kind.SENT:
            sent[event.message] = event, row
            if lost:
                # The end of a lost message has its own row, so that a lost broadcast is readable.
                times_s.append(times_s[-1])
                arrows.append(Arrow(event.actor, event.peer, event.text, row, row + 1, lost=True))
                begun = None
        elif event.kind is Kind.RECEIVED:
            if event.message not in sent:
                raise BadArgument(
                    f"{event.actor} receives message {event.message!r} before it is sent; sort the "
                    "events with raycons.charts.ordered"
                )
            sending, begins = sent[event.message]
            arrows.append(Arrow(sending.actor, event.actor, event.text, begins, row, lost=False))
        else:
            words = f"{event.words} ({event.reason})" if event.is_initial else event.words
            marks.append(Mark(event.actor, event.kind, words, row))
    return Layout(list(names), arrows, marks, times_s)
