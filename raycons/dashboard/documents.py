"""What each view shows. `VIEW.json` is a `Page`, and the HTML is a pure function of the same.

Names may be any text; see `outgoing`. Values, inputs and errors are for reading: see `values`.
"""

from typing import Literal

import msgspec

State = Literal["serving", "electing", "no quorum", "stopped", "unreachable"]
Level = Literal["error", "warning"]
Series = list[tuple[float, float]]  # seconds from now, which are negative, and the figure then


class Document(msgspec.Struct, frozen=True, kw_only=True):
    """A part of a view."""


class Health(Document, frozen=True, kw_only=True):
    """Whether the cluster serves."""

    name: str
    state: State
    reason: str = ""  # while it serves: that its replicated class does not
    has_log: bool = True  # CASPaxos has none, and so lacks most views


class Page[D](Document, frozen=True, kw_only=True):
    """A view with the state of its cluster."""

    cluster: Health
    read_only: bool = False
    data: D | None  # None: it has not been read yet
    age_s: float = 0.0  # of `data`
    error: str = ""  # why the last attempt to read it has failed


# --- overview -------------------------------------------------------------------------------------


class Problem(Document, frozen=True):
    """Something that needs attention."""

    level: Level
    kind: Literal["class", "cluster", "member", "archive", "batch", "queue"]
    subject: str  # its name, if it has one
    text: str
    url: str  # relative


class Counts(Document, frozen=True, kw_only=True):
    """The items of all queues."""

    queues: int = 0
    free: int = 0
    taken: int = 0
    delayed: int = 0
    failed: int = 0


class RetryError(Document, frozen=True, kw_only=True):
    """Attempts of the last minute that will be tried again, and whose errors are alike."""

    error: str  # of one of them
    count: int


class BatchRow(Document, frozen=True, kw_only=True):
    """The progress of a batch."""

    name: str
    state: Literal["running", "blocked", "cancelled", "finished", "unknown"]
    total: int
    done: int = 0
    failed: int = 0
    per_second: float = 0.0
    left_s: float | None = None
    blocked_reason: str = ""
    straggler: str = ""
    output: str = ""  # of a job over files, whose counts and rate are of input rows
    estimated: bool = False  # whether `total` is a guess
    retries: int = 0  # attempts of the last minute that will be tried again
    retry_errors: list[RetryError] = []

    @property
    def noun(self) -> str:
        """What it counts."""
        return "row" if self.output else "unit"


class ReplicatedClass(Document, frozen=True, kw_only=True):
    """The class that the cluster replicates."""

    name: str
    version: int
    stopped: bool  # it takes no calls


class Overview(Document, frozen=True, kw_only=True):
    """What needs attention, and the work over time."""

    problems: list[Problem]
    state_machine: ReplicatedClass | None = None
    members: int
    serving: int
    leader: int
    running: list[BatchRow]  # the first ones
    batches: int
    unread_batches: int = 0  # whose problems are not known yet
    failed_units: int = 0  # and rows, of all batches
    items: Counts
    units_per_second: Series  # that are done
    failures_per_second: Series = []
    items_per_second: Series
    writes_per_second: Series


# --- batches --------------------------------------------------------------------------------------


class Batches(Document, frozen=True, kw_only=True):
    """A page of batches, by name."""

    batches: list[BatchRow]
    next: str | None = None


class Unit(Document, frozen=True, kw_only=True):
    """A unit that runs."""

    number: int
    input: str
    attempt: int
    age_s: float
    host: str
    pid: int
    is_straggler: bool


class FailedInput(Document, frozen=True, kw_only=True):
    """A unit that has failed; or a row, whose input is its file."""

    number: int | None  # None: not one row, but a whole shard
    input: str
    error: str


class FailureGroup(Document, frozen=True, kw_only=True):
    """Units, rows or items whose errors are alike; see `raycons.ErrorGroup`."""

    id: str = ""
    error: str  # of the first, as is the traceback
    traceback: str
    count: int
    units: list[FailedInput]  # the first ones; none of a queue


class Failures(Document, frozen=True, kw_only=True):
    """A page of the failures of one group."""

    progress: BatchRow
    group: FailureGroup
    units: list[FailedInput]
    next: int | None = None


class UnitDetails(Document, frozen=True, kw_only=True):
    """A unit; the fields are those of `maps.units.StoredUnit`."""

    batch: str
    number: int
    is_shard: bool = False  # of a job over files
    key: str | None = None
    state: Literal["waiting", "running", "done", "failed"]
    input: str
    result: str | None = None
    error: str = ""
    traceback: str = ""
    attempts: int | None = None
    host: str = ""
    pid: int = 0
    age_s: float | None = None  # of its result, or of the attempt that runs
    code_version: str = ""
    is_other_code: bool = False

    def older_by(self, seconds: float) -> UnitDetails:
        age_s = None if self.age_s is None else round(self.age_s + seconds, 3)
        return msgspec.structs.replace(self, age_s=age_s)


class Batch(Document, frozen=True, kw_only=True):
    """One batch."""

    progress: BatchRow
    units_per_second: Series  # that are done, over the time in which the batch has run
    failures_per_second: Series = []
    running: list[Unit]  # the oldest ones
    failures: list[FailureGroup]
    latest: list[UnitDetails] = []  # results, the latest first
    has_keys: bool = False
    durations: list[tuple[float, int]]  # an upper bound in seconds, and the units up to it
    median_s: float | None
    failures_error: str = ""  # why the failures could not be read


# --- queues, schedules and limits -----------------------------------------------------------------


class QueueRow(Document, frozen=True, kw_only=True):
    """The lengths of a queue; the fields are those of `raycons.QueueStats`."""

    name: str
    free: int = 0
    taken: int = 0
    delayed: int = 0
    failed: int = 0
    oldest_s: float | None = None
    idle_s: float | None = None
    paused: bool = False
    retries: int = 0
    retry_errors: list[RetryError] = []


class Queues(Document, frozen=True, kw_only=True):
    """A page of queues, by name."""

    queues: list[QueueRow]
    next: str | None = None
    total: Counts
    free: Series
    failed: Series
    items_per_second: Series


class Item(Document, frozen=True, kw_only=True):
    """An item of a queue."""

    queue: str
    id: int
    state: str  # free, delayed, taken or failed
    value: str
    attempts: int  # that have ended
    priority: int = 0
    key: str | None = None
    error: str = ""  # of the last attempt


class Worker(Document, frozen=True, kw_only=True):
    """A program that holds an item, or waits for one."""

    item: int | None
    seconds: float
    host: str
    pid: int
    program: str


class Queue(Document, frozen=True, kw_only=True):
    """One queue."""

    lengths: QueueRow
    free: Series
    workers: list[Worker]
    failures: list[FailureGroup] = []
    failed_items: list[Item]
    next_failed: int | None = None
    items: list[Item]  # the others, from the oldest free one on
    next: int | None = None


class Schedule(Document, frozen=True, kw_only=True):
    """A schedule of a queue."""

    queue: str
    name: str
    when: str
    zone: str
    next: str | None  # in ISO 8601; None: it is paused, or ticks no more
    next_in_s: float | None
    paused: bool = False


class Schedules(Document, frozen=True, kw_only=True):
    """A page of schedules, by queue and name."""

    schedules: list[Schedule]
    next: int | None = None


class Limit(Document, frozen=True, kw_only=True):
    """A rule of a rate limit; the fields are those of `raycons.LimitStats`."""

    name: str
    limit: int
    per_s: float
    used: int
    waiting: int


class Limits(Document, frozen=True, kw_only=True):
    """A page of rate limits, by name."""

    limits: list[Limit]
    next: str | None = None


# --- locks, actors and transactions ---------------------------------------------------------------


class Claim(Document, frozen=True, kw_only=True):
    """A program that holds a lock, or waits for it; the fields are those of `raycons.Claimant`."""

    kind: str
    name: str
    token: int  # 0: it waits
    seconds: float
    host: str
    pid: int
    program: str


class Locks(Document, frozen=True, kw_only=True):
    """The first claims of each kind: by name, holders first."""

    claims: list[Claim]
    more: bool = False


class Actor(Document, frozen=True, kw_only=True):
    """A durable actor."""

    name: str
    kind: str  # its class
    running: bool
    host: str
    pid: int
    starts: int


class Actors(Document, frozen=True, kw_only=True):
    """A page of durable actors."""

    actors: list[Actor]
    next: str | None = None


class Transaction(Document, frozen=True, kw_only=True):
    """A transaction that is decided, and has not ended in all its databases."""

    id: str
    age_s: float
    decision: str
    waits_for: list[str]


class Transactions(Document, frozen=True, kw_only=True):
    """The oldest open transactions."""

    transactions: list[Transaction]


# --- keys -----------------------------------------------------------------------------------------


class Key(Document, frozen=True, kw_only=True):
    """A key of the store."""

    key: str
    version: int
    create_revision: int
    mod_revision: int
    ttl_s: float | None = None
    value: str | None = None  # only in the view of one key, as is its size
    size_bytes: int | None = None


class Keys(Document, frozen=True, kw_only=True):
    """A page of keys, in order."""

    keys: list[Key]
    next: str | None = None
    revision: int
    is_stale: bool = False  # one member has answered, without a quorum


# --- consensus ------------------------------------------------------------------------------------


class Member(Document, frozen=True, kw_only=True):
    """A member; the fields are those of `raycons.ReplicaStatus`."""

    id: int
    state: str
    reason: str = ""
    role: str = ""
    duty: str = "all"
    term: int = 0
    commit: int = 0
    lag: int = 0
    log_entries: int = 0
    store_bytes: int = 0
    sync_s: float = 0.0
    hostname: str = ""
    pid: int = 0
    isolated: bool = False
    trouble: str = ""


class Election(Document, frozen=True, kw_only=True):
    """An election; the fields are those of `ReplicaStatus.elections`."""

    term: int
    leader: int
    ago_s: float
    reason: str
    leaderless_s: float | None


class Consensus(Document, frozen=True, kw_only=True):
    """The members, and their elections."""

    protocol: str
    leader: int
    term: int
    tolerates: int  # members
    tolerates_hosts: int = 0
    fault_injection: bool
    members: list[Member]
    notes: list[str]
    archive_lag_s: float | None = None  # None: it has no archive
    elections: list[Election]  # the latest first
    writes_per_second: Series
