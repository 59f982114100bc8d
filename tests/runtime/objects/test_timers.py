"""The timers of a replicated object, and `FakeClock`."""

import contextlib
import enum
import threading
from datetime import timedelta
from typing import Any

import msgspec
import numpy as np
import pytest

import raycons
from raycons.errors import BadArgument, Unsupported
from raycons.runtime.objects.process.host import Host, StoppedCall
from raycons.runtime.objects.running import timers
from raycons.runtime.state_machines.kv.decoding import MAX_PER_STEP
from raycons.runtime.state_machines.kv.formats import AnyOperations
from raycons.runtime.state_machines.kv.objects import (
    LastCheckpoint,
    RunTimer,
    Skip,
)
from raycons.runtime.state_machines.kv.queues.messages import FireTimers

from .group import Group
from .scheduler import Scheduler

pytestmark = pytest.mark.slow


class Alarms:
    def __init__(self) -> None:
        self.rung: list[Any] = []

    def set(self, seconds: Any, *arguments: Any) -> None:
        raycons.current_call().set_timer(self._ring, seconds, *arguments)

    def cancel(self, *arguments: Any) -> None:
        raycons.current_call().cancel_timer(self._ring, *arguments)

    def _ring(self, name: Any = None, *_: Any) -> None:
        self.rung.append(name)
        if name == "again":
            self.set(0, name)
        if name == "bad":
            raise KeyError(name)
        if name == "url":
            raise OSError("." * 260 + _[0])
        if name == "long":
            raise ValueError("1 error\n  in a field")

    def run(self, function: Any) -> Any:
        return function(self)

    @raycons.query
    def read(self, function: Any) -> Any:
        return function(self)


def due(group: Group, after_s: float = 0.0) -> list[Any]:
    group.time_us += round(after_s * 1e6)
    data = group.machines[0].due_command(group.time_us)
    return [*msgspec.msgpack.decode(data, type=AnyOperations)] if data else []


def rung(group: Group) -> list[Any]:
    first, *others = (each.rung for each in group.objects)
    assert all(each == first for each in others)
    return [*first]


def test_timers_run_once_in_order_and_never_early() -> None:
    group = Group(Alarms)
    for seconds, name in (np.float32(5), "b"), (timedelta(seconds=2), "a"), (np.int64(1), "gone"):
        group.call("set", seconds, name)
    group.call("set", 1, "gone", 2)
    group.call("cancel", "gone")
    group.commit(RunTimer())
    assert rung(group) == []
    group.idle(10)
    group.commit(RunTimer())
    assert rung(group) == ["gone", "a", "b"]
    assert group.divergence() == ""


def test_an_entry_for_a_timer_that_was_replaced_meanwhile_does_nothing() -> None:
    group = Group(Alarms)
    group.call("set", 1, frozenset({"x", "y"}), 1)
    proposed = due(group, 2)
    group.call("set", 5, frozenset({"y", "x"}), 1.0)  # equal, but with another pickle
    group.commit(*proposed)
    assert (RunTimer() in proposed, rung(group)) == (True, [])
    group.idle(10)
    assert len(rung(group)) == 1


def test_timers_survive_a_replay_a_snapshot_and_an_upgrade_of_their_arguments() -> None:
    def version(names: str) -> type:
        kind = enum.Enum("Kind", names)  # type: ignore[misc]
        return type("Alarms", (Alarms,), {"Kind": kind})

    group = Group(version("FIRST SECOND"))
    group.call("run", lambda it: [it.set(5, each) for each in it.Kind])
    group.restart(0)
    group.snapshot()
    group.restart(1)
    group.install(version("NEW FIRST SECOND"), 1)
    group.call("run", lambda it: it.cancel(it.Kind.SECOND))
    group.idle(10)
    assert [[each.name for each in it.rung] for it in group.objects] == [["FIRST"]] * 2


def test_an_upgrade_cannot_orphan_a_timer() -> None:
    def chime(self: Any, name: Any) -> None:
        self.rung.append(f"new {name}")

    def cancel(self: Any, name: Any) -> None:
        raycons.current_call().cancel_timer(self._chime, name)

    chime.__name__ = "_chime"
    group = Group(Alarms)
    group.call("set", 5, "a")
    group.call("set", 5, "b")
    parts = {"_chime": chime, "cancel": cancel}
    with pytest.raises(BadArgument, match=r"a timer still calls Alarms\._ring"):
        group.install(type("Alarms", (), parts), 1)
    with pytest.raises(BadArgument, match=r"a timer cannot call Alarms\._ring"):
        group.install(type("Alarms", (), parts | {"_ring": lambda self: None}), 1)
    group.install(type("Alarms", (), parts | {"_ring": chime}), 1)
    group.call("cancel", "b")
    group.idle(10)
    assert rung(group) == ["new a"]


def test_a_timer_that_sets_itself_at_once_leaves_room_for_calls() -> None:
    group = Group(Alarms)
    group.call("set", 0, "again")
    for count in range(1, 4):
        group.commit(*due(group))
        assert len(rung(group)) == count


def test_a_backlog_of_timers_takes_several_entries() -> None:
    group = Group(Alarms, members=1)
    group.call("run", lambda it: [it.set(0, number) for number in range(3000)])
    sizes = []
    while RunTimer() in (proposed := due(group)):
        sizes.append(proposed.count(RunTimer()))
        group.commit(*proposed)
    assert (sizes[0], max(sizes), rung(group)) == (8, 1000, [*range(3000)])


def test_waiting_timers_cost_only_checkpoints_of_time() -> None:
    group = Group(Alarms)
    group.call("set", 3600, "later")
    group.idle(5)
    before = len(group.log)
    group.idle(100)
    entries = {msgspec.msgpack.decode(it.data, type=AnyOperations) for it in group.log[before:]}
    assert (entries, len(group.log) - before) == ({(FireTimers(),)}, 10)


def test_no_timer_follows_the_last_snapshot_of_a_stop() -> None:
    group = Group(Alarms)
    group.call("set", 1, "a")
    group.commit(LastCheckpoint(-1))
    assert RunTimer() not in due(group, 5)
    group.restart(0)
    assert RunTimer() in due(group)


def test_the_status_shows_the_exception_of_a_timer() -> None:
    group = Group(Alarms)
    group.call("set", 1, "bad")
    group.call("set", 2, "good")
    group.idle(5)
    assert rung(group) == ["bad", "good"]
    failure = group.machines[1].status()["timer_failure"]
    assert failure == "the timer Alarms._ring('bad') has raised KeyError: 'bad'"
    group.call("set", 1, "long")
    group.idle(5)
    assert group.machines[1].status()["timer_failure"].endswith("ValueError: 1 error in a field")
    group.call("set", 1, "url", f"postgresql://ada:{'hunter2' * 9}@db")
    group.idle(5)
    failure = group.machines[1].status()["timer_failure"]
    assert "ada:***@db" in failure and "hunter" not in failure


def test_timers_wait_while_the_disks_have_no_room_for_calls() -> None:
    group, host = Group(Alarms, members=1), Host()
    group.restart(0, host)
    group.call("set", 0, "late")
    for host.is_disk_exhausted, expected in ((True, []), (False, ["late"])):
        group.idle()
        assert rung(group) == expected


def after_a_dropped_timer() -> Group:
    group, host = Group(Alarms, members=1), Host()
    group.call("set", 0, "deadly")
    group.call("set", 0, "next")
    host.stops = {(id := 4 * MAX_PER_STEP): StoppedCall(id, "_ring", "")}
    group.restart(0, host)
    assert not group.machines[0].is_ready(4)
    group.machines[0].lifecycle.look_ahead([Skip(id)])
    group.commit(RunTimer(), RunTimer(), RunTimer())
    group.time_us += 3600_000_000  # until the operator has noticed
    group.commit(RunTimer())  # of another replica
    group.snapshot()
    group.restart(0)
    group.commit(Skip(id))
    group.idle(110)
    assert (rung(group), group.machines[0].status()["timers_paused"]) == ([], True)
    return group


def test_a_dropped_timer_never_runs_and_the_others_resume_after_a_pause() -> None:
    (group := after_a_dropped_timer()).restart(0)
    group.idle(11)
    assert (rung(group), group.machines[0].status()["timers_paused"]) == (["next"], False)


def test_an_upgrade_ends_the_pause_after_a_dropped_timer() -> None:
    (group := after_a_dropped_timer()).install(Alarms, version=1)
    group.idle(1)
    assert rung(group) == ["next"]


@pytest.mark.parametrize(
    ("mistake", "words"),
    [
        (lambda it: it.set(float("nan")), "a number of seconds"),
        (lambda it: it.set(float("inf")), "a number of seconds"),
        (lambda it: it.set("5"), "a number of seconds"),
        (lambda it: it.set(1, []), "hashable"),
        (lambda it: it.set(1, float("nan")), "NaN"),
        (lambda it: it.set(1, threading.Lock()), "picklable"),
        (lambda it: raycons.current_call().set_timer(it.rung.append, 1, 1), "a method of"),
        (lambda it: raycons.current_call().set_timer(lambda: it, 1), "a method of"),
        (lambda it: raycons.current_call().set_timer("_ring", 1), "a method of"),  # type: ignore[arg-type]
        (lambda it: raycons.current_call().set_timer(it.run, 1), "cannot call Alarms.run"),
        (lambda it: [it.set(1, number) for number in (1, 2, 1, 3)], "which is the limit"),
    ],
)
def test_a_bad_timer_raises_in_the_method_that_sets_it(
    mistake: Any, words: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(timers, "MAX_TIMERS", 2)
    group = Group(Alarms)
    with pytest.raises(BadArgument, match=words):
        group.call("run", mistake)
    assert group.machines[0].status()["timers"] == 2 * ("limit" in words)


def test_neither_a_query_nor_an_entry_of_format_8_can_set_one() -> None:
    with pytest.raises(Unsupported, match="not a query"):
        Group(Alarms).query("read", lambda it: it.set(1))
    with pytest.raises(Unsupported, match="all members must run"):
        Group(Alarms, format=8).call("set", 1)


def test_the_time_advances_in_a_query_and_is_then_recorded() -> None:
    group = Group(Alarms)
    group.idle()
    leader, later_us = group.machines[0], group.time_us + 6_000_000
    leader.note_time(later_us)
    assert group.query("read", lambda _: raycons.current_call().index) == 1
    assert leader.follower_operation(group.time_us) is None
    assert group.query("read", lambda _: raycons.current_call().time) == later_us / 1e6
    assert leader.follower_operation(group.time_us) == FireTimers()
    assert group.call("run", lambda _: raycons.current_call().time) == group.time_us / 1e6


def test_a_deadline_that_has_passed_is_due_at_once() -> None:
    group = Group(Alarms)
    group.call("set", -5, "late")
    assert group.machines[0].next_due_us(group.time_us) == group.time_us
    with pytest.raises(BadArgument, match="a number of seconds"):
        Group(Alarms, format=9).call("set", -5, "late")
    with raycons.FakeClock(alarms := Alarms()) as clock:
        alarms.set(-5, "late")
        clock.advance(0)
        with pytest.raises(BadArgument, match="a number of seconds"):
            clock.advance(-1)
    assert len(alarms.rung) == 1


@pytest.mark.parametrize("elected", ["before", "after", "never"])
def test_a_last_checkpoint_holds_timers_only_until_an_election(elected: str) -> None:
    group = Group(Alarms)
    leader = group.machines[0]
    group.call("set", 0, "due")
    leader.note_role(1 + (elected == "before"), is_leader=True)  # it was cut off during the stop
    group.commit(LastCheckpoint(-1))
    if elected == "after":
        leader.note_role(2, is_leader=True)
    group.idle(1)
    assert len(group.objects[0].rung) == (elected != "never")


class Order:
    def __init__(self, number: int) -> None:
        self.number = number


class Shop:
    def __init__(self) -> None:
        self.orders: dict[int, Order] = {}

    def reserve(self, order: Order) -> None:
        self.orders[order.number] = order
        raycons.current_call().set_timer(self._void, 6, order)

    def pay(self, order: Order) -> None:
        raycons.current_call().cancel_timer(self._void, order)

    def pay_number(self, number: int) -> None:
        raycons.current_call().cancel_timer(self._void, self.orders[number])

    def _void(self, order: Order) -> None: ...


@pytest.mark.parametrize("is_replicated", [True, False])
def test_a_callers_argument_without_equality_finds_no_timer(is_replicated: bool) -> None:
    group, shop = Group(Shop), Shop()

    def call(method: str, argument: Any) -> None:
        if not is_replicated:
            return getattr(shop, method)(argument)  # type: ignore[no-any-return]
        group.snapshot()
        group.restart(0)
        return group.call(method, argument)  # type: ignore[no-any-return]

    with contextlib.nullcontext() if is_replicated else raycons.FakeClock(shop):
        call("reserve", Order(1))
        call("reserve", order := Order(2))
        with pytest.raises(BadArgument, match=r"cannot cancel the timer _void.* Order does not"):
            call("pay", order)
        call("pay_number", 1)
        call("pay_number", 1)  # the object's own order has no timer, which is no mistake
        call("reserve", Order(1))
        with pytest.raises(BadArgument, match="cannot replace the timer _void"):
            call("reserve", order)
    assert [each.status()["timers"] for each in group.machines] == [2 * is_replicated] * 2


def test_a_plain_instance_runs_its_timers_with_a_fake_clock() -> None:
    scheduler = Scheduler()
    with raycons.FakeClock(scheduler) as clock:
        scheduler.submit("a")
        claim, _ = scheduler.claim()
        clock.advance(9)
        scheduler.heartbeat(claim)
        clock.advance(9.999)
        assert not scheduler.waiting
        clock.advance(0.001)
        assert ([*scheduler.waiting], raycons.current_call().time) == (["a"], 19)
    with pytest.raises(RuntimeError, match="FakeClock"):
        scheduler.claim()
    with raycons.FakeClock(alarms := Alarms()) as clock:
        alarms.set(1, "bad")
        with pytest.raises(KeyError):
            clock.advance(1)
