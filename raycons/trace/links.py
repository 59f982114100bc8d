"""The faulty links between members over time."""

from collections.abc import Iterable, Mapping
from itertools import groupby
from typing import NamedTuple

from raycons.charts.events import Event, Kind

CUT = "cut"
LinkFaults = Mapping[tuple[str, str], str]  # by sender and receiver: CUT, or such as "30% loss"


class LinkSpan(NamedTuple):
    """A time in which the same links were faulty."""

    begin_s: float
    end_s: float
    faults: LinkFaults


def link_events(earlier: Iterable[Event], at_s: float, faults: LinkFaults) -> list[Event]:
    """The events to add to the `earlier` ones, so that exactly these links are faulty."""
    known = _latest(earlier)
    return [
        Event(at_s, sender, Kind.LINK, fault, peer=receiver)
        for (sender, receiver), fault in sorted({**dict.fromkeys(known, ""), **faults}.items())
        if fault != known.get((sender, receiver), "")
    ]


def link_spans(events: Iterable[Event], end_s: float) -> list[LinkSpan]:
    """The times in which any link was faulty."""
    found: list[LinkSpan] = []
    state: dict[tuple[str, str], str] = {}
    for at_s, changes in groupby((e for e in events if e.kind is Kind.LINK), lambda e: e.at_s):
        state = {link: fault for link, fault in (state | _latest(changes)).items() if fault}
        if found:
            found[-1] = found[-1]._replace(end_s=at_s)
        found.append(LinkSpan(at_s, end_s, state))
    return [span for span in found if span.faults]


def is_only_slow(fault: str) -> bool:
    """Whether a faulty link delivers all messages."""
    return fault.endswith("delay") and "loss" not in fault


def link_style(fault: str) -> str:
    """The class that draws a link with this fault, or with none."""
    others = "slow-link" if is_only_slow(fault) else "lossy-link"
    return {"": "link", CUT: "cut-link"}.get(fault, others)


def describe_faults(faults: LinkFaults) -> str:
    """The faulty links in words.

    >>> describe_faults({("m1", "m2"): CUT, ("m2", "m1"): CUT, ("m3", "m1"): "30% loss"})
    'm1 ↔ m2 cut, m3 → m1 30% loss'
    """
    return ", ".join(
        f"{sender} {'↔' if is_mutual else '→'} {receiver} {fault}"
        for (sender, receiver), fault in sorted(faults.items())
        if not (is_mutual := faults.get((receiver, sender)) == fault) or sender < receiver
    )


def _latest(events: Iterable[Event]) -> dict[tuple[str, str], str]:
    return {(event.actor, event.peer): event.text for event in events if event.kind is Kind.LINK}
