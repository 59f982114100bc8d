"""A remark names an object in the class body that simulated members share and change."""

import itertools
import logging
import re
import threading
from enum import Flag
from functools import cache, cached_property
from random import Random

import numpy as np
import pytest

from raycons.lab import Experiment, Node, Scenario, check


class Acceptor:
    value = None

    @cached_property
    def quorum(self):
        return 2


class Slotted:
    __slots__ = ("lock", "votes")

    def __init__(self):
        self.lock, self.votes = threading.Lock(), {1: set()}


def sharing(value, use):
    class Mine(Node):
        it = value

        def on_start(self):
            use(self)

    return Mine


def assign_to_class(node):
    type(node).it += 1


def test_consensus_without_messages_has_a_remark_each_time():
    class NoMessages(Node):
        acceptor = Acceptor()

        def on_start(self):
            self.acceptor.value = self.acceptor.value or self.name
            self.decide(0, self.acceptor.value)

    for _ in range(2):
        result = check(NoMessages, seeds=2)
        assert result and "NoMessages.acceptor changed" in str(result.remarks)


@pytest.mark.parametrize("start", [Scenario, Experiment])
def test_any_kind_of_change_is_found(start):
    for value, use in [
        (Slotted(), lambda node: node.it.votes[1].add(node.name)),
        (Acceptor(), lambda node: setattr(node.it, "node", node)),
        (type("State", (), {}), lambda node: setattr(node.it, "value", 1)),
        (([], []), lambda node: node.it[0].append(1)),
        ([], lambda node: type(node).it.append(1)),
        (itertools.count(), lambda node: next(node.it)),
        (Random(0), lambda node: node.it.random()),
        (np.random.default_rng(0), lambda node: node.it.random()),
        (0, assign_to_class),
    ]:
        assert "Mine.it changed" in str(start(sharing(value, use)).check()), value


def test_reading_and_own_copies_have_no_remark():
    for value, use in [
        (Acceptor(), lambda node: node.it.quorum),
        (Slotted(), lambda node: node.it.votes),
        (Acceptor, lambda node: setattr(node.it(), "value", 1)),
        ([Acceptor()], lambda node: setattr(node.it[0], "value", 1)),
        (np.zeros(3), lambda node: node.it.fill(1)),
        (logging.getLogger("mine"), lambda node: node.it.debug("started")),
        (re.compile("m"), lambda node: node.it.match(node.name)),
        (Flag("Access", "READ WRITE"), lambda node: node.it.READ | node.it.WRITE),
        (cache(lambda node: 1), lambda node: node.it()),
        (property(lambda node: []), lambda node: node.it.append(1)),
    ]:
        assert not Scenario(sharing(value, use)).check().remarks, value


def test_the_user_may_change_a_setting_between_the_steps_of_an_experiment():
    x = Experiment(sharing(settings := Acceptor(), lambda node: None))
    settings.value = 2
    x.run(0.1)
    assert not x.check().remarks


def test_only_the_steps_of_a_scenario_count():
    x = Scenario(sharing(pending := ([],), lambda node: node.it[0].clear()))
    pending[0].append(1)
    assert not x.check().remarks
    x.restart("m1")
    assert "Mine.it changed" in str(x.check())


def test_the_remark_ends_when_the_object_is_removed():
    protocol = sharing(Acceptor(), lambda node: node.it and setattr(node.it, "value", 1))
    assert Scenario(protocol).check().remarks
    protocol.it = None
    assert not Scenario(protocol).check().remarks
