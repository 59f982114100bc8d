"""A durable actor's class whose stored state `test_released_state` reads."""

import enum
from typing import Any

import raycons


class State(enum.Enum):
    """A value of a field."""

    OPEN = 1


class Account:
    """A durable actor's object."""

    def __init__(self, first: int = 100) -> None:
        self.left = first
        self.state = State.OPEN
        self.rates = raycons.Map()
        self.rates["tea"] = State.OPEN
        vars(self)["model.rate"] = 0.5

    def spend(self, amount: int) -> int:
        self.left -= amount
        return self.left

    def look(self) -> tuple[Any, ...]:
        return self.left, self.state, self.rates["tea"], vars(self)["model.rate"], len(vars(self))


Durable = raycons.durable(version=1)(Account)
