"""The plan of a suite."""

from collections.abc import Collection, Hashable, Iterable, Mapping
from typing import Literal

import msgspec

from raycons.errors import RayconsError
from raycons.lab.bench.suite.records import Case, Family, Violation

# Of the cases in a round. "mirrored" reverses the given order in every other round.
Order = Literal["shuffled", "given", "mirrored"]


class NotMeasurable(RayconsError):
    """A case cannot be measured here. This is no failure: the report says why, and what to do."""


class NotInstalled(NotMeasurable):
    """This host lacks a program or library; the message says how to install it."""


class NoResult(NotMeasurable):
    """The protocol itself prevents a measurement, so the case is not retried."""

    violation: Violation | None = None  # found earlier in the same round

    def __init__(self, outcome: str, details: str) -> None:
        super().__init__(details)
        self.outcome = outcome  # see `Result.outcome`


class PlannedCase(msgspec.Struct, frozen=True, kw_only=True):
    """A case and how to measure it; each kind of measurement has a subclass."""

    case: Case
    most_rounds: int = 5  # lower than the suite's number if a round takes long

    @property
    def settings(self) -> Mapping[str, int | float]:
        """The settings of each round that the case's parameters lack; their names include units."""
        return {}

    @property
    def round_s(self) -> float:
        raise NotImplementedError

    @property
    def group(self) -> Hashable:
        """Cases of one group run consecutively in each round, because they share a cluster."""
        return self.case.name

    @property
    def group_start_s(self) -> float:
        """The approximate time to start that cluster."""
        return 0.0


def durations_s(rounds: Iterable[tuple[int, PlannedCase]]) -> list[float]:
    """The approximate duration of each numbered round; the first of a group starts its cluster."""
    started, found = set(), []
    for number, planned in rounds:
        is_first = (number, planned.group) not in started
        started.add((number, planned.group))
        found.append(planned.round_s + (planned.group_start_s if is_first else 0.0))
    return found


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """The cases that one run of a suite measures."""

    profile: str
    cases: tuple[PlannedCase, ...]
    rounds: int
    hosts: int = 1  # how many to wait for
    max_nodes: int = 0  # the most that a case of a grid can use
    set_up_s: float = 0.0  # the approximate time to start all measured systems
    order: Order = "shuffled"

    @property
    def expected_s(self) -> float:
        """The approximate duration of the run."""
        rounds = ((n, planned) for planned in self.cases for n in range(self.rounds_of(planned)))
        return self.set_up_s + sum(durations_s(rounds))

    @property
    def is_simulated(self) -> bool:
        """Whether it runs in virtual time, without Ray."""
        return any(planned.case.is_simulated for planned in self.cases)

    def rounds_of(self, planned: PlannedCase) -> int:
        return min(self.rounds, planned.most_rounds)

    @property
    def by_family(self) -> dict[Family, dict[str, int]]:
        """The number of rounds of each case, in the form that a `Suite` stores."""
        found: dict[Family, dict[str, int]] = {}
        for planned in self.cases:
            found.setdefault(planned.case.family, {})[planned.case.name] = self.rounds_of(planned)
        return found

    def only(self, families: Collection[Family]) -> Plan:
        kept = tuple(planned for planned in self.cases if planned.case.family in families)
        return msgspec.structs.replace(self, cases=kept)
