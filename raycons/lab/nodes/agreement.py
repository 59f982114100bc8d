"""Checks that no two calls of `Node.decide` give one slot different values."""

from collections.abc import Iterable
from typing import Any

from raycons.lab.nodes.values import are_equal, format_value


class AgreementMonitor:
    """Sees the decisions of all members, across their crashes."""

    def __init__(self) -> None:
        self.decided: dict[Any, tuple[Any, str]] = {}  # slot -> its first value, and the member

    def observe(self, member: str, decision: tuple[Any, Any]) -> str | None:
        """Record one of `Effects.decisions`; returns an explanation if it violates agreement."""
        slot, value = decision
        first, decider = self.decided.setdefault(slot, (value, member))
        if first is value or are_equal(first, value):
            return None
        return (
            f"Two values were decided for slot {format_value(slot)}: {decider} decided "
            f"{format_value(first)}, and then {member} decided {format_value(value)}."
        )


def rival_leader_remarks(leaders: Iterable[tuple[str, Any]]) -> list[str]:
    """A remark on the first term that two members announced they lead. Term 0 stands for none.

    >>> rival_leader_remarks([("m1", 0), ("m2", 0), ("m2", 1), ("m2", 1), ("m3", 1)])
    ['Both m2 and m3 announced that they are the leader of term 1.']
    """
    first: dict[str, str] = {}
    for member, term in leaders:
        if term and (rival := first.setdefault(str(term), member)) != member:
            return [f"Both {rival} and {member} announced that they are the leader of term {term}."]
    return []
