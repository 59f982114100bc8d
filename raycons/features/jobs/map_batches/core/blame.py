"""Finds the row, or the step, that kills the workers of a shard. A `Blame` is its checkpoint.

Rules of this file
- A shard rarely saves a checkpoint until one of its workers has died. From then on it is *careful*:
  it saves what it is about to do before each step, so that the next death shows what was running.
- Rows that were in a call at a death are suspects. They run first, in smaller and smaller groups.
  A death counts against a row only if that row ran alone.
- A death outside any call counts against the step that was running. So a shard also fails in the
  end if joining its parts always runs out of memory.
- The loss of a host counts only if it happens repeatedly while the shard makes no progress.
"""

from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from raycons.features.jobs.map_batches.core.format import Failure, Round
from raycons.features.jobs.map_batches.core.ranges import Ranges, size
from raycons.features.jobs.maps.core.blame import LOSSES_IN_COMPANY, MIN_DEATHS, DeathCause

Step = Literal["reading", "writing"]

# Each death costs the start of a worker with its model, and a small call costs little. So suspects
# are split in more parts than the two for an exception.
SPLIT = 16


class Death(NamedTuple):
    """The end of a worker in the middle of an attempt."""

    run: int
    cause: DeathCause
    reason: str


class Limits(NamedTuple):
    """When a row is given up."""

    attempts: int = 1  # that raise, or exceed `at_most`
    deaths: int = MIN_DEATHS
    timeout: str = ""  # the error for a call that has held the GIL beyond `at_most`


class Blame(msgspec.Struct, frozen=True):
    """What the attempts of a shard have learned from the deaths of their workers."""

    round: Round  # in another one, the counts restart
    is_careful: bool = False
    counted: str = ""  # the run of the last death that was counted; too long for msgpack's numbers
    # What was under way:
    run: str = ""
    step: Step = "reading"
    in_calls: Ranges = ()
    # What follows from the deaths:
    suspects: Ranges = ()
    deaths: int = 0  # of the only suspect
    failure: Failure | None = msgspec.field(default=None, name="verdict")  # of the only suspect
    step_deaths: int = 0  # since the last part
    losses: int = 0  # since the last part
    tries: dict[int, int] = {}  # of unfinished rows, when an attempt has ended early
    # For a row in `tries`: the end of the adjacent rows that share its count.
    tries_end: dict[int, int] = {}

    @property
    def rows_at_once(self) -> int:
        """How many of the suspects may be in calls at the same time."""
        return -(-size(self.suspects) // SPLIT)

    def with_tries(self, by_row: dict[int, int]) -> Blame:
        """Store the counts as ranges: an entry per row could exceed the size of a checkpoint."""
        tries, ends, first = {}, {}, 0
        for at, count in sorted(by_row.items()):
            if by_row.get(at - 1) == count:
                ends[first] = at + 1
            else:
                first, tries[at] = at, count
        return replace(self, tries=tries, tries_end=ends)

    def tries_by_row(self) -> dict[int, int]:
        return {
            at: count
            for first, count in self.tries.items()
            for at in range(first, self.tries_end.get(first, first + 1))
        }

    def after(self, death: Death | None, limits: Limits) -> Blame:
        """With this death, unless it is counted."""
        if death is None or str(death.run) == self.counted:
            return self
        blame = replace(self, counted=str(death.run))
        if death.cause is DeathCause.LOST and self.losses < LOSSES_IN_COMPANY:
            return replace(blame, losses=self.losses + 1)
        if not self.is_careful or self.run != str(death.run):  # nothing shows what was under way
            return replace(blame, is_careful=True)
        if not self.in_calls:
            # `at_most` is for calls. Silence outside of them shows a host that is overloaded.
            if death.cause is DeathCause.OVERDUE and self.losses < LOSSES_IN_COMPANY:
                return replace(blame, losses=self.losses + 1)
            return replace(blame, step_deaths=self.step_deaths + 1)
        if death.cause is DeathCause.OVERDUE:
            return blame.suspecting(self.in_calls, limits.attempts, limits.timeout)
        error = f"UnitFailed: its workers died too often; the last one: {death.reason}"
        return blame.suspecting(self.in_calls, limits.deaths, error)

    def suspecting(self, rows: Ranges, allowed: int, error: str, traceback: str = "") -> Blame:
        """These rows were in the calls that have ended a process."""
        if size(rows) > 1:
            return replace(self, suspects=rows, deaths=0, failure=None)
        deaths = self.deaths + 1 if rows == self.suspects else 1
        failure = Failure(rows[0][0], error, traceback) if deaths >= allowed else None
        return replace(self, suspects=rows, deaths=deaths, failure=failure)

    def without_suspects(self) -> Blame:
        """Each suspect has a result or a failure in a part."""
        return replace(self, suspects=(), deaths=0, failure=None)

    def after_progress(self) -> Blame:
        """The shard has written a part, so the earlier ends were no endless loop."""
        return replace(self, step_deaths=0, losses=0)
