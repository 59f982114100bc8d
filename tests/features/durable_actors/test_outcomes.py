"""A call that changed nothing does not run again after a later one, and costs no write."""

import threading
from typing import Any

import pytest

from raycons.errors import Refused
from raycons.features.durable_actors import maps
from raycons.features.durable_actors.core import ActorCall
from raycons.features.durable_actors.results import MAX_RESULTS
from tests.features.durable_actors.program import Program


class Declined(Exception):
    """Can be pickled, but not loaded."""

    def __init__(self, who: str, why: str) -> None:
        super().__init__(f"{who}: {why}")


class Switch:
    def __init__(self) -> None:
        self.mode = "off"

    def set(self, mode: str, result: Any = None) -> Any:
        before, self.mode = self.mode, mode
        return before if result is None else result

    def look(self, size: int = 0) -> str:
        return self.mode.ljust(size)

    def use(self, error: Exception) -> None:
        if self.mode == "off":
            raise error
        self.mode = "used"

    def fill(self) -> None:
        self.a = self.b = self.c = bytes(1_040_000)


@pytest.fixture
def program(monkeypatch: pytest.MonkeyPatch) -> Program:
    monkeypatch.setattr(maps, "_cache", None)
    return Program(lambda: Switch)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_retry_gets_the_first_outcome(program: Program, restarts: bool) -> None:
    calls = [program.send("set", "off"), program.send("look"), program.send("use", KeyError(7))]
    assert program.commit() == []
    program.call("set", "on")
    if restarts:
        program.restart()
    stored = dict(program.disk.pairs)
    assert [program.retry(call) for call in calls[:2]] == ["off", "off"]
    with pytest.raises(KeyError, match="7"):
        program.retry(calls[2])
    assert program.call("look") == "on"
    assert program.disk.pairs == stored


def test_the_key_of_a_call_that_raised_can_be_used_again(program: Program) -> None:
    failed = program.send("use", KeyError(), key="a")
    program.send("set", "on")
    program.send("use", KeyError(), key="a")
    program.commit()
    program.restart()
    assert program.call("look") == "used"
    with pytest.raises(KeyError):
        program.retry(failed)


def test_a_caller_that_retries_exceptions_runs_the_method_again(program: Program) -> None:
    failed = program.send("use", KeyError(), retries_errors=True)
    program.call("set", "on")
    assert program.retry(failed) is None


@pytest.mark.parametrize(
    "call",
    [
        ("set", "off", threading.Lock()),
        ("set", "off", bytes(600_000)),
        ("use", Declined("ann", "off")),
        ("use", KeyError(threading.Lock())),
    ],
    ids=["no pickle", "large", "error does not load", "error has no pickle"],
)
def test_a_call_whose_outcome_cannot_be_stored_changes_nothing_later(
    program: Program, call: Any
) -> None:
    first = program.send(*call)
    program.call("set", "on")
    program.restart()
    with pytest.raises(Refused, match="changed nothing when it first ran"):
        program.retry(first)
    assert program.call("look") == "on"


def test_a_large_result_is_stored_only_if_a_write_follows_before_the_reply(
    program: Program,
) -> None:
    awaited = program.send("look", 100_000)
    program.commit()
    program.send("set", "on")
    assert program.commit()[0].size_bytes < 1000
    pipelined = program.send("look", 100_000)
    program.call("set", "out")
    program.restart()
    assert program.retry(pipelined).strip() == "on"
    assert program.retry(awaited).strip() == "out"  # it reads again


@pytest.mark.slow
@pytest.mark.parametrize("write", [("set", "on"), ("fill",)], ids=["small", "largest"])
def test_outcomes_fit_in_a_page_and_a_commit(program: Program, write: Any) -> None:
    for _ in range(MAX_RESULTS + 1000):
        last = program.send("look", 100)
    assert program.commit() == []
    program.send(*write)
    assert len(program.commit()) == (2 if write == ("fill",) else 1)  # which checks the sizes
    program.call("set", "out")
    program.restart()
    assert program.retry(last).strip() == "off"


@pytest.mark.slow
def test_many_reads_displace_no_answer_and_no_call_that_is_still_to_come(program: Program) -> None:
    assert program.call("set", "off", "first", key="a") == "first"
    late = ActorCall(program.next_id(), "set", ("late",), {})  # it waits for an argument
    early = program.send("set", "off")
    for mode in "abc":
        for _ in range(MAX_RESULTS // 2):
            program.send("look")
        program.call("set", mode)
    assert program.retry(late) == "c"
    program.restart()
    assert program.call("set", "on", key="a") == "first"
    with pytest.raises(Refused):  # its outcome is dropped
        program.retry(early)
    assert program.call("look") == "late"
