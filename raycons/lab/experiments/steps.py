"""The record of an experiment's steps."""

import re
from typing import NamedTuple

import msgspec


class Change(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a step did. Saved experiments contain these."""

    action: str  # such as "kill", "slow disk" or "cut"
    members: tuple[str, ...] = ()  # a heal without any applies to all
    others: tuple[str, ...] = ()  # at the far ends of a cut or delay
    one_way: bool = False
    amount: float = 0.0  # a cut's share of lost messages, or the seconds of a delay or slow disk

    def names(self, member: str) -> bool:
        return member in self.members or member in self.others

    @property
    def targets(self) -> set[tuple[str, ...]]:
        """Each affected link as (sender, receiver), or else each member as (member,)."""
        if not self.others:
            return {(member,) for member in self.members}
        links: set[tuple[str, ...]] = {(a, b) for a in self.members for b in self.others}
        return links if self.one_way else links | {link[::-1] for link in links}


class InjectedFault(NamedTuple):
    """A step that changed the cluster."""

    start_s: float
    end_s: float  # when it was in effect
    text: str  # for display, such as "kill m1"
    change: Change


def parse_change(text: str) -> Change:
    """Convert a step of 0.5.0 or 0.6.0, which saved only its text.

    >>> parse_change("cut m1 → m2, m3 with 30% loss")
    Change(action='cut', members=('m1',), others=('m2', 'm3'), one_way=True, amount=0.3)
    """
    action = re.split(r" m\d", text)[0]
    near, _, far = text.replace("↔", "→").partition("→")
    members, others = (tuple(re.findall(r"\bm\d+", side)) for side in (near, far))
    amount = float(action == "cut")
    if number := re.search(r"(\S+)( ms|% loss)$", text):
        amount = float(number[1]) / (100 if action == "cut" else 1e3)
    return Change(action, members, others, "→" in text, amount)
