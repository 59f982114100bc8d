"""Recognizes states that differ only in the names of actors, so that the explorer visits one."""

from itertools import permutations, product
from typing import Any, NamedTuple

import msgspec

from raycons.selftest.atomic_commit.contract import ActorName, Message, Role
from raycons.selftest.model_checking.explorer import Interner, set_bits


class SentMessage(NamedTuple):
    """A sent message."""

    source: ActorName
    target: ActorName
    message: Message

    @property
    def describe(self) -> str:
        """The message, as steps and charts show it."""
        return f"{self.source} -> {self.target}: {self.message.describe}"


class SymmetryReduction:
    """Finds one representative for all states that are alike.

    Two participants, or two acceptors, can exchange their names if they are on the same side of the
    partition.
    """

    def __init__(
        self,
        actors: list[ActorName],
        cut_off: frozenset[ActorName],
        states: Interner[Role],
        messages: Interner[SentMessage],
    ) -> None:
        groups: dict[tuple[str, bool], list[ActorName]] = {}
        for name in actors:
            groups.setdefault((name[0], name in cut_off), []).append(name)
        exchanges = product(*(permutations(group) for group in groups.values()))
        names = [name for group in groups.values() for name in group]
        self._exchanges = [dict(zip(names, sum(each, ()), strict=True)) for each in exchanges]
        self._sources = [
            [actors.index(next(old for old in names if new[old] == name)) for name in actors]
            for new in self._exchanges
        ]
        self._states = states
        self._messages = messages
        self._roles: list[dict[int, int]] = [{} for _ in self._exchanges]
        self._bits: list[dict[int, int]] = [{} for _ in self._exchanges]
        self._least: dict[tuple[int, ...], tuple[tuple[int, ...], list[int]]] = {}

    def key(self, roles: tuple[int, ...], sent: int) -> tuple[tuple[int, ...], int]:
        """The representative of a state; numbers below 0 in `roles` stand for crashed actors."""
        if roles not in self._least:
            after = [
                tuple(self._permute_role(number, roles[place]) for place in sources)
                for number, sources in enumerate(self._sources)
            ]
            least = min(after)
            self._least[roles] = least, [n for n, each in enumerate(after) if each == least]
        least, numbers = self._least[roles]
        return least, min(self._permute_messages(number, sent) for number in numbers)

    def _permute_role(self, exchange: int, role: int) -> int:
        if role < 0:
            return role if role == -1 else -1 - self._permute_role(exchange, -1 - role)
        known = self._roles[exchange]
        if role not in known:
            known[role] = self._states.intern(
                rename_actors(self._states.values[role], self._exchanges[exchange])
            )
        return known[role]

    def _permute_messages(self, exchange: int, sent: int) -> int:
        known = self._bits[exchange]
        after = 0
        for number in set_bits(sent):
            if number not in known:
                message = rename_actors(self._messages.values[number], self._exchanges[exchange])
                known[number] = 1 << self._messages.intern(message)
            after |= known[number]
        return after


def rename_actors(value: Any, names: dict[ActorName, ActorName]) -> Any:
    """A state or message in which actors have other names.

    >>> rename_actors((frozenset({"p1"}), 7), {"p1": "p2", "p2": "p1"})
    (frozenset({'p2'}), 7)
    """
    match value:
        case msgspec.Struct():
            return type(value)(
                *(rename_actors(each, names) for each in msgspec.structs.astuple(value))
            )
        case frozenset():
            return frozenset(rename_actors(each, names) for each in value)
        case tuple() if hasattr(value, "_fields"):
            return type(value)(*(rename_actors(each, names) for each in value))
        case tuple():
            after = [rename_actors(each, names) for each in value]
            return tuple(sorted(after) if all(each in names for each in value) else after)
        case str():
            return names.get(value, value)
    return value
