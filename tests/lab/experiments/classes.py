"""Classes to replicate in experiments: a correct one, and the mistakes that users make."""

import os
import threading
import time
from dataclasses import dataclass
from random import Random
from typing import Any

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


LATE = 150  # after the calls that the check examines one by one


class Stamping(Bank):
    def _after_deposit(self) -> None:
        if self.calls == LATE:
            self.stamp = time.perf_counter_ns()


class Local(Bank):
    def _after_deposit(self) -> None:
        self.pid = os.getpid()


class Timing(Bank):
    def deposit(self, who: str, amount: int) -> Any:
        return time.perf_counter_ns()


class Counting(Bank):
    @raycons.query
    def balance(self, who: str) -> int:
        if self.calls >= LATE:
            self.asked = who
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
