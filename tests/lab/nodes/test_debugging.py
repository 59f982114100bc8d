"""Remarks, prints, debuggers, reloading, pytest and pictures."""

import bdb
import datetime
import io
import pdb
import subprocess
import sys
import time
from time import perf_counter as counter

import pytest

from raycons.errors import BadArgument
from raycons.lab import Node, NodeError, Scenario, check, persistent
from tests.lab.nodes.test_check import Dictator, Forgetful, Server, shortest


def stamp():
    return time.time()


def imports_late(self):
    import time as clock

    return clock.monotonic()


@pytest.mark.parametrize(
    ("method", "remarks"),
    [
        (lambda self: stamp(), 1),
        (lambda self: [counter() for _ in self.peers], 1),
        (lambda self: datetime.datetime.now(), 1),
        (imports_late, 1),
        (lambda self: (self.now, time.struct_time, datetime.timedelta(1)), 0),
    ],
)
def test_the_real_clock_gets_a_remark(method, remarks):
    protocol = type("Mine", (Server,), {"on_start": method})
    for result in check(protocol, seeds=1), Scenario(protocol).check():
        assert result and str(result).count("use self.now") == remarks


def test_two_leaders_of_a_term_get_a_remark():
    class EveryoneWins(Node):
        def on_start(self):
            self.announce("leader", 1)
            self.decide(0, 0)

    for result in check(EveryoneWins, seeds=3), Scenario(EveryoneWins).check():
        [remark] = result.remarks
        assert result and remark.startswith("Both m1 and m2")


def test_skipped_steps_get_a_remark():
    x = Scenario(Dictator)
    x.deliver("m1", "m2", "order")
    assert str(x.check()) == "No violation."
    x.deliver("m2", "m1", "order")
    assert x.check() and "skipped 1 of 2 steps, first step 2: m2 has not" in str(x.check())


@pytest.mark.slow
def test_a_changed_class_takes_effect():
    class Mine(Forgetful):
        limits = [1]  # noqa: RUF012

        def on_start(self):
            self.set_timer("tick", 1)

        def on_tick(self): ...

    assert not check(Mine, seeds=12)
    Mine.values, Mine.limits = persistent({}), [2]
    assert check(Mine, seeds=12) and Scenario(Mine).nodes["m1"].limits == [2]
    Mine.on_tick = lambda self, missing: None
    with pytest.raises(NodeError, match="but the handler is"):
        check(Mine)


@pytest.mark.slow
def test_a_print_appears_only_at_its_step(capsys):
    class Chatty(Forgetful):
        def on_request(self, request):
            print("serving", request.id)  # noqa: T201
            super().on_request(request)

    text = str(check(Chatty))
    assert "get#2(x) from a client\n       prints: serving 2\n" in text
    assert text.count("serving") == 2 and not capsys.readouterr().out
    Scenario(Chatty).request("m1", "get")
    assert capsys.readouterr().out == "serving 1\n"


def test_the_debugger_can_print_and_quitting_it_ends_the_check(capsys, monkeypatch):
    class Debugged(Server):
        def on_request(self, request):
            pdb.Pdb(nosigint=True, readrc=False).set_trace()
            super().on_request(request)

    monkeypatch.setattr(sys, "stdin", io.StringIO("print(self.name * 2)\nq\n"))
    with pytest.raises(bdb.BdbQuit):
        check(Debugged, seeds=1)
    output = capsys.readouterr().out
    assert "m1m1" in output and output.count("(Pdb)") == 2


@pytest.mark.slow
def test_a_counterexample_can_be_saved(tmp_path):
    found = shortest(Forgetful)
    found.save(tmp_path / "new" / "found.svg")
    found.replay().save(tmp_path / "found.html")
    Scenario(Server).save(tmp_path / "empty.svg")
    assert "crashes (2)" in (tmp_path / "new" / "found.svg").read_text()
    assert "m1 crashes and restarts" in (tmp_path / "found.html").read_text()
    with pytest.raises(BadArgument, match="must end in"):
        found.save(tmp_path / "found.gif")


TESTS = """
from raycons.lab import Node, check

class Forgets(Node):
    def on_request(self, request):
        self.reply(request)

def test_plain():
    assert check(Forgets, seeds=1)

def test_with_a_message():
    assert check(Forgets, seeds=1), "my own words"

def test_unrelated():
    assert 1 == 2
"""


@pytest.mark.long
@pytest.mark.usefixtures("processes")
def test_pytest_shows_the_whole_counterexample(tmp_path, monkeypatch):
    (tmp_path / "test_mine.py").write_text(TESTS)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    command = [sys.executable, "-m", "pytest", "-p", "pytest_raycons"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.stdout.count("\nE       x = raycons.lab.Scenario(Forgets") == 2, done.stdout
    assert "AssertionError: my own words" in done.stdout and "E       assert 1 == 2" in done.stdout
