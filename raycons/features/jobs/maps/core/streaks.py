"""Decides in the worker what a failed call costs its *row*: a unit of `map`, or a row of a shard.

Rules of this file
- A transient error is retried with backoff. A streak of them is an outage; see `outages`.
- A call that may have had an effect costs each of its rows an attempt, even as a probe. By default,
  a row has six attempts for such calls. It fails only in a call of its own.
- Any other failure is held until its process succeeds in a call that began later, or such a call
  takes long. The failures that are still held at the end of a run go to `attribution`.
- A run stops after a streak: too many new rows have failed without a success between them.
- A worker whose previous call has failed *declines* the last retry of a guarded row.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

from raycons.features.user_functions.symptoms import Symptom
from raycons.util.backoff import doubled

RowId = tuple[int, int]  # the number of a unit, and a position in it
WHOLE = -1  # the position that stands for the unit itself

STREAK = 5  # rows
FREE_RETRIES, FIRST_DELAY_S, MAX_DELAY_S = 5, 0.25, 5.0  # after transient errors; the delay doubles
HOLD_S, MAX_HOLD_S = 2.0, 60.0  # until a streak expires, plus three times the duration of its calls
SPLIT_AFTER = 3  # times that a batch is throttled, before it is halved
DOWN_AFTER = 3  # attempts of one row without a success, which leaves it some for after the outage


def backoff_s(errors: int) -> float:
    """Return the delay after a row has had this many transient errors."""
    return doubled(FIRST_DELAY_S, MAX_DELAY_S, times=errors - 1)


class Undecided(Exception):
    """A unit of many rows has stored its results, and must wait for the planner."""


class WorkerId(NamedTuple):
    """A process with a loaded function."""

    node: str = ""  # of Ray
    pid: int = 0
    token: str = ""  # random


class Replacement(NamedTuple):
    """A worker whose process has to end."""

    worker: WorkerId
    error: str
    # The nodes of healthy workers, which should get the work instead of its successor.
    healthy_nodes: frozenset[str] = frozenset()


@dataclass(slots=True)
class WorkerHealth:
    """What the runs of one process share. Times are those of its clock."""

    id: WorkerId
    successes: int = 0  # calls
    failures: int = 0  # of the rows in its streaks, however short
    proven_at: float = -math.inf  # the latest start of a call that has succeeded
    failing_since: float = -math.inf  # the first failure after that start
    succeeded_at: float = -math.inf  # the end of the last successful call
    transient: int = 0  # new rows with a transient error since then

    @property
    def is_suspect(self) -> bool:
        """Whether its previous call has failed, in a way that a broken worker could explain."""
        return self.proven_at < self.failing_since


class Guidance(NamedTuple):
    """What a run has to know about the earlier failures of its batch."""

    limit: int  # the length of a streak at which it stops
    blames_rows: bool = False  # no failure is held until a call succeeds
    requeued: frozenset[RowId] = frozenset()  # have failed in a replaced worker; a call each
    blamed: Mapping[RowId, Any] = {}  # the `outcome` of each held failure that counts
    retries: Mapping[RowId, tuple[int, int]] = {}  # each row's transient errors, and its 429s
    probe: Literal["", "new", "failed"] = ""  # make one call, if possible for such a row
    gives_up: bool = False  # the rows in `retries` get no more free ones
    fails_reruns: frozenset[Symptom] = frozenset()  # nor do earlier failures, after these errors
    limits_calls: bool = False  # the user has passed `attempts`
    has_charged_batch: bool = False  # so a row that has used an attempt may still be good
    guarded: frozenset[RowId] = frozenset()  # a suspect worker declines their last retries


class RetryPolicy(NamedTuple):
    """How often, and in how large a batch, the function is called for a row."""

    attempts: int = 0  # that the user has passed; 0: the default applies
    batch_size: int = 1

    @classmethod
    def of(cls, attempts: int, batch_size: int, *, limits_calls: bool) -> RetryPolicy:
        """Return the policy for the options of a job. Those of 0.4.0 lack `limits_calls`."""
        return cls(attempts if limits_calls or attempts > 1 else 0, batch_size)

    @property
    def is_strict(self) -> bool:
        """Whether a broken worker costs attempts. The search in a batch repeats rows anyway."""
        return self.attempts > 0 and self.batch_size == 1

    @property
    def calls_once(self) -> bool:
        """Whether no requeued row runs again, to show that its worker was at fault."""
        return self.is_strict and self.attempts == 1

    def is_last_retry(self, tries: int) -> bool:
        """Whether a row with so many failed attempts cannot afford another one."""
        return tries > 0 and tries + 1 >= (self.attempts or 1 + FREE_RETRIES)

    def size_after(self, tries: int) -> int:
        """Each failed attempt halves a row's batch, and its last retry is a call of its own."""
        return 1 if self.is_last_retry(tries) else max(self.batch_size >> tries, 1)


class FailedCall(NamedTuple):
    """A call that has raised."""

    symptom: Symptom
    error: str
    began_at: float
    ended_at: float
    is_rerun: bool = False  # its first row failed when the program ran before


class HeldFailure(NamedTuple):
    """A failure of one row that does not count yet."""

    row: RowId
    outcome: Any  # what a worker needs to record it without another call
    at: float
    is_first: bool  # of its process since a success, so it may have caused the others
    is_repeated: bool  # the row was part of an earlier streak
    is_charged: bool  # it costs an attempt even if the worker is at fault


class StreakReport(NamedTuple):
    """What a run has found out about its worker."""

    health: WorkerHealth
    recovered: int  # requeued rows that have succeeded
    held: Sequence[HeldFailure]
    length: int  # of the run's streak
    first_batch: Sequence[RowId]  # the rows of the process's first failure, if it had several
    last: FailedCall | None
    hold_s: float
    has_succeeded: bool  # some call of this run
    retries: Mapping[RowId, tuple[int, int] | None]  # the changes; None: the row has succeeded
    outage: FailedCall | None
    has_charged_batch: bool
    policy: RetryPolicy
    declined: frozenset[int]  # units


class Streak:
    """The failures of one run since the last success of its process."""

    def __init__(self, guidance: Guidance, health: WorkerHealth) -> None:
        self.guidance, self.health = guidance, health
        self.policy = RetryPolicy()  # set by the code that calls the function
        self.held: list[HeldFailure] = []
        self.declined: set[int] = set()  # units that the run leaves unfinished; see `declines`
        self.must_stop = False  # the run begins no more calls
        self.first_success_at: float | None = None  # the start of that call
        self.write_error = ""  # why the run cannot store the results that it has in memory
        self._length, self._successes = 0, health.successes  # see `length`
        self._recovered: set[RowId] = set()
        self._first_batch: Sequence[RowId] = ()
        self._last: FailedCall | None = None
        self._hold_s = 0.0
        self._retries: dict[RowId, tuple[int, int] | None] = {}
        self._outage: FailedCall | None = None
        self._has_charged_batch = guidance.has_charged_batch

    @property
    def length(self) -> int:
        """The number of different rows that have failed one after another."""
        return self._length if self._successes == self.health.successes else 0

    def succeeded(self, row: RowId, began_at: float, now: float) -> None:
        """A call has returned; `row` is its first."""
        health = self.health
        health.successes += 1
        health.succeeded_at, health.transient, self._outage = now, 0, None
        if self._retries.pop(row, None) or row in self.guidance.retries:
            self._retries[row] = None
        health.proven_at = max(health.proven_at, began_at)
        if self.first_success_at is None:
            self.first_success_at = began_at
        if requeued := self.guidance.requeued:  # an unreadable shard is requeued as a whole
            self._recovered |= {row, (row[0], WHOLE)} & requeued
        is_fresh = health.failing_since == -math.inf and health.successes <= self.guidance.limit
        if is_fresh and self.policy.calls_once:  # the only sign that a replacement has helped
            self._recovered.add(row)

    def declines(self, row: RowId, tries: int) -> bool:
        """Whether a row with so many failed attempts has to wait for a healthy worker."""
        guidance, policy = self.guidance, self.policy
        is_guarded = row in guidance.guarded and policy.is_strict and not guidance.probe
        return is_guarded and self.health.is_suspect and policy.is_last_retry(tries)

    def attempts(self, row: RowId, call: FailedCall) -> int:
        """Return the number of attempts after which this error fails a row."""
        has_retries = call.symptom is Symptom.SERVICE and not self._gives_up(row, call)
        return self.policy.attempts or 1 + FREE_RETRIES * has_retries

    def free_retry(self, row: RowId, call: FailedCall, size: int, tries: int) -> float | None:
        """Return the delay before a call for `size` rows is repeated at no cost; None: it isn't."""
        guidance, health, symptom = self.guidance, self.health, call.symptom
        before = self._retries.get(row, guidance.retries.get(row))
        errors, throttles = before or (0, 0)
        is_throttled = symptom in (Symptom.THROTTLED, Symptom.OUTPUT)
        if not symptom.is_transient or (self._gives_up(row, call) and not symptom.is_storage):
            return None
        is_charged = symptom is Symptom.SERVICE
        self._has_charged_batch |= is_charged and size > 1
        if size > 1 and not is_charged and (not is_throttled or throttles >= SPLIT_AFTER):
            return None  # halving is a retry, too
        step = 0 if guidance.probe else FREE_RETRIES if symptom is Symptom.DENIED else 1
        count = (throttles if is_throttled else errors) + step
        self._retries[row] = (errors, count) if is_throttled else (count, throttles)
        # Rows that time out fail last and together, although calls after theirs have succeeded.
        health.transient += before is None and call.began_at >= health.proven_at
        is_free = not is_charged and symptom is not Symptom.OVERDUE
        is_down = guidance.probe or symptom.is_storage or health.transient >= STREAK
        # Without a recent success nothing points to the row, unless outages keep ending.
        quiet_s = call.began_at - health.succeeded_at
        if is_free and step and count > FREE_RETRIES:
            is_down = quiet_s > MAX_DELAY_S
            if not is_throttled and (not is_down or count >= 2 * FREE_RETRIES):
                return None
        elif is_charged and not self.policy.attempts and DOWN_AFTER <= tries + 1 <= FREE_RETRIES:
            is_down = is_down or quiet_s > backoff_s(DOWN_AFTER)
        if is_down:
            self._outage, self.must_stop = call, True
        return backoff_s(count) if is_free else None

    def batch_failed(self, rows: Iterable[RowId], call: FailedCall) -> None:
        """A call with several rows has raised, and will be halved."""
        if self._may_be_worker(call):
            if self._is_first(call):
                self._first_batch = [*rows]
            self._extend(call, counts=False)  # any large batch may have a bad row

    def hold(
        self, row: RowId, call: FailedCall, outcome: Any, *, tries: int, was_called: bool = True
    ) -> bool:
        """A row has raised, after so many attempts. Returns False if the failure counts at once.

        `was_called` is false if the error has occurred outside the user's function.
        """
        if not self._may_be_worker(call):
            return False
        is_first, is_repeated = self._is_first(call), row in self.guidance.requeued
        is_charged = was_called and self.policy.is_strict
        # By default, only transient errors and crashes leave a row with another attempt.
        may_be_good = (is_charged and is_repeated) or (was_called and not self.policy.attempts)
        is_known_bad = tries and not (may_be_good or self._has_charged_batch)
        if is_known_bad and not self.length:
            return False
        self.held.append(
            HeldFailure(row, outcome, call.ended_at, is_first, is_repeated, is_charged)
        )
        self._extend(call, counts=not is_known_bad)
        return True

    def take_blamed(
        self, now: float, busy_since: float = math.inf, unit: int | None = None
    ) -> list[HeldFailure]:
        """The held failures that count now. `busy_since`: the start of the newest running call.

        With a `unit`, those of other units stay.
        """
        if not self.held or self.must_stop:
            return []
        has_expired = now - max(busy_since, self.held[-1].at) >= self._hold_s
        until = now if has_expired else self.health.proven_at
        count = next((n for n, each in enumerate(self.held) if each.at > until), len(self.held))
        blamed = [each for each in self.held[:count] if unit in (None, each.row[0])]
        self.held[:count] = [each for each in self.held[:count] if unit not in (None, each.row[0])]
        return blamed

    def report(self) -> StreakReport:
        """What the tracker gets at the end of the run."""
        it = self.health
        return StreakReport(
            WorkerHealth(it.id, it.successes, it.failures, it.proven_at, it.failing_since),
            len(self._recovered),
            self.held,
            self._length if self._length >= self.guidance.limit else self.length,
            self._first_batch if it.is_suspect else (),
            self._last,
            self._hold_s,
            self.first_success_at is not None,
            self._retries,
            self._outage,
            self._has_charged_batch,
            self.policy,
            frozenset(self.declined),
        )

    def _gives_up(self, row: RowId, call: FailedCall) -> bool:
        guidance = self.guidance
        if guidance.gives_up and self._retries.get(row, guidance.retries.get(row)):
            return True
        return call.is_rerun and call.symptom in guidance.fails_reruns

    def _may_be_worker(self, call: FailedCall) -> bool:
        is_settled = self.guidance.blames_rows and self.first_success_at is None
        return not is_settled and call.symptom in (Symptom.UNKNOWN, Symptom.ACCESS)

    def _is_first(self, call: FailedCall) -> bool:
        if self.health.is_suspect:
            return False
        self.health.failing_since, self._first_batch = call.ended_at, ()
        return True

    def _extend(self, call: FailedCall, *, counts: bool) -> None:
        if self._length >= self.guidance.limit:
            return
        hold_s = min(HOLD_S + 3 * (call.ended_at - call.began_at), MAX_HOLD_S)
        self._hold_s = max(hold_s if counts else HOLD_S, self._hold_s if self.length else 0.0)
        self._length, self._successes = self.length + counts, self.health.successes
        self._last = call
        self.health.failures += counts
        self.must_stop |= self._length >= self.guidance.limit
