"""Random calls for a durable actor, and what a plain object answers to them.

Few values, names and keys make many calls change nothing, although they would at another moment.
"""

import copy
import os
import random
from typing import Any, NamedTuple

import raycons


def panel_class() -> type:
    """A class that Ray sends to its workers as a whole."""

    class Panel:
        """Each caller has its own part, so its results depend only on the order of its calls."""

        def __init__(self, marks: Any = None) -> None:
            self.modes: dict[str, str] = {}
            self.stock: dict[str, int] = {}
            self.marks = raycons.Map() if marks is None else marks

        def set(self, who: str, mode: str) -> str | None:
            before, self.modes[who] = self.modes.get(who), mode
            return before

        def add(self, who: str, amount: int) -> int:
            self.stock[who] = self.stock.get(who, 0) + amount
            if self.stock[who] < 0:
                raise ValueError(f"{-self.stock[who]} too few")
            return self.stock[who]

        def mark(self, who: str, name: str) -> None:
            self.marks[who, name] = True

        def unmark(self, who: str, name: str) -> None:
            del self.marks[who, name]

        def look(self, who: str) -> tuple[str | None, int, list[str]]:
            names = [name for name in "xy" if (who, name) in self.marks]
            return self.modes.get(who), self.stock.get(who, 0), names

        def pid(self) -> int:
            return os.getpid()

    return Panel


class Call(NamedTuple):
    method: str
    arguments: tuple[Any, ...]
    key: str = ""


def random_calls(draw: random.Random, who: str, count: int) -> list[Call]:
    """The last one reads all of the caller's fields."""
    calls = []
    for number in range(count - 1):
        method, arguments = draw.choice(
            [
                ("set", (who, draw.choice(["on", "off"]))),
                ("add", (who, draw.choice([-2, -1, 0, 2]))),
                (draw.choice(["mark", "unmark"]), (who, draw.choice("xy"))),
                ("look", (who,)),
            ]
        )
        key = f"{who} {number // 8 + draw.randrange(2)}" if draw.random() < 0.25 else ""
        calls.append(Call(method, arguments, key))
    return [*calls, Call("look", (who,))]


def plain_results(calls: list[Call]) -> list[Any]:
    """The results of an object that never crashes; for an exception, the name of its class."""
    panel, by_key, results = panel_class()({}), {}, []
    for method, arguments, key in calls:
        if key in by_key:
            results.append(by_key[key])
            continue
        before = copy.deepcopy(vars(panel))
        try:
            results.append(getattr(panel, method)(*arguments))
        except (ValueError, KeyError) as error:
            vars(panel).update(before)
            results.append(type(error).__name__)
        else:
            if key:
                by_key[key] = results[-1]
    return results
