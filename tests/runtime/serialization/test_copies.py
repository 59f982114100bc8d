"""Values that Ray sent from another run of the main program get the classes of this one."""

import pickle
import sys
import threading
from collections import defaultdict
from types import ModuleType
from typing import Any

import cloudpickle  # type: ignore[import-untyped]
import pytest

from raycons.runtime.serialization.copies import portable_result, with_own_classes

PROGRAM = """
import collections, dataclasses, enum

class Job:
    class State(enum.Enum):
        DONE = 1

    @dataclasses.dataclass(frozen=True)
    class Place:
        x: object

class State(enum.Enum):
    DONE = 1

Point = collections.namedtuple("Point", "x")
"""


def values(run: Any) -> list[Any]:
    done = run.Job.State.DONE
    return [done, run.State.DONE, run.Job.Place(done), run.Point(done), defaultdict(int, {done: 1})]


def run_of(source: str, monkeypatch: pytest.MonkeyPatch) -> Any:
    main = ModuleType("__main__")
    monkeypatch.setitem(sys.modules, "__main__", main)
    exec(source, vars(main))
    return main


def test_an_answer_arrives_with_the_classes_of_the_next_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    answer = portable_result(values(run_of(PROGRAM, monkeypatch)), "__main__")
    whole, parts = cloudpickle.dumps(answer), [cloudpickle.dumps(part) for part in answer]
    second = run_of(PROGRAM, monkeypatch)
    assert pickle.loads(whole) == [pickle.loads(part) for part in parts] == values(second)
    monkeypatch.setitem(
        sys.modules, "raycons.runtime.serialization.copies", None
    )  # as in an earlier release
    assert pickle.loads(whole)[0].name == "DONE"


def test_other_objects_are_not_copied(monkeypatch: pytest.MonkeyPatch) -> None:
    first, second = run_of(PROGRAM, monkeypatch), run_of(PROGRAM, monkeypatch)
    lock = threading.Lock()
    assert with_own_classes(first.Job.Place(lock)) == second.Job.Place(lock)
    for value in [lock, 1], values(second):
        assert with_own_classes(value) is value
    assert portable_result(plain := [lock, 1], "__main__") is plain


def test_what_does_not_fit_the_class_stays_as_it_is(monkeypatch: pytest.MonkeyPatch) -> None:
    later = run_of(PROGRAM.replace("DONE = 1", "FAILED = 2"), monkeypatch)
    run_of(PROGRAM, monkeypatch)
    assert with_own_classes(later.State.FAILED) is later.State.FAILED
