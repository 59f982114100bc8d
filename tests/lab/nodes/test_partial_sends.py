"""A member that stays down may lose its last messages."""

from dataclasses import replace

import pytest

from raycons.errors import BadArgument
from raycons.lab import Faults, Node, Scenario, check, persistent
from tests.lab.nodes.test_check import assert_program_fails, shortest
from tests.lab.nodes.test_faults import Stream

PARTIAL = Faults(loss=False, duplicates=False, crashes=1, tolerates=1, partial_sends=True)


class BestEffort(Node):
    got = persistent(False)

    def on_start(self):
        if self.name == "m1":
            self.send(self.members, "data")

    def on_data(self, sender):
        self.got = True


class Reliable(BestEffort):
    def on_data(self, sender):
        if not self.got:
            self.send(self.peers, "data")
        self.got = True


class WaitsForAll(Node):
    heard = persistent(set())

    def on_start(self):
        self.send(self.members, "data")

    def on_data(self, sender):
        self.heard.add(sender)
        if len(self.heard) == len(self.members):
            self.decide(0, min(self.heard))


OPTIONS = {"seeds": 60, "eventually": lambda nodes: len({n.got for n in nodes.values()}) == 1}


@pytest.mark.slow
def test_best_effort_broadcast_is_not_reliable():
    found = shortest(BestEffort, faults=PARTIAL, **OPTIONS)
    assert [step.action for step in found._steps] == ["kill", "lose"]
    assert "m1's crash loses its last message" in str(found)
    assert_program_fails(found, BestEffort)
    assert check(Reliable, faults=PARTIAL, strict=True, **OPTIONS)


def test_consensus_that_waits_for_everybody_tolerates_nothing():
    assert shortest(WaitsForAll, faults=PARTIAL, seeds=60).invariant == "progress"


@pytest.mark.slow
@pytest.mark.parametrize("tolerates", [1, None])
def test_without_the_option_a_remark_names_it(tolerates):
    faults = replace(PARTIAL, partial_sends=None, tolerates=tolerates)
    result = check(BestEffort, faults=faults, **OPTIONS)
    assert result and "partial_sends=True" in result.remarks[0]
    assert check(Reliable, faults=faults, strict=True, **OPTIONS)
    assert check(BestEffort, faults=replace(faults, partial_sends=False), strict=True, **OPTIONS)


def test_only_a_suffix_is_lost_and_the_sender_stays_down():
    x = Scenario(Stream, faults=replace(PARTIAL, duplicates=True), always=bool)
    x.fire("m2", "next")
    x.lose("m2", "m1")  # skipped, since m2 is running
    x.fire("m2", "next")
    x.deliver("m2", "m1", "other", 1)
    x.kill("m2")
    x.lose("m2", "m1", 4)
    x.deliver("m2", "m1", "other", 2)
    x.restart("m2")
    x.settle()
    assert list(x.nodes) == ["m1"] and x.nodes["m1"].received == [1, 0]


def test_a_scenario_loses_nothing_without_the_option():
    x = Scenario(BestEffort, faults=Faults(loss=False), always=bool)
    x.kill("m1")
    x.lose("m1", "m2")
    x.settle()
    assert x.nodes["m2"].got and "fault model does not let m1 lose" in str(x.check())
    with pytest.raises(BadArgument, match="partial_sends"):
        Faults(partial_sends=0.5)
