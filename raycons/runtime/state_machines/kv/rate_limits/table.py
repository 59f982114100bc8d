"""The rate limits of a group, and the clock by which their permits age.

    CURRENT  40                          the clock, as msgpack; only while there are rate limits
    CURRENT  41 name                     a rate limit, as msgpack
    CURRENT  42 time (8) name            when to look whether the rate limit is still in use

The clock may be slow, but never fast. It advances with replicated time between two entries of the
same leader, and stands still from the last entry of one leader to the first of the next. While
there are rate limits, the leader writes an entry every few seconds, so a failover loses no more.

Before format 7, replicated time itself could leap, if MultiPaxos chose an old proposal of a leader
whose time was ahead. The clock therefore also stands still for an entry that takes its time from
an earlier one.
"""

from collections.abc import Iterator
from itertools import islice
from typing import cast

import msgspec
from msgspec.structs import astuple, replace

from raycons.runtime.state_machines.contract import Command, State, Table
from raycons.runtime.state_machines.kv.commands import Failed, FailureCode
from raycons.runtime.state_machines.kv.rate_limits.messages import (
    MAX_LOAN_US,
    MAX_PERMITS,
    MAX_WAITER_GROUPS,
    MAX_WINDOW_US,
    AdvanceClock,
    BorrowPermits,
    BorrowPostponed,
    ClockAdvanced,
    CorrectUsage,
    PermitsLent,
    RateLimitOperation,
    RateLimitResult,
    RateRule,
    UsageCorrected,
)
from raycons.runtime.state_machines.kv.rate_limits.sliding_window import MAX_RULES, RateLimit
from raycons.runtime.state_machines.kv.settings import (
    KeyValueSettings,
    invalid_failure,
    validate_name,
)

_CURRENT = Table.CURRENT
CLOCK = b"\x40"
_RATE_LIMIT = b"\x41"
_REVIEW = b"\x42"
_AFTER_REVIEWS = b"\x43"
_NAME_AT = len(_REVIEW) + 8

AGE_EVERY_US = 3_000_000
_OVERDUE_US = 1_000_000  # reviews gather for this long, or they would starve the compaction

# Limit the work of one entry. Part of the log's format.
_ENTRY_BYTES = 128 * 1024  # of the rate limits that it reads
_MIN_BYTES = 512  # that a rate limit counts for
_MAX_NUMBER = 2**62  # of any kind, so that sums can be stored


class RateLimitClock(msgspec.Struct, array_like=True):
    """The time of the rate limits, and the entry at which it was read."""

    now_us: int
    term: int
    time_us: int


def clock_for_restore(row: bytes) -> bytes:
    """The stored clock for a restored cluster, whose terms may begin below the clock's."""
    clock = msgspec.msgpack.decode(row, type=RateLimitClock)
    return msgspec.msgpack.encode(RateLimitClock(clock.now_us, 0, clock.time_us))


class RateLimitTable:
    """Carries out the operations on rate limits."""

    def __init__(self, state: State, settings: KeyValueSettings) -> None:
        self._state = state
        self._settings = settings
        self._encode = msgspec.msgpack.Encoder().encode
        self._decode = msgspec.msgpack.Decoder(RateLimit).decode
        self._clock: RateLimitClock | None = None  # None: there are no rate limits
        self._review_us = 0  # the time of the first review
        self._term = self._format = 0  # of the present command
        self._retimed = False  # whether its time is that of an earlier entry
        self._room_bytes = 0  # what it may still read

    def load(self) -> None:
        row = self._state.get(_CURRENT, CLOCK)
        self._clock = None if row is None else msgspec.msgpack.decode(row, type=RateLimitClock)
        self._review_us = self._first_review_us()

    def begin_command(self, command: Command) -> None:
        """The next operations belong to this command."""
        self._term, self._retimed, self._room_bytes = command.term, command.retimed, _ENTRY_BYTES
        self._format = command.version

    def apply(self, asked: RateLimitOperation, time_us: int) -> RateLimitResult | Failed:
        """Carry out one operation at this replicated time."""
        if self._room_bytes <= 0:
            return BorrowPostponed()
        if isinstance(asked, AdvanceClock):
            return self._advance_clock(time_us)
        refused = validate_name(self._settings, asked.name)
        if isinstance(asked, CorrectUsage):
            return refused or _validate_correction(asked) or self._correct(asked, time_us)
        return refused or _validate_borrow(asked) or self._borrow(asked, time_us)

    def due(self, time_us: int) -> AdvanceClock | None:
        """The operation that the leader should propose at this replicated time, if any."""
        clock = self._clock
        if clock is None:
            return None
        passed_us = time_us - clock.time_us
        is_overdue = clock.now_us + passed_us > self._review_us + _OVERDUE_US
        return AdvanceClock() if is_overdue or passed_us >= AGE_EVERY_US else None

    def clock_us(self, time_us: int) -> int:
        """The time of the rate limits at this replicated time, if no other leader comes first."""
        clock = self._clock
        return 0 if clock is None else clock.now_us + max(0, time_us - clock.time_us)

    def scan_from(self, start: bytes) -> Iterator[tuple[bytes, RateLimit]]:
        """Copies of the rate limits from this name on, in order."""
        for key, row in self._state.scan(_CURRENT, _RATE_LIMIT + start, _REVIEW):
            yield key[len(_RATE_LIMIT) :], self._decode(row)

    def _advance(self, time_us: int) -> int | None:
        """The time of a command; None for one that a later leader's has overtaken."""
        clock = self._clock = self._clock or RateLimitClock(0, self._term, time_us)
        if self._term < clock.term:
            return None
        if self._term == clock.term and not self._retimed:
            clock.now_us += time_us - clock.time_us
        clock.term, clock.time_us = self._term, time_us
        self._state.put(_CURRENT, CLOCK, self._encode(clock))
        return clock.now_us

    def _borrow(self, asked: BorrowPermits, time_us: int) -> PermitsLent | BorrowPostponed | Failed:
        now_us = self._advance(time_us)
        if now_us is None:
            return BorrowPostponed()
        stored = self._read(asked.name)
        rate_limit = stored or RateLimit()
        rate_limit.expire(now_us)
        if rate_limit.is_outdated(asked):
            return BorrowPostponed()
        if self._refuses_rules(rate_limit, asked.rules):
            return self._too_many_rules(asked.name, rate_limit)
        if asked.need > rate_limit.lowest_limit:  # it would hold up all others, for good
            message = (
                f"{asked.need} permits of {asked.name[:64]!r} are never free at once while another"
                f" program's limit or burst of {rate_limit.lowest_limit} holds; take them in parts"
            )
            return Failed(FailureCode.CAPACITY, rate_limit.lowest_limit, message)
        drawn = rate_limit.lend(asked, now_us)
        self._write(asked.name, rate_limit, is_new=stored is None)
        if self._format >= 5:
            return replace(drawn, time_us=time_us)
        # Sessions store answers, so this has the bytes of the release that wrote the command.
        return cast(PermitsLent, (PermitsLent.__struct_config__.tag, *astuple(drawn)[:-1]))

    def _correct(
        self, asked: CorrectUsage, time_us: int
    ) -> UsageCorrected | BorrowPostponed | Failed:
        stored = self._read(asked.name)
        if stored is None and asked.permits < 0:
            return UsageCorrected()
        now_us = self._advance(time_us)
        if now_us is None:
            return BorrowPostponed()
        rate_limit = stored or RateLimit()
        rate_limit.expire(now_us)
        if asked.permits < 0:
            if not rate_limit.has_recorded(asked):
                return BorrowPostponed()
            # This clock is never faster than replicated time, so the age is not too low.
            rate_limit.refund(asked, time_us - asked.lent_us, now_us)
        elif self._refuses_rules(rate_limit, asked.rules):
            return self._too_many_rules(asked.name, rate_limit)
        elif rate_limit.recorded + asked.permits >= _MAX_NUMBER:
            return invalid_failure("the permits in a window must fit 62 bits")
        else:
            rate_limit.charge(asked, now_us)
        self._write(asked.name, rate_limit, is_new=stored is None)
        return UsageCorrected()

    def _refuses_rules(self, rate_limit: RateLimit, rules: tuple[RateRule, ...]) -> bool:
        """Since format 6, a rate limit makes room for them."""
        return self._format < 6 and not rate_limit.has_room_for(rules)

    def _too_many_rules(self, name: bytes, rate_limit: RateLimit) -> Failed:
        shown = name[:64].decode(errors="replace") if self._format >= 5 else name[:64]
        kind = "rate limit" if self._format >= 5 else "quota"  # sessions store the message
        return invalid_failure(
            f"the {kind} {shown!r} has {len(rate_limit.windows)} different limits and "
            f"bursts in force, and {MAX_RULES} is the most; use one of them, or another name"
        )

    def _advance_clock(self, time_us: int) -> ClockAdvanced:
        now_us = None if self._clock is None else self._advance(time_us)
        if now_us is None:
            return ClockAdvanced(0)
        rows = self._state.scan(_CURRENT, _REVIEW, _REVIEW + now_us.to_bytes(8))
        deleted = 0
        for key, _ in [*islice(rows, self._room_bytes // _MIN_BYTES + 1)]:
            if self._room_bytes <= 0:
                break
            name = key[_NAME_AT:]
            rate_limit = self._read(name)
            self._state.delete(_CURRENT, key)
            if rate_limit is not None and rate_limit.ends_us >= now_us:
                self._review_at(rate_limit.ends_us, name)
            else:
                self._state.delete(_CURRENT, _RATE_LIMIT + name)
                deleted += 1
        self._room_bytes -= _MIN_BYTES
        self._review_us = self._first_review_us()
        if not self._review_us:
            self._clock = None
            self._state.delete(_CURRENT, CLOCK)
        return ClockAdvanced(deleted)

    def _read(self, name: bytes) -> RateLimit | None:
        row = self._state.get(_CURRENT, _RATE_LIMIT + name)
        self._room_bytes -= max(len(row or b""), _MIN_BYTES)
        return None if row is None else self._decode(row)

    def _write(self, name: bytes, rate_limit: RateLimit, *, is_new: bool) -> None:
        self._state.put(_CURRENT, _RATE_LIMIT + name, self._encode(rate_limit))
        if is_new:
            self._review_at(rate_limit.ends_us, name)
            self._review_us = min(self._review_us or rate_limit.ends_us, rate_limit.ends_us)

    def _review_at(self, time_us: int, name: bytes) -> None:
        self._state.put(_CURRENT, _REVIEW + time_us.to_bytes(8) + name, b"\x01")

    def _first_review_us(self) -> int:
        for key, _ in self._state.scan(_CURRENT, _REVIEW, _AFTER_REVIEWS):
            return int.from_bytes(key[len(_REVIEW) : _NAME_AT])
        return 0


def _validate_borrow(asked: BorrowPermits) -> Failed | None:
    """The reason to refuse the numbers of a request, or None."""
    rules, groups = asked.rules, asked.groups
    if not 0 < len(rules) <= MAX_RULES or len(groups) > MAX_WAITER_GROUPS:
        return invalid_failure(
            f"a draw has 1 to {MAX_RULES} rules, and at most {MAX_WAITER_GROUPS} places"
        )
    if not all(map(_is_valid, rules)):
        return invalid_failure(
            f"a limit is 1 to {MAX_PERMITS} permits in 1 to {MAX_WINDOW_US} microseconds"
        )
    if not 0 < asked.loan_us <= MAX_LOAN_US:
        return invalid_failure(f"a loan lasts 1 to {MAX_LOAN_US} microseconds")
    numbers = [asked.borrower, asked.number, asked.used, asked.idle_us, asked.kept, asked.spare]
    for group in groups:
        numbers += group.permits - 1, group.waited_us, group.call
    if not all(0 <= number < _MAX_NUMBER for number in numbers):
        return invalid_failure("the numbers of a draw are not negative, and fit 62 bits")
    wanted = sum(group.permits for group in groups)
    if not bool(groups) <= asked.need <= min(wanted, *(rule.limit for rule in rules)):
        return invalid_failure(
            "a draw needs some of the permits of its places, and no more than a limit"
        )
    return None


def _validate_correction(asked: CorrectUsage) -> Failed | None:
    """The reason to refuse the numbers of a correction, or None."""
    if not 0 < len(asked.rules) <= MAX_RULES or not all(map(_is_valid, asked.rules)):
        return invalid_failure(f"a correction has 1 to {MAX_RULES} valid rules")
    if not 0 < abs(asked.permits) <= MAX_PERMITS:
        return invalid_failure(f"a correction adds or removes 1 to {MAX_PERMITS} permits")
    return None


def _is_valid(rule: RateRule) -> bool:
    return 0 < rule.limit <= MAX_PERMITS and 0 < rule.per_us <= MAX_WINDOW_US
