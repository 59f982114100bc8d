"""Schedules, whose ticks put items into queues.

    CURRENT  34 length (2) queue name      the schedule, with its last tick
    CURRENT  35 length (2) queue name      the value of its items

Ticks depend on calendars, time zones and wall clocks, on which replicas need not agree. So clients
compute them (`raycons.features.queues.ticker`), and any number may propose the same. This file has
one rule: a tick enters only if it is later than the schedule's last one, so none enters twice.

A schedule starts by the clock of the program that sets it. That start is provisional: a proposer
replaces it by its own clock's, but never by a time before a tick that has entered. The proposer
counts back by replicated time, which leaves out the time without a leader. So in a later term the
start only moves back: otherwise the ticks of a stopped cluster would be lost.
"""

import msgspec
from msgspec.structs import astuple

from raycons.runtime.state_machines.contract import State, Table
from raycons.runtime.state_machines.kv.commands import Failed
from raycons.runtime.state_machines.kv.queues.items import stored_key
from raycons.runtime.state_machines.kv.queues.messages import (
    MAX_ITEMS,
    Enqueue,
    EnqueueOptions,
    ReplaceSchedule,
    ResumeSchedule,
    ScheduleReplaced,
    ScheduleRow,
    SchedulesListed,
    ScheduleState,
    SetSchedule,
    StartSchedule,
    Tick,
    Unschedule,
)
from raycons.runtime.state_machines.kv.queues.producers import ProducerOperations, too_many_failure
from raycons.runtime.state_machines.kv.settings import invalid_failure

_CURRENT = Table.CURRENT
_SCHEDULE = b"\x34"
_VALUE = _AFTER_SCHEDULES = b"\x35"

# All schedules fit into one answer. Part of the log's format.
MAX_SCHEDULES = 2000
MAX_TEXT_BYTES = 1024  # of a schedule's queue, name and rule together
MAX_TICKED_BYTES = 1 << 20  # the ticks of one operation end with the value that reaches this

# Precedes the stored rule of a paused schedule. To `SetSchedule` that is another rule in every
# release, so the schedule resumes without the ticks that it has missed.
_PAUSED = b"paused "


class _ProvisionalStart(msgspec.Struct, array_like=True):
    """What is needed to correct the start of a schedule."""

    set_us: int  # the replicated time of the start
    earliest_us: int  # the last tick before it
    term: int


class _Schedule(msgspec.Struct, array_like=True):
    """A schedule in its stored form."""

    queue: bytes
    name: bytes
    id: int
    rule: bytes
    last_us: int
    terms: EnqueueOptions
    provisional: _ProvisionalStart | None = None

    def encode(self) -> bytes:
        """Its record, which is that of format 4 unless its start is provisional."""
        return msgspec.msgpack.encode(self if self.provisional else astuple(self)[:-1])

    def restart(self, since_us: int, time_us: int, term: int) -> None:
        """Skip the ticks up to a provisional time."""
        earliest_us = self.provisional.earliest_us if self.provisional else self.last_us
        self.provisional = _ProvisionalStart(time_us, earliest_us, term)
        self.last_us = max(earliest_us, since_us)

    def to_row(self) -> ScheduleRow:
        rule = self.rule.removeprefix(_PAUSED)
        set_us = self.provisional.set_us if self.provisional else None
        return ScheduleRow(
            self.queue, self.name, self.id, rule, self.last_us, rule != self.rule, set_us
        )


_decode = msgspec.msgpack.Decoder(_Schedule).decode


def pause_record(key: bytes, record: bytes) -> bytes:
    """A record of a backup for a copy whose schedules are paused; others stay as they are."""
    if not key.startswith(_SCHEDULE):
        return record
    schedule = _decode(record)
    schedule.rule = _PAUSED + schedule.rule.removeprefix(_PAUSED)
    return schedule.encode()


class ScheduleTable:
    """All schedules of a group."""

    def __init__(self, state: State, producers: ProducerOperations) -> None:
        self._state = state
        self._producers = producers
        self._schedules: dict[tuple[bytes, bytes], _Schedule] = {}
        self._changed = False

    def load(self) -> None:
        found = (_decode(row) for _, row in self._state.scan(_CURRENT, _SCHEDULE, _AFTER_SCHEDULES))
        self._schedules = {(each.queue, each.name): each for each in found}

    def set(self, asked: SetSchedule, id: int, time_us: int, term: int) -> ScheduleState | Failed:
        refused = self._producers.validate(Enqueue(asked.queue, (asked.value,), (), asked.terms))
        if refused is not None:
            return refused
        if len(asked.queue) + len(asked.name) + len(asked.rule) > MAX_TEXT_BYTES:
            return invalid_failure(
                f"the queue's name, the schedule's name and its rule have more than"
                f" {MAX_TEXT_BYTES} bytes together"
            )
        old = self._schedules.get((asked.queue, asked.name))
        if old is None and len(self._schedules) >= MAX_SCHEDULES:
            return invalid_failure(
                f"there are {MAX_SCHEDULES} schedules, which is the limit; cancel some"
            )
        new = _Schedule(asked.queue, asked.name, id, asked.rule, 0, asked.terms)
        if old is not None:
            new.last_us, new.provisional = old.last_us, old.provisional
        if old is None or old.rule != asked.rule:
            if isinstance(asked, ReplaceSchedule):
                new.restart(asked.since_us, time_us, term)
            else:
                new.last_us = max(old.last_us, asked.since_us) if old else asked.since_us
                new.provisional = None
        ticked = ScheduleState(id, new.last_us, time_us)
        if old is not None and isinstance(asked, ReplaceSchedule):
            value = self._state.get(_CURRENT, _key(_VALUE, old))
            other = None if value == asked.value else value
            ticked = ScheduleReplaced(id, new.last_us, time_us, old.to_row().rule, other)
        self._schedules[asked.queue, asked.name] = new
        self._save(new)
        self._state.put(_CURRENT, _key(_VALUE, new), asked.value)
        self._changed = True
        return ticked

    def resume(self, asked: ResumeSchedule, id: int, time_us: int, term: int) -> bool:
        """Let a schedule tick again; returns whether it was paused."""
        schedule = self._schedules.get((asked.queue, asked.name))
        if schedule is None or not schedule.rule.startswith(_PAUSED):
            return False
        schedule.id, schedule.rule = id, schedule.rule.removeprefix(_PAUSED)
        schedule.restart(asked.since_us, time_us, term)
        self._save(schedule)
        self._changed = True
        return True

    def start(self, asked: StartSchedule, time_us: int, term: int) -> ScheduleState:
        """Correct a provisional start."""
        schedule = self._schedules.get((asked.queue, asked.name))
        if schedule is None:
            return ScheduleState(0, 0, time_us)
        if schedule.provisional and schedule.id == asked.id:
            if term == schedule.provisional.term or asked.since_us < schedule.last_us:
                schedule.last_us = max(schedule.provisional.earliest_us, asked.since_us)
            schedule.provisional = None
            self._save(schedule)
        return ScheduleState(schedule.id, schedule.last_us, time_us)

    def delete(self, asked: Unschedule) -> bool:
        """Delete a schedule; returns whether it existed."""
        old = self._schedules.pop((asked.queue, asked.name), None)
        if old is not None:
            self._state.delete(_CURRENT, _key(_SCHEDULE, old))
            self._state.delete(_CURRENT, _key(_VALUE, old))
            self._changed = True
        return old is not None

    def tick(self, asked: Tick, first: int, time_us: int) -> ScheduleState | Failed:
        """Put the items of new ticks; if they are large, only those of the first ones."""
        if len(asked.ticks_us) > MAX_ITEMS:
            return too_many_failure()
        schedule = self._schedules.get((asked.queue, asked.name))
        if schedule is None:
            return ScheduleState(0, 0, time_us)
        new = sorted({tick_us for tick_us in asked.ticks_us if tick_us > schedule.last_us})
        if new and schedule.id == asked.id and not 0 < asked.until_us < time_us:
            value = self._state.get(_CURRENT, _key(_VALUE, schedule)) or b""
            del new[1 + MAX_TICKED_BYTES // (1 + len(value)) :]
            items = Enqueue(asked.queue, (value,) * len(new), (), schedule.terms)
            self._producers.enqueue(items, first, time_us, new)
            schedule.last_us, schedule.provisional = new[-1], None
            self._save(schedule)
        return ScheduleState(schedule.id, schedule.last_us, time_us)

    def take_changed(self) -> bool:
        """Whether a schedule was set or deleted since the last call."""
        changed, self._changed = self._changed, False
        return changed

    def listing(self, only: tuple[bytes, bytes] | None) -> SchedulesListed:
        """All schedules, or only the one with this queue and name, and its value."""
        if only is None:
            return SchedulesListed(tuple(it.to_row() for _, it in sorted(self._schedules.items())))
        if (found := self._schedules.get(only)) is None:
            return SchedulesListed(())
        return SchedulesListed((found.to_row(),), self._state.get(_CURRENT, _key(_VALUE, found)))

    def _save(self, schedule: _Schedule) -> None:
        self._state.put(_CURRENT, _key(_SCHEDULE, schedule), schedule.encode())


def _key(kind: bytes, schedule: _Schedule) -> bytes:
    return stored_key(kind, schedule.queue) + schedule.name
