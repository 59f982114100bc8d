"""What the planner and a worker send each other about a run.

    planner --- Run ----------------------> worker     as the argument of a Ray task
    planner <-- RunStatus, in the store --- worker     while it lasts, unless it is over quickly
    planner <-- RunReport ----------------- worker     as the result of the task

Both ends have the same version of raycons (`running.versions`).
"""

from typing import NamedTuple

import msgspec

from raycons.features.jobs.maps.core.durations import Durations
from raycons.features.jobs.maps.core.retries import RetryCounts
from raycons.features.jobs.maps.core.streaks import RetryPolicy, WorkerId

STATUS_S = 0.5  # between two statuses of a run, if it has news
OVERDUE = "it exceeded at_most"  # as `Run.given_up`


def heartbeat_s(at_most_s: float) -> float:
    """The seconds between two statuses of a run with this time limit, if it has no news."""
    return min(max(at_most_s / 4, STATUS_S), 5.0)


class RunOptions(NamedTuple):
    """The options of a batch that planner and worker follow; see `BatchSpec`."""

    attempts: int = 1
    delays_s: tuple[float, ...] = (0.0,)
    max_deaths: int = 0
    max_failed: int = 0
    parallel: int = 0
    is_class: bool = False
    batch_size: int = 0
    concurrency: int = 1
    at_most_s: float = 0.0
    has_rows: bool = False
    limits_calls: bool = False
    retried_below: int = 0

    @property
    def policy(self) -> RetryPolicy:
        """That for whole units. The rows of a shard have their own."""
        return RetryPolicy.of(self.attempts, self.units_per_call, limits_calls=self.limits_calls)

    @property
    def units_per_call(self) -> int:
        return self.batch_size or 1

    @property
    def units_at_once(self) -> int:
        """The most units that run in one worker at the same time."""
        return self.units_per_call * self.concurrency


class RunningCall(NamedTuple):
    """A call of the user's function that has not returned."""

    offsets: list[int]  # of its units in the page
    began_at: float  # by the clock of the worker's host, in seconds since the epoch


class RunStatus(msgspec.Struct, frozen=True, array_like=True):
    """All that has happened in a run so far."""

    page: int
    host: str = ""
    pid: int = 0
    calls: list[RunningCall] = []  # the oldest first
    tries: dict[int, int] = {}  # of the units in `calls`; see `Run`
    has_waiting: bool = False  # whether some units have not begun
    recorded: bytes = b""  # its units with a stored result
    given_back: bytes = b""  # units that will not begin here; see `bitmaps.to_bytes`
    unit_s: float = 0.0  # the least that a unit takes of its worker's time, if some were given back
    raised: list[int] = []  # the offsets of units that have attempts left
    postponed: dict[int, float] = {}  # the seconds of each RetryAfter, by offset
    overdue: list[int] = []  # the offsets of units whose common call exceeded `at_most`
    is_stuck: bool = False  # a call exceeded `at_most`, and only the end of its process stops it
    durations: Durations = msgspec.field(default_factory=Durations)
    succeeded: int = 0  # units
    retried: RetryCounts = {}  # the errors of `raised` and `postponed`
    limiter: str = ""  # for whose permits all `calls` wait; "": some do not wait
    # Of its `Streak`:
    worker: WorkerId | None = None
    first_success_at: float | None = None
    write_error: str = ""


class RunStart(NamedTuple):
    """Where a run has begun, and when by the scheduler's clock."""

    at: float
    host: str
    pid: int


class SilentRun(msgspec.Struct, frozen=True, array_like=True):
    """A run whose worker cannot say which units run, because one of them holds the GIL."""

    number: int | str  # written as text, because it can be too large for the integers of msgpack
    page: int
    units: bytes  # one of which runs; see `bitmaps.to_bytes`
    tries: dict[int, int]  # see `Run`
    since: float  # in seconds since the epoch
    host: str
    pid: int
