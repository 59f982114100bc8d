"""Calls run in the order in which they were made, and wait only briefly for a missing one."""

import random

from raycons.features.durable_actors.order import MISSING_S, UNKNOWN_CALLER_S, CallSequencer
from raycons.features.durable_actors.results import CallId


def test_a_call_waits_for_the_one_before_it() -> None:
    order: CallSequencer[str] = CallSequencer()
    assert order.arrived(CallId("a", 10), 0, "first") == (["first"], 0.0)
    assert order.arrived(CallId("a", 30), 20, "third") == ([], MISSING_S)
    assert order.is_awaited("a", 20)
    assert order.arrived(CallId("b", 5), 0, "another's") == (["another's"], 0.0)
    assert order.arrived(CallId("a", 20), 10, "second") == (["second", "third"], 0.0)
    assert not order.is_awaited("a", 20)
    assert order.release(CallId("a", 30), 20) == []


def test_a_call_runs_without_a_missing_one_after_a_while() -> None:
    assert CallSequencer().arrived(CallId("a", 30), 20, "third") == ([], MISSING_S)
    order: CallSequencer[str] = CallSequencer(restarted=True)
    assert order.arrived(CallId("a", 30), 20, "third") == ([], UNKNOWN_CALLER_S)
    assert order.arrived(CallId("a", 20), 10, "second") == ([], UNKNOWN_CALLER_S)
    assert order.release(CallId("a", 30), 20) == ["second", "third"]
    assert order.release(CallId("a", 20), 10) == []
    assert order.arrived(CallId("a", 10), 0, "a repeated first") == (["a repeated first"], 0.0)
    assert order.arrived(CallId("a", 40), 30, "fourth") == (["fourth"], 0.0)


def test_a_call_does_not_run_early_because_another_has_waited() -> None:
    order: CallSequencer[str] = CallSequencer()
    order.arrived(CallId("a", 10), 0, "first")
    assert order.arrived(CallId("a", 30), 20, "third") == ([], MISSING_S)
    assert order.arrived(CallId("a", 20), 10, "second") == (["second", "third"], 0.0)
    assert order.arrived(CallId("a", 50), 40, "fifth") == ([], MISSING_S)
    assert order.release(CallId("a", 30), 20) == []
    assert order.arrived(CallId("a", 40), 30, "fourth") == (["fourth", "fifth"], 0.0)


def test_any_arrival_gives_the_order_of_the_caller() -> None:
    draw = random.Random(3)
    for _ in range(200):
        numbers = sorted(draw.sample(range(1, 1000), 20))
        calls = list(zip(numbers, [0, *numbers], strict=False))
        draw.shuffle(calls)
        order: CallSequencer[int] = CallSequencer()
        ran: list[int] = []
        for number, previous in calls:
            ran += order.arrived(CallId("a", number), previous, number)[0]
        assert ran == numbers
