"""A result says what `check` knows about progress, and what it could not check."""

import numpy as np
import pytest

from raycons.errors import BadArgument
from raycons.lab import Faults, Node, Scenario, check
from raycons.lab.checking import driver
from raycons.lab.checking.nodes import progress
from raycons.lab.checking.nodes.search import NodeSearch
from tests.lab.nodes.bugs import example
from tests.lab.nodes.styles import STYLES, restyled
from tests.lab.nodes.test_check import Server, assert_program_fails, shortest

FIXED_TIMEOUT = "self.random.uniform(0.2, 0.4)", "0.3"
NO_RESET = "self.wait_for_leader()\n        if after", "if after"


@pytest.mark.slow
@pytest.mark.parametrize("style", [None, *STYLES])
@pytest.mark.parametrize(
    ("edit", "remark"),
    [(FIXED_TIMEOUT, "no request succeeded"), (NO_RESET, "elections replaced a working leader")],
)
def test_a_healthy_run_remarks_on_endless_elections(edit, remark, style):
    protocol = example("Raft", edit)
    result = check(restyled(protocol, style) if style else protocol, seeds=1)
    assert result and remark in result.remarks[0]


class HandsOver(Node):
    faults = Faults(crashes=0, loss=False, duplicates=False)

    def on_start(self):
        if self.name == "m1":
            self.on_turn("m1", 0)

    def on_turn(self, sender, slot):
        self.announce("leader", slot)
        self.decide(slot, self.name)
        self.set_timer("next", 0.5, slot=slot + 1)

    def on_next(self, slot):
        self.send(self.members[slot % len(self.members)], "turn", slot=slot)


class FollowsTheClock(HandsOver):
    def on_start(self):
        self.on_next(0)

    def on_next(self, slot):
        self.set_timer("next", 0.5, slot=slot + 1)
        if self.name == self.members[slot % len(self.members)]:
            self.on_turn(self.name, slot)


class WaitsForAMajority(HandsOver):
    """Every member's timer begins the next view, as in HotStuff."""

    def on_start(self):
        self.ready = []
        self.on_next(0)

    def on_next(self, slot):
        self.send(self.members[slot % len(self.members)], "ready", slot=slot)
        self.set_timer("next", 0.5, slot=slot + 1)

    def on_ready(self, sender, slot):
        self.ready.append(slot)
        if self.ready.count(slot) == 2:
            self.announce("leader", slot)
            self.decide(slot, self.name)


@pytest.mark.parametrize("protocol", [HandsOver, FollowsTheClock, WaitsForAMajority])
def test_leaders_may_take_turns(protocol):
    assert NodeSearch(protocol, {}).run_healthy(0).remarks == {}


@pytest.mark.slow
def test_a_violation_in_the_healthy_run_counts():
    class Ages(Server):
        count = 0

        def on_start(self):
            self.set_timer("beat", 0.01)

        def on_beat(self):
            self.count += 1
            self.on_start()

    options = {"seeds": 1, "always": lambda nodes: nodes["m1"].count < 200}
    assert check(Ages, liveness=False, **options)
    assert_program_fails(shortest(Ages, **options), Ages)


class Polls(Node):
    replicas = 1
    faults = Faults(crashes=0)

    def on_start(self):
        self.set_timer("poll", 0.01)

    on_poll = on_start


class ServesLate(Polls, Server):
    def on_request(self, request):
        (super().on_request if self.now > 8 else self.refuse)(request)


@pytest.fixture
def few_timer_calls(monkeypatch):
    monkeypatch.setattr(progress, "MAX_TIMER_CALLS", 100)


@pytest.mark.slow
@pytest.mark.usefixtures("few_timer_calls")
@pytest.mark.parametrize(
    ("protocol", "eventually"), [(Polls, lambda nodes: nodes["m1"].now > 8), (ServesLate, None)]
)
def test_running_out_of_timer_calls_is_inconclusive(protocol, eventually):
    result = check(protocol, eventually=eventually)
    assert not result and not result.violations and result.seeds < 2 * driver.MAX_EXHAUSTED
    assert str(result).startswith("Inconclusive") and "timer calls" in result.flaws[0]


@pytest.mark.usefixtures("few_timer_calls")
def test_a_pass_that_ran_out_of_timer_calls_has_a_remark():
    result = check(Polls, eventually=lambda nodes: nodes["m1"].now < 8, seeds=1)
    assert result and "could not check that the predicates stay true" in result.remarks[0]
    result = check(ServesLate, always=bool, liveness=False, seeds=1)
    assert result and "could not check that the protocol makes progress" in result.remarks[0]


class BacksOff(Node):
    """Polls a deadline that doubles each time, and succeeds at the sixth."""

    replicas = 1
    tries, deadline, needed = 0, 1, 6

    def on_start(self):
        self.set_timer("poll", 0.1)

    def on_poll(self):
        self.on_start()
        if self.now >= self.deadline:
            self.tries += 1
            self.deadline = self.now + 2**self.tries
            self.announce("candidate", self.tries)
        if self.tries >= self.needed:
            self.decide(0, 0)


@pytest.mark.parametrize(
    "eventually", [None, lambda nodes: nodes["m1"].tries >= nodes["m1"].needed]
)
def test_a_polled_backoff_extends_the_deadline_while_the_timer_calls_last(eventually, monkeypatch):
    def verdict(protocol):
        x = Scenario(protocol, eventually=eventually)
        for _ in range(5):
            x.tick("m1", "poll")
        x.settle()
        return x.check().invariant

    stall = "eventually" if eventually else "progress"
    assert verdict(BacksOff) is None
    assert verdict(type("Stuck", (BacksOff,), {"needed": 100})) == stall
    monkeypatch.setattr(progress, "MAX_TIMER_CALLS", 200)
    assert verdict(BacksOff) == stall


def test_the_result_says_if_progress_was_not_checked():
    result = check(Polls, always=bool, seeds=1)
    assert result and result.remarks[0].startswith("Progress was not checked")
    result = check(Polls, always=bool, seeds=1, liveness=False, strict=True)
    assert result and not result.progress_checked and "Progress was not checked" in str(result)
    assert check(Server, seeds=1).progress_checked


class Hidden(Node):
    """Decides unless its message is lost, in a way that no inspection can see."""

    replicas = 1

    def on_start(self):
        self.send(self.name, "call", method="DECIDE")

    def on_call(self, sender, method):
        getattr(self, method.lower())(0, 0)


@pytest.mark.slow
def test_an_observed_decision_counts_for_all_runs():
    result = check(Hidden, always=bool)
    assert [it.seed for it in result.violations] == [it.seed for it in check(Hidden).violations]
    assert result.violations[0].invariant == "progress"
    assert_program_fails(result.violations[0], Hidden)
    assert check(Hidden, always=bool, faults=Faults(loss=False), seeds=3, strict=True)


@pytest.mark.usefixtures("ray_session")
def test_tasks_observe_decisions_too():
    assert str(check(Hidden, always=bool, parallel=2)) == str(check(Hidden, always=bool))


def test_strict_allows_no_remarks():
    result = check(Polls, always=bool, seeds=1, strict=np.True_)
    assert not result and not result.violations and "strict=True allows no remarks" in str(result)
    assert check(Server, seeds=1, strict=True)
    with pytest.raises(BadArgument, match="strict"):
        check(Server, strict="yes")
