"""What a scenario shows: the fields of helpers, the fates of messages, and the conflict."""

import copy
import html
import json
import queue
import re
from collections import deque
from dataclasses import dataclass
from types import SimpleNamespace

import numpy as np
import pytest

from raycons.lab import Faults, Node, Scenario
from raycons.lab.checking.nodes.history import History
from raycons.lab.nodes.host import Reply
from tests.lab.nodes.test_check import Forgetful, shortest


def scene(shown):
    return json.loads(html.unescape(re.search("data-scene='(.*?)'", shown._repr_html_())[1]))


def marks(shown):
    return [(mark["step"], mark["text"]) for mark in scene(shown)["marks"]]


def fates(x):
    return ["lost" if it["lost"] else it["arrivals"] for it in scene(x)["messages"]]


class Plain:
    value = None


class Slotted:
    __slots__ = ("unused", "value")

    def __init__(self):
        self.value = None


class Named(Plain):
    def __repr__(self):
        return "a proposer"


@dataclass
class Record:
    value: object = None


def after_adopting(make, wrap=lambda helper, node: helper):
    helpers = {}

    class Member(Node):
        def on_start(self):
            helpers[self.name] = make()
            self.part = wrap(helpers[self.name], self)
            self.set_timer("go", 1)

        def on_go(self):
            helpers[self.name].value = "adopted"

    x = Scenario(Member)
    x.fire("m1", "go")
    return x


@pytest.mark.parametrize("make", [Plain, Slotted, Named, Record])
def test_a_step_shows_the_changes_in_a_helper(make):
    x = after_adopting(make)
    assert "fires\n       part.value: None -> 'adopted'\n\n" in str(x)
    assert scene(x)["frames"][1]["changes"] == [["m1", "part.value", "", "None", "'adopted'", ""]]


@pytest.mark.parametrize("container", [list, tuple, set, deque, lambda it: {3: it}])
def test_a_step_shows_helpers_in_containers(container):
    x = after_adopting(Plain, lambda helper, node: container([helper]))
    assert re.search(r"part: .*Plain\(value=None\).* -> .*Plain\(value='adopted'\)", str(x))


def test_cycles_libraries_and_broken_reprs_stay_closed():
    class Broken(int):
        def __repr__(self):
            raise ValueError

    def tangle(helper, node):
        helper.parent = SimpleNamespace(child=helper, node=node, send=node.send, loop=[])
        helper.parent.loop.append(helper.parent.loop)
        helper.broken, helper.queue = Broken(), queue.Queue()
        return helper.parent

    changes = scene(after_adopting(Plain, tangle))["frames"][0]["changes"]
    assert {field: added for _, field, _, _, added, _ in changes} == {
        "part.loop": "[<...>]",
        "part.child.value": "None",
        "part.child.parent": "<part>",
        "part.child.broken": "<Broken>",
        "part.child.queue": "<queue.Queue object>",
    }


class Rivals(Node):
    def on_start(self):
        self.set_timer("propose", np.float64(1))

    def on_propose(self):
        self.send(self.peers, "value")

    def on_value(self, sender):
        self.decide(self.name, "unrelated")
        self.decide(0, sender)


def proposed(**options):
    x = Scenario(Rivals, **options)
    x.fire("m1", "propose")
    x.deliver("m1", np.str_("m2"), "value")
    return x


@pytest.mark.parametrize(("loss", "fate"), [(True, "lost"), (False, [])])
def test_a_violation_marks_both_decisions_and_the_lost_messages(loss, fate):
    x = proposed(faults=Faults(loss=loss))
    x.deliver("m1", "m2", "value")
    earlier = copy.deepcopy(x)
    x.fire("m2", "propose")
    x.deliver("m2", "m3", "value")
    assert fates(earlier) == [[2, 3], []] and marks(earlier) == []
    assert fates(x) == [[2, 3], fate, fate, [5]]
    assert marks(x) == [(2, "m2 decides 0: 'm1'"), (5, "m3 decides 0: 'm2'")]


@pytest.mark.parametrize(("loss", "fate"), [(True, "lost"), (False, [3])])
def test_settling_loses_or_delivers_the_messages_in_flight(loss, fate):
    x = proposed(faults=Faults(loss=loss))
    x.settle()
    assert fates(x) == [[2], fate]


def test_a_partial_send_is_a_lost_message():
    x = proposed(faults=Faults(loss=False, partial_sends=True))
    x.kill("m1")
    x.lose("m1", "m3")
    assert fates(x) == [[2], "lost"]


def test_decisions_in_on_start_are_marked():
    class Selfish(Node):
        def on_start(self):
            self.decide(0, self.name)

    assert marks(Scenario(Selfish)) == [(0, "m1 decides 0: 'm1'"), (0, "m2 decides 0: 'm2'")]


def test_another_violation_marks_its_step():
    x = proposed(always=lambda nodes: nodes["m1"].now < 1)
    assert marks(x) == [(1, "the violation (always)")]
    assert fates(x) == [[], []]


@pytest.mark.slow
def test_a_lost_write_marks_both_replies():
    write, read = marks(shortest(Forgetful, seeds=3))
    assert write[0] == 1 and "replies ok" in write[1]
    assert read == (3, "m1 replies None to get#2(x)")


@pytest.mark.parametrize(
    ("requests", "conflict"),
    [
        ("put get:a", []),
        ("put get:a put get:a put", [3, 4]),
        ("append append get:b", [1, 3]),
        ("put:open get:a get", [2, 3]),
        ("put:refused get:a", [1, 2]),
        ("append get:aa", [1, 2]),
        ("append append get:ba", [1, 2, 3]),
        ("get:z", [1]),
    ],
)
def test_the_requests_that_conflict(requests, conflict):
    history = History()
    for step, request in enumerate(requests.split()):
        op, _, outcome = request.partition(":")
        number = history.begin(op, "x", step).id
        if outcome != "open":
            result = outcome if op == "get" and outcome else None
            history.end(Reply(number, result, outcome == "refused"), step)
    assert history.conflict() == conflict


def test_showing_a_helper_does_not_call_its_getattr():
    class Settings:
        __slots__ = ("unset", "values")

        def __getattr__(self, name):
            return self.values[name]

    class Configured(Node):
        def on_start(self):
            self.settings = Settings()
            self.settings.values = {}

    assert "settings.values" in Scenario(Configured)._repr_html_()
