"""A node may poll a deadline or count ticks, and `check` finds the same bugs."""

import numpy as np
import pytest

from raycons.errors import BadArgument
from raycons.lab import Faults, Node, Scenario, check
from raycons.lab.checking.nodes.search import NodeSearch
from tests.lab.nodes.bugs import RAFT_BUGS, buggy, example, load
from tests.lab.nodes.styles import STYLES, restyled
from tests.lab.nodes.test_check import Server, assert_program_fails, shortest
from tests.lab.nodes.test_examples import LONG, first_violation


class Alarm(Node):
    replicas = 1
    count = 0

    def on_start(self):
        self.set_timer("tick", 0.01)

    def on_tick(self):
        self.count += 1
        self.on_start()
        if self.count % 30 == 0:
            self.decide(0, self.count)


def test_a_tick_is_one_step_in_which_time_passes():
    x = Scenario(Alarm)
    node = x.nodes["m1"]
    x.fire("m1", "tick")
    assert node.count == 1
    x.tick("m1", "tick", limit=np.int64(4))
    assert node.count == 5
    x.tick("m1", "tick")
    assert (node.count, node.now) == (30, pytest.approx(0.3, abs=1e-3))
    assert "3. m1's timer tick fires 25 times\n       count: 5 -> 30" in str(x)
    with pytest.raises(BadArgument, match="limit"):
        x.tick("m1", "tick", limit=0)


def test_always_holds_after_each_call_of_a_step():
    x = Scenario(Alarm, always=lambda nodes: nodes["m1"].count != 17)
    x.tick("m1", "tick")
    assert x.check().invariant == "always" and x.nodes["m1"].count == 17


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 10])  # with 10, the members tick in turns
def test_a_counterexample_has_one_step_per_timeout(seed):
    found = shortest(Alarm, seeds=1, first_seed=seed, replicas=3, faults=Faults(crashes=0))
    assert found.program.count("x.tick(") == len(found._steps) == 2
    assert_program_fails(found, Alarm)


@pytest.mark.slow
def test_a_schedule_can_stop_between_two_ticks():
    class Window(Alarm, Server):
        def decide(self, slot, value):
            super().decide(value, 0)

        def on_request(self, request):
            assert not 10 <= self.count % 30 < 20
            super().on_request(request)

    found = shortest(Window, seeds=10)  # none of which fires timers on time
    assert 'x.tick("m1", "tick", limit=10)\nx.request(' in found.program
    assert_program_fails(found, Window)


@pytest.mark.slow
def test_a_timeout_that_only_changes_a_field_is_reached():
    class Expires(Alarm, Server):
        def on_tick(self):
            self.count += 1
            self.on_start()
            if self.count == 200:
                self.values.clear()

    assert "fires 200 times" in str(shortest(Expires, seeds=21))


def test_a_timer_without_any_effect_is_not_repeated_in_most_runs():
    class Idles(Alarm, Server):
        on_tick = Alarm.on_start

    assert check(Idles, seeds=6).exercised["calls of on_tick"] < 6 * 70


def test_a_tick_may_repeat_a_decision_and_postpone_a_timer():
    class Repeats(Alarm):
        def on_tick(self):
            self.decide("first", 1)
            self.set_timer("watchdog", 0.2)
            super().on_tick()

        def on_watchdog(self):
            pass

    x = Scenario(Repeats)
    for count in 1, 30:
        x.tick("m1", "tick")
        assert x.nodes["m1"].count == count


def test_a_backoff_does_not_cost_the_clock_its_precision():
    class BacksOff(Server):
        replicas = 1
        delay = 0.05

        def on_start(self):
            assert self.now + 0.001 > self.now
            self.delay *= 1.2
            self.set_timer("retry", self.delay)

        on_retry = on_start

    assert check(BacksOff, seeds=28)


@pytest.mark.slow
@pytest.mark.parametrize("style", STYLES)
def test_figure_8_is_found_early_and_its_fix_passes(style):
    protocol = restyled(buggy("figure 8"), style)
    found = first_violation(protocol, 0)
    assert found.seed < 100
    assert_program_fails(found, protocol)
    assert check(restyled(example("Raft"), style), seeds=12, strict=True)


def backing_off():
    """The election timeout doubles until a leader is heard."""
    return example(
        "Raft",
        ("    def on_start(", "    tries = 0\n\n    def on_start("),
        ("uniform(0.2, 0.4)", "uniform(0.2, 0.4) * min(75, 2**self.tries)"),
        ("self.votes = []", "self.votes, self.tries = [], self.tries + 1"),
        (
            "self.wait_for_leader()\n        if after",
            "self.tries = 0; self.wait_for_leader()\n        if after",
        ),
    )


@pytest.mark.slow
@pytest.mark.parametrize("style", STYLES)
@pytest.mark.parametrize(
    "make", [lambda: load("synod")["Synod"], backing_off], ids=["decides", "backs off"]
)
def test_a_timer_that_stays_idle_costs_few_ticks(make, style):
    search, ticks = NodeSearch(restyled(make(), style), {}), 0
    for seed in range(24):
        run = search.run(seed)
        ticks += run.exercised["calls of on_tick"]
        assert run.recovered and not run.violation and ticks < 24 * 1700


def only_elections():
    """The first exercise. The others have bugs from RAFT_BUGS."""
    return type("Raft", (buggy("vote not persistent"),), {"operations": ()})


@pytest.mark.parametrize(
    "first_seed", [pytest.param(0, marks=LONG), pytest.param(83_000_000, marks=LONG)]
)
@pytest.mark.parametrize("bug", [*RAFT_BUGS, "only elections"])
def test_each_style_has_a_short_counterexample(bug, first_seed):
    plain = buggy(bug) if bug in RAFT_BUGS else only_elections()
    lengths = []
    for protocol in plain, *(restyled(plain, style) for style in STYLES):
        found = NodeSearch(protocol, {}).shrink(first_violation(protocol, first_seed))
        assert_program_fails(found, protocol)
        lengths.append(len(found._steps))
    assert max(lengths) <= 3 * lengths[0]
