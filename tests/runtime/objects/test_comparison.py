"""Copies that differ stop the object, and an upgrade resumes from the one that callers saw."""

import contextlib
import itertools
import threading
from collections.abc import Callable
from typing import Any

import pytest

import raycons
from raycons.errors import Refused, ResultGone
from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.saving import adoption
from raycons.runtime.state_machines import journal
from raycons.runtime.state_machines.kv.commands import Put, PutDone
from raycons.runtime.state_machines.kv.objects import (
    AwaitCondition,
    Checkpoint,
    CopyPart,
    Divergence,
    Query,
    Results,
    Status,
    StoppingDivergence,
)

from .group import Group, call_of, decode, encode

pytestmark = pytest.mark.slow

drawn = 0


class Shop:
    def __init__(self) -> None:
        self.kept: Any = None
        self.free: Any = {"a", "b"}

    def run(self, function: Callable[[Any], Any]) -> Any:
        return function(self)

    def address(self) -> int:
        self.kept = id(self)
        return id(self)

    def hide_address(self) -> None:
        self.kept = id(self)

    def draw(self) -> int:
        global drawn
        drawn += 1
        return drawn

    def remind(self) -> None:
        raycons.current_call().set_timer(self.draw, 1)

    @raycons.when(lambda self: self.kept == "never")
    def wait(self) -> None: ...

    @raycons.query
    def read(self) -> Any:
        return self.kept


class Clock(Host):
    seconds = 0.0

    def now(self) -> float:
        return Clock.seconds


@pytest.fixture
def group(monkeypatch: pytest.MonkeyPatch) -> Group:
    monkeypatch.setattr(Clock, "seconds", 0.0)
    monkeypatch.setattr(journal, "PIECE_BYTES", 200)  # so that a copy has several parts
    made = Group(Shop, members=3)
    for member in range(3):
        made.restart(member, Clock())
    made.idle()
    return made


def settle(group: Group, seconds: int = 12) -> None:
    for _ in range(seconds):
        Clock.seconds += 1
        group.idle(1)


def log_results(group: Group) -> None:
    """Commit what the leader has due a moment after a call."""
    group.time_us += 250_000
    [results] = [each for each in group.due() if type(each) is Results]
    group.commit(results)


def test_a_difference_in_results_stops_the_object_before_a_checkpoint(group: Group) -> None:
    group.commit(Checkpoint(-1))
    group.commit(*group.due())
    group.call("remind")
    group.call("address")
    log_results(group)
    with pytest.raises(Refused, match="differ in the results of address"):
        group.query("read", member=1)
    assert group.query("read") == group.objects[0].kept
    group.commit(group.machines[1].follower_operation(group.time_us))
    for _ in range(2):
        for ask in (group.call, group.query):
            with pytest.raises(Refused, match=r"nothing was done.* address\..* version=1"):
                ask("read")
        assert type(group.commit(Put(b"a", b"1"))[0]) is PutDone
        settle(group)
        assert [each.status()["timers"] for each in group.machines] == [1] * 3
        for member in range(3):
            group.restart(member, Clock())
    group.install(Shop, 1)
    settle(group, 3)
    assert (group.call("draw"), group.divergence()) == (2, "")


def test_a_difference_in_fields_is_found_at_the_next_checkpoint(group: Group) -> None:
    group.call("hide_address")
    group.idle()
    with pytest.raises(Refused, match="differ in the field kept"):
        group.call("draw")


def test_a_global_that_differs_stops_the_object_only_through_a_result(group: Group) -> None:
    group.call("run", lambda shop: type(shop).draw.__globals__.update(drawn=id(shop)))
    group.idle()
    assert group.divergence() == ""  # it may be a cache
    group.call("draw")
    group.idle()
    assert "differ in the results of draw" in group.divergence()


@pytest.mark.parametrize("method", ["address", "hide_address"])
@pytest.mark.parametrize("leader_changes", [False, True])
def test_an_upgrade_resumes_from_the_copy_whose_results_callers_got(
    group: Group, method: str, leader_changes: bool
) -> None:
    group.call(method)
    seen = group.query("read")
    while not group.divergence(1):
        group.time_us += 1_000_000
        group.commit(*group.due())
    if leader_changes:
        group.change_leader()
        with pytest.raises(ResultGone, match=r"the call has run, but .* differ"):
            group.call("draw")
    settle(group)
    for member in range(3):
        group.restart(member, Clock())
    assert group.install(Shop, 1) == []
    assert [group.query("read", member=member) for member in range(3)] == [seen] * 3


def test_an_upgrade_waits_for_that_copy_and_says_if_it_is_lost(group: Group) -> None:
    group.call("address")
    log_results(group)
    for member in range(3):
        group.restart(member, Clock())  # the replay has other results than the log
    settle(group)
    assert not any(CopyPart in map(type, each) for each in group.operations())
    with pytest.raises(raycons.BadArgument):
        group.install(Shop, 1)
    settle(group, 20)
    assert group.install(Shop, 1) == [adoption.UNCONFIRMED]
    assert len({each.kept for each in group.objects}) == 1


def test_another_member_takes_over_from_a_sender_that_is_gone(group: Group) -> None:
    group.commit(StoppingDivergence(0, ("kept",)))
    for _ in range(3):
        group.commit(*group.due()) if group.due() else None
    assert group.machines[1].copy.adoption.is_due
    del group.machines[0], group.states[0]
    settle(group, 20)
    assert group.install(Shop, 1) == []


def test_an_object_that_cannot_be_sent_is_repaired_by_its_upgrade(group: Group) -> None:
    class Repaired(Shop):
        def __upgrade__(self, version: int) -> None:
            self.kept = None

    group.call("run", lambda shop: setattr(shop, "kept", threading.Lock()) or id(shop))
    settle(group)
    assert "the results of run" in group.divergence()
    group.install(type("Shop", (Repaired,), {"__module__": __name__}), 1)
    assert group.call("draw") == 1


def test_a_waiting_call_is_woken_for_its_error(group: Group) -> None:
    leader = group.machines[0]
    assert (
        leader.long_poll(1, encode([AwaitCondition(7, "wait", call_of("wait").arguments)])) is None
    )
    leader.check_waiters(0.0)
    assert not leader.woken_tickets()
    group.commit(StoppingDivergence(0, ("kept",)))
    leader.check_waiters(1.0)
    assert leader.woken_tickets() == [1]


def test_a_new_leader_answers_only_once_it_has_compared_its_copy() -> None:
    class SlowHost(Host):
        work: list[Callable[[], None]] = []  # noqa: RUF012
        is_slow = False

        def start(self, work: Callable[[], None]) -> None:
            self.work.append(work) if self.is_slow else work()

    group = Group(Shop)
    group.restart(1, host := SlowHost())
    group.call("hide_address")
    host.is_slow = True
    group.snapshot()
    follower, query = group.machines[1], Query("read", call_of("read").arguments)
    assert follower.snapshots.job is not None
    follower.snapshots.job.is_reading = False
    group.commit(*group.due())
    assert follower.is_ready(len(group.log) + 1)
    follower.note_role(2, is_leader=True)
    assert not follower.is_ready(len(group.log) + 1)
    assert group.ask(query, member=1).status is Status.BUSY
    follower.snapshots.job.is_reading = True
    SlowHost.work.pop()()
    with pytest.raises(Refused, match="the field kept"):
        group.query("read", member=1)


def test_a_restored_member_still_compares_its_snapshot(group: Group) -> None:
    group.call("hide_address")
    group.snapshot()
    group.restart(1)
    group.commit(*group.due())
    assert "the field kept" in group.divergence(1)


@pytest.mark.parametrize("steps", [*itertools.permutations(["snapshot", "restart", "log", "call"])])
def test_no_order_of_events_raises_a_false_alarm(group: Group, steps: tuple[str, ...]) -> None:
    for step in steps * 2:
        group.call("draw")
        if step == "snapshot":
            group.snapshot()
        elif step == "restart":
            group.restart(0)
            group.change_leader()
        elif step == "log":
            group.time_us += 250_000
            for due in [group.due(member) for member in range(3)]:  # as with separate roles
                group.commit(*due)
    group.idle()
    assert [group.divergence(member) for member in range(3)] == [""] * 3
    assert not any(each.status()["comparing"] for each in group.machines)


# --- copies from 0.10.0 ---------------------------------------------------------------------------


def test_older_copies_replay_as_they_did_and_then_adopt_one_copy() -> None:
    group = Group(Shop, members=3, format=9)
    group.call("draw")
    group.call("run", lambda shop: shop.free.update(map(str, range(30))))
    seen = group.call("address")
    group.idle()
    group.restart(1)  # which loses the global
    assert "the field kept" in group.divergence()
    assert group.call("draw") == 2
    late = Divergence(0, ("late",))
    group.format = 10
    group.commit(Put(b"a", b"1"))
    group.commit(*[each for each in group.due() if type(each) is CopyPart])
    assert group.commit(call_of("draw"))[0].status is Status.BUSY
    assert group.query("read") == seen
    group.idle()
    group.commit(late)
    for member in range(3):
        group.restart(member)
        assert group.query("read", member=member) == seen
        assert group.call("draw") == 3 + member
        group.call("run", lambda shop: shop.free.pop())
        group.idle()
        assert (group.divergence(member), group.describe().is_deterministic) == ("", True)


def test_an_older_object_that_cannot_be_sent_keeps_serving() -> None:
    group = Group(Shop, format=9)
    group.call("run", lambda shop: setattr(shop, "kept", threading.Lock()))
    group.format = 10
    group.call("draw")
    group.idle(5)
    entries = len(group.log)
    group.idle()
    assert (len(group.log), group.call("draw")) == (entries, 2)
    with contextlib.suppress(raycons.BadArgument):
        group.call("run", lambda shop: setattr(shop, "kept", None))
    group.idle(8)
    assert group.describe().is_deterministic
    assert decode(group.machines[0].query(encode([Query("read", call_of("read").arguments)])))
