"""`check` and `Scenario` keep to a protocol's fault model."""

import itertools

import numpy as np
import pytest

from raycons.errors import BadArgument
from raycons.lab import Faults, Node, Scenario, check, persistent
from raycons.lab.checking.nodes.search import NodeSearch
from tests.lab.nodes.bugs import example
from tests.lab.nodes.test_check import Server, assert_program_fails, shortest

RELIABLE = Faults(loss=False, duplicates=False, reordering=False)


class Stream(Node):
    replicas = 2
    sent = persistent(0)
    received = persistent([])

    def on_start(self):
        self.set_timer("next", 0.1)

    def on_next(self):
        if self.sent < 6:
            self.send(self.peers, "number", number=self.sent)
            self.send(self.peers, "other", number=self.sent + 1)
            self.sent += 2
            self.on_start()

    def on_number(self, sender, number):
        self.received.append(number)

    on_other = on_number


@pytest.mark.slow
@pytest.mark.parametrize("switches", [*itertools.product([True, False], repeat=3)], ids=str)
def test_exactly_the_allowed_network_faults_happen(switches):
    model, seen = dict(zip(["loss", "duplicates", "reordering"], switches, strict=True)), set()

    def watch(nodes):
        numbers = nodes["m1"].received
        seen.update(["duplicates"] * (len(set(numbers)) < len(numbers)))
        seen.update(["reordering"] * (sorted(numbers) != numbers))
        return len(set(numbers)) == 6

    search = NodeSearch(Stream, {"faults": Faults(**model, tolerates=0), "eventually": watch})
    seen.update(["loss" for seed in range(36) if search.run(seed).violation])
    assert seen == {name for name, happens in model.items() if happens}


@pytest.mark.slow
def test_shrinking_keeps_to_the_model_and_the_program_carries_it():
    found = shortest(Stream, faults=RELIABLE, always=lambda nodes: 3 not in nodes["m1"].received)
    assert found.replay().nodes["m1"].received == [0, 1, 2, 3]
    assert "faults=raycons.lab.Faults(loss=False, dup" in found.program
    assert_program_fails(found, Stream)


def test_reliable_messages_wait_for_their_turn_and_for_a_restart():
    x = Scenario(Stream, faults=RELIABLE, always=bool)
    x.fire("m2", "next")
    x.fire("m2", "next")
    x.deliver("m2", "m1", "other")
    x.deliver("m2", "m1", "number")
    assert x.nodes["m1"].received == [0] and "fault model does not let" in str(x)
    x.kill("m1")
    x.settle()
    assert list(x.nodes) == ["m2"]
    x.restart("m1")
    x.settle()
    assert x.nodes["m1"].received == list(range(6))


@pytest.mark.parametrize(("crashes", "tolerates"), [(0, None), (2, 0), (2, 1)])
def test_crashes_are_limited(crashes, tolerates):
    class Counts(Stream):
        restarts = persistent(-1)

        def __init__(self):
            self.restarts += 1

    def watch(nodes):
        counts.add(sum(node.restarts for node in nodes.values()) + 2 - len(nodes))
        return True

    counts = set()
    check(Counts, seeds=16, faults=Faults(crashes=crashes, tolerates=tolerates), always=watch)
    assert max(counts) == crashes


def test_a_clock_and_its_timers_keep_their_rate_across_restarts():
    rates = set()
    for seed in range(12):
        x = Scenario(Stream, faults=Faults(drift=0.5), seed=seed)
        x.advance_to(10)
        one, other = (node.now / 10 for node in x.nodes.values())
        x.restart("m1")
        x.fire("m1", "next")
        assert x.nodes["m1"].sent and x.nodes["m1"].now == pytest.approx(10 * one + 0.1, abs=1e-3)
        assert x.nodes["m2"].now == pytest.approx((10 + 0.1 / one) * other, abs=1e-3)
        rates |= {one, other}
    assert (min(rates), max(rates)) == (0.5, 1.5)


@pytest.mark.slow
def test_a_raft_that_waits_for_all_members_tolerates_nothing():
    minority, waits = Faults(tolerates="minority"), example("Raft", ("[-self.majority]", "[0]"))
    assert check(example("Raft"), faults=minority, seeds=12)
    found = shortest(waits, faults=minority, seeds=1)
    assert found.invariant == "progress" and [it.action for it in found._steps] == ["kill"]
    assert_program_fails(found, waits)
    result = check(waits, seeds=1)
    assert result and str(result).splitlines()[1].startswith("Remark: The protocol STOPS")
    for faults in Faults(tolerates=0), Faults(crashes=0):
        assert "STOPS" not in str(check(waits, seeds=1, faults=faults))
    found = shortest(example("ABD"), faults=Faults(tolerates=2), replicas=4, seeds=4)
    assert found.program.count("kill") == 2


@pytest.mark.slow
def test_the_decision_of_a_dead_member_is_no_progress():
    class TellsNobody(Node):
        def on_start(self):
            if self.name == "m1":
                self.decide(0, "commit")

    result = check(TellsNobody, seeds=2, replicas=3)
    assert result and result.remarks[-1].endswith("never called decide in any run: m2, m3.")
    assert "m1 down" in shortest(TellsNobody, faults=Faults(tolerates=1)).explanation


def test_the_result_states_the_model_of_the_call_or_else_of_the_class():
    class Declares(Server):
        faults = Faults(loss=np.False_, crashes=np.int64(2), drift=np.float32(0.5))

    class OwnField(Server):
        faults = 1

    default = "Fault model: messages are delayed, lost, duplicated and reordered; any number"
    assert repr(Declares.faults) == "Faults(loss=False, crashes=2, drift=0.5)"
    assert "up to 2 crashes; clocks drift by up to 50%" in str(check(Declares, seeds=1))
    assert default in str(check(Declares, seeds=1, faults=Faults()))
    assert default in str(check(OwnField, seeds=1))


@pytest.mark.parametrize(
    "options",
    [
        {"loss": 0.1},
        {"crashes": True},
        {"drift": 1},
        {"tolerates": "majority"},
        {"tolerates": 1, "crashes": 0},
        {"tolerates": 2},
    ],
)
def test_a_bad_model_is_rejected(options):
    with pytest.raises(BadArgument, match=next(iter(options))):
        check(Stream, faults=Faults(**options))
