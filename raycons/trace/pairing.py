"""Matches sent and received messages, which have no ids in the members' records.

A received message is matched with the last earlier sent message that has the same text, sender and
receiver. The clocks of different hosts may differ, so it may also be matched with a message that
seems to have been sent shortly after.
"""

import math
from collections.abc import Iterable, Sequence
from itertools import count, pairwise

from msgspec.structs import replace

from raycons.charts.events import Event, Kind, ordered

MAX_CLOCK_SKEW_S = 0.05  # the assumed maximum difference of clocks
_MessageKey = tuple[str, str, str]  # sender, receiver, text
IS_DOWN_AFTER = {Kind.CRASHED: True, Kind.CUT: True, Kind.RESTARTED: False, Kind.HEALED: False}


def merge_histories(histories: Iterable[Sequence[Event]], *, complete: bool) -> list[Event]:
    """Merge the histories of all members, and give each message a name.

    Args:
        histories: one for each member, in order.
        complete: whether the histories are complete, with one clock. If not, a sent message without
            a received event may have arrived, so it is left out, unless its sender or receiver was
            disconnected or dead.
    """
    lines = [list(history) for history in histories]
    _assign_message_ids(lines, complete=complete)
    if not complete:
        lines = _without_unknown(lines)
    return ordered(lines)


def drop_partial_messages(part: Sequence[Event], events: Iterable[Event]) -> list[Event]:
    """Remove the messages that only begin or only end in `part`: they would look lost."""
    arrived = {event.message for event in events if event.kind is Kind.RECEIVED}
    sent = {event.message for event in part if event.kind is Kind.SENT}
    received = {event.message for event in part if event.kind is Kind.RECEIVED}
    cut = (sent & arrived - received) | (received - sent)
    return [event for event in part if not event.message or event.message not in cut]


def _assign_message_ids(lines: list[list[Event]], *, complete: bool) -> None:
    waiting: dict[_MessageKey, list[tuple[float, str]]] = {}
    arrived: dict[_MessageKey, str] = {}
    ahead_s = 0.0 if complete else MAX_CLOCK_SKEW_S
    names = map(str, count(1))
    for line in lines:
        for place, event in enumerate(line):
            if event.kind is Kind.SENT and not event.message:
                name = next(names)
                line[place] = replace(event, message=name)
                way = (event.actor, event.peer, event.text)
                waiting.setdefault(way, []).append((event.at_s, name))
    for line in lines:
        for place, event in enumerate(line):
            if event.kind is Kind.RECEIVED and not event.message:
                way = (event.peer, event.actor, event.text)
                sent = waiting.get(way, [])
                before = [number for number, (at_s, _) in enumerate(sent) if at_s <= event.at_s]
                if before or (sent and sent[0][0] <= event.at_s + ahead_s):
                    _, name = sent.pop(before[-1] if before else 0)
                elif complete and way in arrived:  # the network duplicated it
                    name = arrived[way]
                else:  # the sender's record is lost
                    name = next(names)
                arrived[way] = name
                line[place] = replace(event, message=name)


def _without_unknown(lines: list[list[Event]]) -> list[list[Event]]:
    received = {event.message for line in lines for event in line if event.kind is Kind.RECEIVED}
    gone = {line[0].actor: _down_intervals(line) for line in lines if line}

    def known(event: Event) -> bool:
        if event.kind is not Kind.SENT or event.message in received:
            return True
        away = gone.get(event.actor, []) + gone.get(event.peer, [])
        return any(begin <= event.at_s < end for begin, end in away)

    return [[event for event in line if known(event)] for line in lines]


def _down_intervals(line: Sequence[Event]) -> list[tuple[float, float]]:
    """The times in which a member was dead or disconnected."""
    changes = ((IS_DOWN_AFTER[e.kind], e.at_s) for e in line if e.kind in IS_DOWN_AFTER)
    periods = pairwise([*changes, (False, math.inf)])
    return [(begin_s, end_s) for (is_down, begin_s), (_, end_s) in periods if is_down]
