"""`always` and `eventually` state what a protocol promises."""

import pytest

from raycons.errors import BadArgument
from raycons.lab import Faults, Node, NodeError, Scenario, check, persistent
from raycons.lab.checking.nodes.specification import Predicate
from tests.lab.nodes.test_check import Forgetful, Server, assert_program_fails, shortest


class Ticks(Node):
    replicas = 2
    count = 0

    def on_start(self):
        self.set_timer("tick", 0.5, count=1)

    def on_tick(self, count):
        self.count = count
        self.set_timer("tick", 0.5, count=count + 1)


def stays_low(nodes):
    assert all(node.count < 2 for node in nodes.values()), "too high"
    return True


@pytest.mark.slow
def test_always_shrinks_and_names_the_function_that_failed():
    found = shortest(Ticks, seeds=1, always=[lambda n: True, lambda n: n["m2"].count < 3])
    assert (found.invariant, len(found._steps)) == ("always", 1) and "fires 3 times" in str(found)
    assert found.explanation == "`always=lambda n: n['m2'].count < 3` returned False."
    assert_program_fails(found, Ticks)
    found = shortest(Ticks, seeds=1, always=stays_low)
    with pytest.raises(AssertionError, match="too high"):
        exec(found.program, {"Ticks": Ticks, "stays_low": stays_low})


@pytest.mark.slow
def test_always_covers_the_start_and_sees_current_clocks():
    assert not shortest(Ticks, seeds=1, always=lambda nodes: False)._steps
    assert check(Ticks, seeds=3, always=lambda nodes: len({n.now for n in nodes.values()}) == 1)


def test_a_predicate_does_not_excuse_a_class_that_should_decide():
    class Undecided(Node):
        def on_never(self):
            self.decide(0, 0)

    assert shortest(Undecided, seeds=1, always=bool).invariant == "progress"


@pytest.mark.parametrize(
    ("predicate", "outcome"),
    [
        (lambda nodes: nodes["m1"].count > 15, "No violation"),
        (lambda nodes: nodes["m1"].count != 3, "No violation"),
        (lambda nodes: nodes["m1"].count < 0, "did not become true"),
        (lambda nodes: nodes["m1"].count < 15, "did not stay true"),
        (lambda nodes: nodes["m1"].count % 2 == 0, "did not stay true"),
    ],
)
def test_eventually_must_become_true_and_stay_true(predicate, outcome):
    x = Scenario(Ticks, eventually=predicate)
    assert "never calls settle" in str(x.check())
    x.settle()
    assert outcome in str(x.check())


@pytest.mark.slow
def test_no_later_write_hides_that_replicas_diverged():
    class Copies(Node):
        operations = ("put",)
        latest = persistent(0)

        def on_request(self, request):
            self.send(self.members, "copy", number=request.id)
            self.reply(request)

        def on_copy(self, sender, number):
            self.latest = max(self.latest, number)

    options = {"seeds": 4, "eventually": lambda nodes: len({n.latest for n in nodes.values()}) == 1}
    found = shortest(Copies, liveness=False, **options)
    assert (found.invariant, len(found._steps)) == ("eventually", 2)
    assert_program_fails(found, Copies)
    assert check(Copies, faults=Faults(loss=False), **options)


@pytest.mark.slow
def test_linearizability_can_be_switched_off():
    assert check(Forgetful, seeds=12, linearizable=False) and not check(Forgetful, seeds=12)


@pytest.mark.slow
def test_a_run_with_a_member_down_only_counts_if_that_is_tolerated():
    for always, remark in (lambda n: n["m1"], "KeyError"), (lambda n: len(n) == 2, "FAILS"):
        result = check(Ticks, seeds=1, always=always)
        assert result and remark in str(result)
    with pytest.raises(NodeError, match="with m2 running: KeyError"):
        check(Ticks, always=lambda nodes: nodes["m1"], faults=Faults(tolerates=1))


def test_a_forgotten_all_is_an_error():
    with pytest.raises(NodeError, match="generator is no truth value"):
        check(Ticks, always=lambda nodes: (False for _ in nodes))


@pytest.mark.parametrize(
    "options", [{"always": True}, {"eventually": [lambda: 1]}, {"linearizable": 0}, {"faults": {}}]
)
def test_bad_promises_are_rejected(options):
    for run in check, Scenario:
        with pytest.raises(BadArgument, match=next(iter(options))):
            run(Server, **options)


@pytest.mark.usefixtures("ray_session")
def test_predicates_travel_to_tasks():
    options = {"seeds": 2, "always": lambda nodes: stays_low(nodes), "faults": Faults(drift=0.1)}  # noqa: PLW0108
    assert str(check(Ticks, parallel=2, **options)) == str(check(Ticks, **options))


class Late(Node):
    replicas = 1
    done = False

    def on_start(self):
        self.set_timer("begin", 0.1)

    def on_begin(self):
        self.set_timer("finish", 30)

    def on_finish(self):
        self.done = True


class LateAndBusy(Late):
    def on_start(self):
        self.on_begin()
        self.on_tick()

    def on_tick(self):
        self.set_timer("tick", 0.01)


@pytest.mark.parametrize("protocol", [Late, LateAndBusy])
def test_eventually_waits_for_a_long_timer(protocol):
    x = Scenario(protocol, eventually=lambda nodes: nodes["m1"].done)
    x.settle()
    assert x.check()


def test_eventually_says_when_it_has_run_out_of_timer_calls():
    x = Scenario(LateAndBusy, eventually=lambda nodes: False)
    x.settle()
    assert "limit of 5,000 timer calls" in str(x.check())
    assert not x.check() and x.check().invariant == "inconclusive"


@pytest.mark.parametrize(
    "result", [(False, "why"), {"m1": False}, iter([False]), {False}, {1: False}.values()]
)
def test_a_collection_is_no_verdict(result):
    with pytest.raises(NodeError, match="no truth value"):
        Predicate("always", lambda nodes: result).objection({})


def test_a_printed_lambda_has_the_values_of_its_closure():
    limit = 2
    assert_program_fails(shortest(Ticks, seeds=1, always=lambda n: n["m1"].count < limit), Ticks)


def test_a_printed_lambda_has_the_values_of_its_defaults():
    always = [lambda n, limit=limit: n["m1"].count < limit for limit in (2, 3)]
    assert_program_fails(shortest(Ticks, seeds=1, always=always), Ticks)


def test_a_comma_after_the_faults_is_an_error():
    class Typo(Ticks):
        faults = (Faults(loss=False),)

    with pytest.raises(BadArgument, match="comma"):
        check(Typo, seeds=1)


@pytest.mark.slow
@pytest.mark.parametrize("argument", ["always", "eventually"])
def test_a_result_that_is_true_by_mistake_is_an_error(argument):
    for result, advice in [
        ("several leaders", "assert condition, message"),
        (AssertionError("several leaders"), "assert condition, message"),
        (Ticks.on_start, "forget to call"),
        (object(), "return True or False"),
    ]:
        with pytest.raises(NodeError, match=advice):
            check(Ticks, seeds=1, **{argument: lambda nodes, result=result: result})
    assert check(Ticks, seeds=1, **{argument: len})
