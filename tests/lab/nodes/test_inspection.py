"""Inspection includes a node's helper classes, but no code that the node cannot reach."""

import logging
import time
from dataclasses import dataclass, field
from enum import Enum
from functools import partial
from types import ModuleType
from typing import NamedTuple

import pytest

from raycons.lab import Experiment, Node, check
from raycons.lab.nodes.inspection import mentions, real_clock_remarks, refers_to


class Learner:
    def learn(self, node):
        if len(node.peers) > len(node.members):  # the bug: never true
            node.decide(0, "v")

    def stamp(self):
        return time.time()


class Derived(Learner):
    pass


@dataclass
class Parts:
    learner: Learner = field(default_factory=Learner)


class Coordinator:
    def step(self):
        self.decide()

    def decide(self):
        self.outcome = "commit"


class Wrapper(Coordinator):
    def decide(self):
        self.node.decide(0, "commit")


ROLES, PARTS, MAKE = {"learner": Learner}, Parts(), partial(Learner)
helpers = ModuleType("helpers")
helpers.Imported = Learner


def starting(on_start):
    return type("Mine", (Node,), {"on_start": on_start})


@pytest.mark.parametrize(
    "on_start",
    [
        lambda self: Derived().learn(self),
        lambda self: Parts().learner.learn(node=self),
        lambda self: PARTS.learner.learn(node=self),
        lambda self: ROLES["learner"]().learn(self),
        lambda self: MAKE().learn(self),
        lambda self: helpers.Imported().learn(self),
        lambda self: getattr(Learner(), self.action)(self),
        lambda self, kind=Learner: kind().learn(self),
        lambda self: Wrapper().step(),
    ],
)
def test_a_helper_that_decides_is_found(on_start):
    assert refers_to(starting(on_start), "decide")


def test_unused_methods_namesakes_and_libraries_do_not_count():
    assert not refers_to(stamps := starting(lambda self: Learner().stamp()), "decide")
    assert not refers_to(starting(lambda self: Coordinator().step()), "decide")
    assert real_clock_remarks(stamps)
    assert not real_clock_remarks(starting(lambda self: Learner().learn(self)))
    assert not real_clock_remarks(starting(lambda self: logging.getLogger("mine").info("started")))


def test_the_field_of_a_record_is_no_role():
    @dataclass(frozen=True)
    class View:
        leader: str

    class Ballot(NamedTuple):
        leader: str

    assert not mentions(starting(lambda self: getattr(View(Ballot("m1")), self.name)), "leader")


@pytest.mark.slow
@pytest.mark.parametrize(
    "on_start", [lambda self: Learner().learn(self), lambda self: Learner.learn(None, self)]
)
def test_with_a_predicate_a_helper_that_never_decides_gets_a_remark(on_start):
    protocol = starting(on_start)
    result = check(protocol, seeds=2, always=bool)
    assert result and not result.progress_checked and "no run reached" in result.remarks[0]
    assert not check(protocol, seeds=2, always=bool, strict=True)
    assert check(protocol, seeds=2, eventually=bool, strict=True)
    assert check(protocol, seeds=2).violations[0].invariant == "progress"


@pytest.mark.parametrize(("module", "passes"), [(__name__, False), ("helpers", True)])
def test_a_function_must_decide_only_in_the_module_of_its_node(module, passes):
    def learn(node):
        if not node.members:
            node.decide(0, "v")

    learn.__module__ = module
    assert bool(check(starting(lambda self: [learn(self)]), seeds=2, always=bool)) is passes


@pytest.mark.slow
def test_a_helper_that_decides_in_some_runs_must_decide_in_all():
    class Decider:
        def learn(self, node):
            node.decide(0, "v")

    class NeverResends(Node):
        replicas = 1

        def on_start(self):
            self.send(self.name, "vote")

        def on_vote(self, sender):
            Decider().learn(self)

    assert check(NeverResends, always=bool).violations[0].invariant == "progress"


def test_a_helper_with_other_roles_promises_no_leader():
    class Backup:
        def __init__(self, node):
            node.announce("backup")

    x = Experiment(starting(lambda self: [Backup(self)]))
    assert x.now < 1 and x.leader == "m1"


def test_a_kind_of_message_is_no_call():
    kinds = Enum("Kind", "propose decide")

    class Sender:
        def __init__(self):
            self.kind = kinds.decide

    assert not refers_to(starting(lambda self: [Sender()]), "decide")


def elapsed():
    return time.perf_counter()


def test_a_field_does_not_refer_to_the_global_with_its_name():
    assert real_clock_remarks(starting(lambda self: elapsed()))
    assert not real_clock_remarks(starting(lambda self: self.elapsed))


def test_an_experiment_starts_although_a_helper_has_yet_to_lead():
    class Standby:
        def __init__(self, node):
            node.announce("leader" if node.now else "follower")

    x = Experiment(starting(lambda self: [Standby(self)]))
    assert x.leader is None


def test_roles_count_in_any_case_and_keep_their_spelling():
    class Shouts(Node):
        def on_start(self):
            self.announce("Candidate", 1)
            self.set_timer("win", self.members.index(self.name))

        def on_win(self):
            self.announce("LEADER", 1)

    x = Experiment(Shouts)
    assert x.leader == "m1"
    x.run(1.5)
    assert {"Candidate", "LEADER"} <= {event.text for event in x.trace().events}
    assert x.elections()["leader"].iloc[0] == "m1"
    for result in x.check(), check(Shouts, seeds=1, liveness=False):
        assert "they are the leader of term 1" in str(result.remarks)


class State:
    def enter(self, node):
        node.announce(type(self).__name__.lower(), 1)


class Follower(State):
    pass


class Leader(State):
    pass


class Bully(Node):
    winner = "m3"

    def on_start(self):
        self.become(Follower())
        self.set_timer("silence", 0.5)

    def on_silence(self):
        if self.name == self.winner:
            self.become(Leader())

    def become(self, state):
        state.enter(self)


class AnnouncesItself(Bully):
    def become(self, state):
        self.announce(type(state).__name__.lower(), 1)


@pytest.mark.parametrize("protocol", [Bully, AnnouncesItself])
def test_an_experiment_waits_for_a_leader_whose_role_is_the_name_of_a_class(protocol):
    assert Experiment(protocol).leader == "m3"
    assert Experiment(type("NobodyWins", (protocol,), {"winner": None})).leader is None


def test_a_class_named_leader_is_no_role_by_itself():
    assert Experiment(starting(lambda self: [self.announce("follower"), Leader()])).now < 1
