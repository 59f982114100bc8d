"""Draws a story of the explorer as a message sequence chart."""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from raycons.charts.chart import Chart
from raycons.charts.events import Event, Kind
from raycons.selftest.model_checking.explorer import Exploration, StateSpace

_ARRIVAL = re.compile(r"(\w+) -> (\w+): (.*)")
STEP_S = 0.001  # the explorer has no time, but a chart needs one
RESTARTS = ", which crashes"  # in the text of an arrival: the receiver crashes, and restarts
_KINDS = {"crashes": Kind.CRASHED, "is cut off": Kind.CUT, "is connected again": Kind.HEALED}


class DrawableStateSpace[State](StateSpace[State], Protocol):
    """A scope whose steps can be drawn.

    The text of an arrival is "p1 -> a1: what"; that of any other step begins with an actor's name.
    """

    def messages_sent_between(self, before: State, after: State) -> list[str]:
        """The texts of the messages that were sent between two states."""


def events_of[State](
    story: Sequence[str],
    scope: DrawableStateSpace[State],
    decisions: Callable[[State, State], Iterable[tuple[str, str]]] = lambda before, after: (),
) -> list[Event]:
    """The steps of a story.

    Messages that never arrive are left out, unless their sender or receiver has crashed.

    Args:
        story: the texts of the steps, from the scope's first state.
        scope: the explored one, with the same mistake planted: the steps are repeated to see when
            each message was sent.
        decisions: the actors that decide between two states, and what.
    """
    awaited = Counter(step.partition(RESTARTS)[0] for step in story)
    gone = {step.split()[0] for step in story if step.split()[1] == "crashes"}
    events: list[Event] = []
    state = scope.initial()
    for number, step in enumerate(story):
        after = next(after for words, after in scope.successors(state) if words == step)
        at_s = number * STEP_S
        words = step.partition(RESTARTS)[0]
        awaited[words] -= 1
        arrival = _ARRIVAL.fullmatch(words)
        if arrival is None:
            name, _, what = step.partition(" ")
            kind = next((_KINDS[each] for each in _KINDS if what.startswith(each)), Kind.NOTE)
            events.append(Event(at_s, name, kind, what))
        else:
            source, target, what = arrival.groups()
            events.append(Event(at_s, target, Kind.RECEIVED, what, words, source))
        events += (Event(at_s, name, Kind.CHOSEN, what) for name, what in decisions(state, after))
        for message in sorted(scope.messages_sent_between(state, after)):
            source, target, what = _parse_step(message)
            if awaited[message] or gone & {source, target}:
                events.append(Event(at_s, source, Kind.SENT, what, message, target))
        if step != words:
            events.append(Event(at_s, events[-1].actor, Kind.CRASHED))
            events.append(Event(at_s, events[-1].actor, Kind.RESTARTED))
        state = after
    return events


def chart_of[State](found: Exploration, scope: DrawableStateSpace[State]) -> Chart:
    """A counterexample of single-decree Paxos, without the messages that never arrive.

    `scope` is the explored one, with the same mistake planted.
    """
    events = events_of(found.story, scope)
    names = sorted({event.actor for event in events}, key=lambda name: (name[0] != "p", name))
    if found.broken is not None and events:
        events.append(Event(events[-1].at_s, events[-1].actor, Kind.CHOSEN, found.broken))
    return Chart(events, names, title=found.broken or "nothing is broken")


def _parse_step(words: str) -> tuple[str, str, str]:
    arrival = _ARRIVAL.fullmatch(words)
    assert arrival is not None
    source, target, what = arrival.groups()
    return source, target, what
