"""Schedules, whose ticks put items into queues.

    CURRENT  34 length (2) queue name      the schedule, with its last tick
    CURRENT  35 length (2) queue name      the value of its items

Ticks depend on calendars, time zones and wall clocks, on which replicas need not agree. So clients
compute them (`client.queues.ticking`), and any number may propose the same. This file has one
rule: a tick enters only if it is later than the schedule's last one, so none enters twice.
"""

from __future__ import annotations

import msgspec

from raycons.machines.contract import State, Table
from raycons.machines.kv.commands import Failed
from raycons.machines.kv.queues.items import stored_key
from raycons.machines.kv.queues.messages import (
    MOST_ITEMS,
    Enqueue,
    Scheduled,
    SchedulesDone,
    SetSchedule,
    Terms,
    Tick,
    Ticked,
    Unschedule,
)
from raycons.machines.kv.queues.supply import Supply, too_many
from raycons.machines.kv.settings import invalid

_CURRENT = Table.CURRENT
_SCHEDULE = b"\x34"
_VALUE = _AFTER_SCHEDULES = b"\x35"

# All schedules fit into one answer. Part of the log's format.
MOST_SCHEDULES = 2000
MOST_TEXT_BYTES = 1024  # of a schedule's queue, name and rule together
MOST_TICKED_BYTES = 1 << 20  # the ticks of one operation end with the value that reaches this


class _Schedule(msgspec.Struct, array_like=True):
    """A schedule in its stored form."""

    queue: bytes
    name: bytes
    id: int
    rule: bytes
    last_us: int
    terms: Terms


class Timetable:
    """All schedules of a group."""

    def __init__(self, state: State, supply: Supply) -> None:
        self._state = state
        self._supply = supply
        self._encode = msgspec.msgpack.Encoder().encode
        self._schedules: dict[tuple[bytes, bytes], _Schedule] = {}
        self._changed = False

    def load(self) -> None:
        """Read the schedules from the state."""
        decode = msgspec.msgpack.Decoder(_Schedule).decode
        found = (decode(row) for _, row in self._state.scan(_CURRENT, _SCHEDULE, _AFTER_SCHEDULES))
        self._schedules = {(each.queue, each.name): each for each in found}

    def set(self, asked: SetSchedule, id: int, time_us: int) -> Ticked | Failed:
        """Add or replace a schedule."""
        refused = self._supply.refused(Enqueue(asked.queue, (asked.value,), (), asked.terms))
        if refused is not None:
            return refused
        if len(asked.queue) + len(asked.name) + len(asked.rule) > MOST_TEXT_BYTES:
            return invalid(
                f"the queue's name, the schedule's name and its rule have more than"
                f" {MOST_TEXT_BYTES} bytes together"
            )
        old = self._schedules.get((asked.queue, asked.name))
        if old is None and len(self._schedules) >= MOST_SCHEDULES:
            return invalid(f"there are {MOST_SCHEDULES} schedules, which is the limit; cancel some")
        last_us = asked.since_us
        if old is not None:
            last_us = old.last_us if old.rule == asked.rule else max(old.last_us, last_us)
        new = _Schedule(asked.queue, asked.name, id, asked.rule, last_us, asked.terms)
        self._schedules[asked.queue, asked.name] = new
        self._state.put(_CURRENT, _key(_SCHEDULE, new), self._encode(new))
        self._state.put(_CURRENT, _key(_VALUE, new), asked.value)
        self._changed = True
        return Ticked(id, last_us, time_us)

    def delete(self, asked: Unschedule) -> bool:
        """Delete a schedule; returns whether it existed."""
        old = self._schedules.pop((asked.queue, asked.name), None)
        if old is not None:
            self._state.delete(_CURRENT, _key(_SCHEDULE, old))
            self._state.delete(_CURRENT, _key(_VALUE, old))
            self._changed = True
        return old is not None

    def tick(self, asked: Tick, first: int, time_us: int) -> Ticked | Failed:
        """Put the items of new ticks; if they are large, only those of the first ones."""
        if len(asked.ticks_us) > MOST_ITEMS:
            return too_many()
        schedule = self._schedules.get((asked.queue, asked.name))
        if schedule is None:
            return Ticked(0, 0, time_us)
        new = sorted({tick_us for tick_us in asked.ticks_us if tick_us > schedule.last_us})
        if new and schedule.id == asked.id and not 0 < asked.until_us < time_us:
            value = self._state.get(_CURRENT, _key(_VALUE, schedule)) or b""
            del new[1 + MOST_TICKED_BYTES // (1 + len(value)) :]
            items = Enqueue(asked.queue, (value,) * len(new), (), schedule.terms)
            self._supply.enqueue(items, first, time_us, new)
            schedule.last_us = new[-1]
            self._state.put(_CURRENT, _key(_SCHEDULE, schedule), self._encode(schedule))
        return Ticked(schedule.id, schedule.last_us, time_us)

    def take_changed(self) -> bool:
        """Whether a schedule was set or deleted since the last call."""
        changed, self._changed = self._changed, False
        return changed

    def listing(self) -> SchedulesDone:
        """All schedules."""
        schedules = (each for _, each in sorted(self._schedules.items()))
        return SchedulesDone(
            tuple(Scheduled(s.queue, s.name, s.id, s.rule, s.last_us) for s in schedules)
        )


def _key(kind: bytes, schedule: _Schedule) -> bytes:
    return stored_key(kind, schedule.queue) + schedule.name
