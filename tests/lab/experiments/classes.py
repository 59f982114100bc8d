"""Classes to replicate in experiments: a correct one, and the mistakes that users make."""

import os
import random
import threading
import time
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import datetime
from random import Random
from typing import Any
from uuid import UUID, uuid4

import raycons


@dataclass(frozen=True)
class Receipt:
    who: str
    balance: int


class Bank:
    def __init__(self) -> None:
        self.balances: dict[str, int] = {}
        self.calls = 0

    def deposit(self, who: str, amount: int) -> Any:
        if amount <= 0:
            raise ValueError("a deposit is positive")
        self.balances[who] = self.balances.get(who, 0) + amount
        self.calls += 1
        self._after_deposit()
        return Receipt(who, self.balances[who])

    def _after_deposit(self) -> None:
        pass

    @raycons.query
    def balance(self, who: str) -> int:
        return self.balances.get(who, 0)


def calls(random: Random) -> tuple[Any, ...]:
    who = random.choice(["ann", "bob"])
    return ("balance", who) if random.random() < 0.3 else ("deposit", who, random.randint(-1, 9))


class Tidy(Bank):
    """Everything here looks suspicious, but is correct."""

    seen: list[int] = []  # noqa: RUF012

    def _after_deposit(self) -> None:
        call = raycons.current_call()
        self.last = call.index, call.time, call.random.random(), float("nan")
        self.names = {f"name {number}" for number in range(self.calls % 9)}
        self.itself = self
        self.cache = {"total": sum(self.balances.values())}
        self.seen[:] = [self.calls]

    def __getstate__(self) -> dict[str, Any]:
        return {name: field for name, field in vars(self).items() if name != "cache"}


orders_placed = 0


@dataclass
class Order:
    number: int
    id: UUID = field(default_factory=uuid4)
    placed_at: datetime = field(default_factory=datetime.now)


class Shop:
    """Ordinary Python that would differ between processes, unless the members prevent that."""

    def __init__(self) -> None:
        self.orders: dict[str, Order] = {}
        self.open = {"left over", "from yesterday"}
        self.counts: defaultdict[str, int] = defaultdict(int)

    def place(self, who: str) -> tuple[Order, float, float]:
        global orders_placed
        orders_placed += 1
        order = Order(orders_placed)
        self.orders[order.id.hex] = order
        self.open.add(order.id.hex)
        self.counts[who] += 1
        return order, time.time(), random.random()

    def ship(self) -> str | None:
        return self.open.pop() if self.open else None

    @raycons.query
    def count(self, who: str) -> tuple[int, int]:
        return self.counts[who], len(self.counts)  # adds a key for a new customer

    @raycons.query
    def quote(self) -> tuple[UUID, float, float, int]:
        return uuid4(), time.monotonic(), random.random(), orders_placed


def shopping(random: Random) -> tuple[Any, ...]:
    who = f"customer {random.randrange(1000)}"
    return random.choice([("place", who), ("place", who), ("ship",), ("count", who), ("quote",)])


LATE = 150  # after the calls that the check examines one by one


class Addressing(Bank):
    def _after_deposit(self) -> None:
        if self.calls == LATE:
            self.address = id(self)


class Local(Bank):
    def _after_deposit(self) -> None:
        self.pid = os.getpid()


class Numbering(Bank):
    def deposit(self, who: str, amount: int) -> Any:
        return id(self.balances)


class Counting(Bank):
    @raycons.query
    def balance(self, who: str) -> int:
        if self.calls >= LATE:
            self.asked = who
        return super().balance(who)


class Hiding(Bank):
    """Members don't look that far into a list for the changes of a query."""

    def __init__(self) -> None:
        super().__init__()
        self.asked = [0] * 1000

    @raycons.query
    def balance(self, who: str) -> int:
        self.asked[500] += 1
        return super().balance(who)


class Locking(Bank):
    def _after_deposit(self) -> None:
        if self.calls == LATE:
            self.lock = threading.Lock()


class Forgetful(Bank):
    bonus = 0

    def deposit(self, who: str, amount: int) -> Any:
        self.bonus += 1
        return self.bonus

    def __getstate__(self) -> dict[str, Any]:
        return {name: field for name, field in vars(self).items() if name != "bonus"}


class Hasty(Bank):
    def deposit(self, who: str, amount: int) -> Any:
        self.calls += 1
        return super().deposit(who, amount)
