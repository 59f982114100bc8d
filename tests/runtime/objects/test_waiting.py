"""Conditions, and which waiters a member wakes."""

import math
from itertools import count
from typing import Any

import pytest

import raycons
from raycons.errors import BadArgument, Unsupported
from raycons.runtime.objects.outcomes import CallerClasses, encode_arguments, result_of
from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.running import waiters
from raycons.runtime.state_machines.kv.objects import AwaitCondition, Query, Status, is_waiting

from .group import Group, call_of, decode, encode
from .scheduler import Scheduler


class Leader:
    """Serves questions as `PendingPolls` does."""

    def __init__(self, kind: type = Scheduler) -> None:
        self.group, self.now = Group(kind, members=1), 0.0
        self.questions: dict[int, bytes] = {}

    def ask(self, method: str, *arguments: Any, id: int = 0) -> Any:
        ticket = len(self.questions) + 1
        asked = AwaitCondition(id or ticket, method, encode_arguments(method, arguments))
        self.questions[ticket] = encode([asked])
        answer = self.group.machines[0].long_poll(ticket, self.questions[ticket])
        return ticket if answer is None else decode(answer)[0]

    def woken(self, after_s: float = 0.0) -> list[int]:
        machine, self.now = self.group.machines[0], self.now + after_s
        self.next_at = machine.check_waiters(self.now)
        tickets = [*machine.woken_tickets()]
        assert all(machine.long_poll(each, self.questions[each]) for each in tickets)
        return tickets


def test_a_false_condition_has_no_effect_and_wakes_nobody() -> None:
    leader = Leader()
    leader.ask("changes", 0)
    first, _, second, third = leader.group.commit(
        call_of("claim"), call_of("submit", "a"), call_of("claim"), call_of("claim")
    )
    assert [*map(is_waiting, (first, second, third))] == [True, False, True]
    assert (leader.group.objects[0].claims, leader.woken()) == (1, [1])
    checks: list[int] = []
    leader.ask("changes", 1)
    leader.woken()
    instance: Any = leader.group.machines[0].instance
    vars(instance)["checking_conditions"] = lambda: checks.append(1)
    leader.group.commit(call_of("claim"))
    assert (leader.woken(), checks, leader.next_at) == ([], [], math.inf)


def test_a_condition_gets_keywords_and_defaults_and_its_exception_reaches_the_caller() -> None:
    def backlog(*arguments: Any, **keywords: Any) -> Any:
        outcome = group.ask(
            Query("backlog", *(encode_arguments("", it) for it in (arguments, keywords)))
        )
        return "waits" if is_waiting(outcome) else result_of("backlog", outcome, CallerClasses())

    group = Group(Scheduler)
    group.call("submit", "a")
    assert [backlog(), backlog(1), backlog(least=1), backlog(scale=2)] == ["waits", 1, 1, 1]
    with pytest.raises(ZeroDivisionError):
        backlog(scale=0)
    with pytest.raises(TypeError, match="too many"):
        backlog(1, 2)
    assert group.call("run", lambda scheduler: scheduler.backlog(99)) == 1  # on `self`


def test_a_change_before_the_question_is_not_missed() -> None:
    leader = Leader()
    leader.group.call("submit", "a")
    assert [leader.ask("claim")] == leader.woken()


def test_one_task_wakes_one_worker_and_a_burst_wakes_them_in_few_rounds() -> None:
    leader = Leader()
    for _ in range(101):
        leader.ask("claim")
    assert not leader.woken()
    leader.group.call("submit", "a")
    assert (leader.woken(), leader.woken()) == ([1], [])
    leader.group.call("claim")
    assert not leader.woken(60)
    leader.group.call("submit", *range(100))
    rounds = []
    while woken := leader.woken():
        rounds.append(len(woken))
        leader.group.commit(*[call_of("claim")] * len(woken))
    assert rounds == [1, 4, 16, 64, 15]


def test_dead_and_cancelled_waiters_strand_nobody() -> None:
    leader = Leader()
    tickets = [leader.ask("claim") for _ in range(33)]
    assert leader.ask("", id=tickets[0]).status is Status.RETURNED
    assert leader.woken() == tickets[:1]  # its question has ended
    leader.group.machines[0].poller_disconnected(tickets[1])
    leader.group.call("submit", "a")
    rounds = [leader.woken()]
    while leader.next_at < math.inf:
        rounds.append(leader.woken(leader.next_at - leader.now + 1e-9))
    assert [len(each) for each in rounds if each] == [1, 2, 4, 8, 16]
    assert leader.group.machines[0].status()["waiters"] == 0


def test_all_readers_of_a_change_feed_are_woken_together_and_only_by_their_condition() -> None:
    leader = Leader()
    tickets = [leader.ask("changes", seen) for seen in (0, 1) * 50]
    leader.group.call("submit", "a")
    assert leader.woken() == tickets[::2]


def test_checking_conditions_takes_a_bounded_share_of_the_time() -> None:
    class SlowHost(Host):
        ticks = count()

        def now(self) -> float:
            return next(self.ticks) * waiters.SLICE_S / 10

    leader = Leader()
    leader.group.restart(0, SlowHost())
    tickets = [leader.ask("changes", 0) for _ in range(100)]
    leader.group.call("submit", "a")
    woken = leader.woken()
    assert 0 < len(woken) <= 12
    assert not leader.woken(waiters.SLICE_S)
    while leader.next_at < math.inf:
        leader.group.call("submit", "b")  # changes don't restart the pass
        woken += leader.woken(leader.next_at - leader.now + 1e-9)
    assert woken == tickets


@pytest.mark.slow
def test_an_upgrade_and_a_transfer_have_conditions_checked_again() -> None:
    class Always(Scheduler):
        def changes(self, seen: int) -> int:
            return 0

    leader = Leader()
    ticket, other = leader.ask("changes", 0), leader.ask("claim")
    assert not leader.woken()
    leader.group.install(type("Scheduler", (Always,), {}), 1)
    assert leader.woken() == [ticket]
    leader.group.machines[0].load()
    leader.group.call("submit", "a")
    assert leader.woken() == [other]


def test_a_member_refuses_waiters_beyond_its_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiters, "MAX_WAITERS", 2)
    leader = Leader()
    first, _, third = (leader.ask("claim") for _ in range(3))
    assert "waiting calls" in third.text
    leader.group.machines[0].cancel_poll(first)
    assert type(leader.ask("claim")) is int


def test_a_condition_cannot_read_the_time() -> None:
    class Late:
        @raycons.when(lambda _: raycons.current_call().time > 5)
        def go(self) -> None: ...

    with pytest.raises(Unsupported, match="have a timer change a field"):
        Group(Late).call("go")


def test_an_edited_condition_is_noticed() -> None:
    def define(least: int) -> Any:
        source = f"class A:\n @raycons.when(lambda self: self.n > {least})\n def go(self): ..."
        exec(source, names := {"__name__": "program", "raycons": raycons})
        return names["A"]

    group = Group(define(1))
    assert (group.is_edited(define(1)), group.is_edited(define(2))) == (False, True)


def test_mistakes_with_the_decorator_are_refused() -> None:
    def method(self: Any, a: int, b: int) -> None: ...

    with pytest.raises(BadArgument, match="same parameters as the method"):
        raycons.when(lambda self, a: True)(method)
    with pytest.raises(BadArgument, match="needs a plain function"):
        raycons.when(True)  # type: ignore[arg-type]
    with pytest.raises(BadArgument, match="decorates a method"):
        raycons.when(bool)(staticmethod(method))
    with pytest.raises(BadArgument, match="has no condition"):
        Group(type("Forgot", (), {"go": raycons.when(method)}))
