"""Counts the attempts of units and the deaths of their workers, and decides which unit is to blame.

Rules of this file
- A death is blamed on a unit only if it ran alone in its process. Until then, all units of the run
  without a result are suspects. A worker that calls the function for one unit at a time repeats
  them in a careful run, in which it stores each result before the next unit begins. The first unit
  without a result is then the one that ran. Other workers get half as many units after each death.
- Another process may be the cause of a death, if it has filled the memory. Such a death costs no
  attempt. A unit that keeps dying so has its last try while no other unit of the batch runs.
- The loss of a host or a coordinator costs no attempt, either. But a unit can be the cause of that,
  so these losses have a high limit of their own. The first ones make no suspects, which would run
  without `concurrency`; the last ones count only if the unit ran alone.
- An attempt that has saved a new checkpoint has brought its unit forward. Its death does not count.
"""

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

import msgspec

from raycons.features.jobs.maps.core.bitmaps import bitmap_of, from_bytes, offsets_of, to_bytes
from raycons.features.jobs.maps.core.runs import OVERDUE

# A unit whose workers die is given up after its attempts, but not before so many deaths: one or two
# may have other reasons.
MIN_DEATHS = 3
SUSPECT_LOSSES = 3  # of hosts and coordinators, after which a unit is a suspect
LOSSES_IN_COMPANY = 7  # after which it runs alone
MAX_LOSSES = 10


class DeathCause(Enum):
    """Why a run has ended without its report."""

    CRASH = auto()  # of a process that had no other run
    SHARED = auto()  # another run may be the cause: it was in the process, or filled the memory
    OVERDUE = auto()  # its process had no other run, and was killed after `at_most` in silence
    LOST = auto()  # with its host or its coordinator


class WorkerDeath(NamedTuple):
    """The end of a worker in the middle of a run."""

    reason: str
    cause: DeathCause = DeathCause.CRASH
    saved: int = 0  # the set of the units that have saved a new checkpoint in this run


@dataclass
class AttemptHistory:
    """What has happened to the units of a page that have no result. Dictionaries are by offset."""

    tries: dict[int, int] = field(default_factory=dict)  # attempts that have failed
    shared_deaths: dict[int, int] = field(default_factory=dict)
    losses: dict[int, int] = field(default_factory=dict)
    given_up: dict[int, str] = field(default_factory=dict)  # see `Run`
    suspects: dict[int, int] = field(default_factory=dict)  # sets, by the most units of their runs
    alone: int = 0  # units that run only while no other one does
    # The run, cause and reason, for units that look for the cause among their rows
    last_deaths: dict[int, tuple[int, DeathCause, str]] = field(default_factory=dict)
    # Those of `tries` that were granted for transient errors, and leave a unit all its deaths.
    extra_tries: dict[int, int] = field(default_factory=dict)

    def count_try(self, offset: int, *, is_extra: bool = False) -> int:
        """An attempt has failed; returns how many have."""
        if is_extra:
            _count(self.extra_tries, offset)
        return _count(self.tries, offset)

    def suspect(self, units: int, run_size: int) -> None:
        """These units get runs of their own, with at most `run_size` units."""
        self._keep_suspects(~units)
        if units:
            self.suspects[run_size] = self.suspects.get(run_size, 0) | units

    def blame(self, offset: int, death: WorkerDeath, *, attempts: int, max_deaths: int) -> None:
        """Count the death of a worker in which only this unit of the run can have been running."""
        if death.saved >> offset & 1:
            return
        if death.cause is DeathCause.OVERDUE:
            if self.count_try(offset) >= attempts:
                self.given_up[offset] = OVERDUE
        elif death.cause is not DeathCause.LOST:
            self._count_death(offset, death, max_deaths or max(attempts, MIN_DEATHS))
        elif self.losses[offset] >= MAX_LOSSES:
            self.given_up[offset] = death.reason

    def count_loss(self, units: int) -> int:
        """These units may have been running at a loss; returns those that are suspects now."""
        counts = {offset: _count(self.losses, offset) for offset in offsets_of(units)}
        self.alone |= bitmap_of(at for at, count in counts.items() if count >= LOSSES_IN_COMPANY)
        return bitmap_of(at for at, count in counts.items() if count >= SUSPECT_LOSSES)

    def forget_losses(self, units: int) -> None:
        """These units have saved something new, so their earlier ends were no endless loop."""
        for offset in offsets_of(units):
            self.losses.pop(offset, None)
            self.shared_deaths.pop(offset, None)
        self._keep_suspects(~units)
        self.alone &= ~units

    def forget_tries(self, units: int) -> None:
        """These units of many rows have got further, so only failures in a row add up.

        Each bad row costs such a unit some workers, and any start of a worker may fail by chance.
        """
        for offset in offsets_of(units):
            self.tries.pop(offset, None)
            self.extra_tries.pop(offset, None)

    def _count_death(self, offset: int, death: WorkerDeath, allowed: int) -> None:
        is_certain = death.cause is DeathCause.CRASH or self.alone >> offset & 1
        _count(self.tries if is_certain else self.shared_deaths, offset)
        tries = self.tries.get(offset, 0) - self.extra_tries.get(offset, 0)
        remaining = allowed - tries - self.shared_deaths.get(offset, 0)
        if remaining <= 0 and is_certain:
            self.given_up[offset] = death.reason
        elif remaining <= 1 and not is_certain:
            self.alone |= 1 << offset

    def keep(self, units: int) -> None:
        """Forget all other units: one that `retry` releases begins like any other."""
        for counts in (
            self.tries,
            self.extra_tries,
            self.shared_deaths,
            self.losses,
            self.given_up,
            self.last_deaths,
        ):
            for offset in [each for each in counts if not units >> each & 1]:
                del counts[offset]
        self._keep_suspects(units)
        self.alone &= units

    def _keep_suspects(self, units: int) -> None:
        kept = ((size, each & units) for size, each in self.suspects.items())
        self.suspects = {size: each for size, each in kept if each}

    @property
    def all_suspects(self) -> int:
        return sum(self.suspects.values())

    def tries_of(self, units: int) -> dict[int, int]:
        """How often these units have been tried, without those that have not."""
        if not self.tries:
            return {}
        return {offset: self.tries[offset] for offset in offsets_of(units) if offset in self.tries}

    def encode(self) -> bytes:
        """The stored form, without `extra_tries`, for which earlier releases leave no room.

        >>> history = AttemptHistory(tries={3: 1}, suspects={16: 1 << 999}, alone=8)
        >>> history.last_deaths[3] = 1 << 70, DeathCause.LOST, "preempted"
        >>> AttemptHistory.decode(history.encode()) == history
        True
        """
        suspects = {size: to_bytes(units) for size, units in self.suspects.items()}
        counts = self.tries, self.shared_deaths, self.losses
        deaths = [
            (offset, to_bytes(run), cause.name, reason)
            for offset, (run, cause, reason) in self.last_deaths.items()
        ]
        parts = counts, self.given_up, suspects, to_bytes(self.alone)
        return msgspec.msgpack.encode((*parts, *deaths))

    @classmethod
    def decode(cls, data: bytes) -> AttemptHistory:
        counts, given_up, stored, alone, *deaths = msgspec.msgpack.decode(data)
        tries, shared_deaths, losses = counts
        last = {at: (from_bytes(run), DeathCause[cause], why) for at, run, cause, why in deaths}
        suspects = {size: from_bytes(units) for size, units in stored.items()}
        return cls(tries, shared_deaths, losses, given_up, suspects, from_bytes(alone), last)


def _count(counts: dict[int, int], offset: int) -> int:
    counts[offset] = counts.get(offset, 0) + 1
    return counts[offset]
