"""The public names: what `raycons` exports, and the errors of timeouts."""

import copy
import inspect
import pickle
import queue
import re
import sys
import traceback
from typing import Any

import pytest

import raycons
from raycons import aio, errors
from raycons.features.jobs.maps.arguments import build_batch_spec
from raycons.features.jobs.maps.core.planner import NEVER
from raycons.features.queues.builder import QueueOperationBuilder
from raycons.runtime.serialization.codecs import plain

KINDS = ("Unavailable", "OutcomeUnknown", "Overloaded", "ClusterError", "MembersMissing")


def test_every_exception_is_exported() -> None:
    for name, kind in inspect.getmembers(errors, inspect.isclass):
        if issubclass(kind, errors.RayconsError):
            assert name in raycons.__all__
            assert getattr(raycons, name) is kind


def test_every_export_exists_and_each_twin_has_its_blocking_form() -> None:
    assert all(hasattr(raycons, name) for name in raycons.__all__)
    for name in aio.__all__:
        assert getattr(aio, name).__name__ == name
        assert name.removeprefix("Async") in raycons.__all__


def test_dir_lists_the_exports_before_their_first_use() -> None:
    assert {*raycons.__all__, "aio"} <= set(dir(raycons))


@pytest.mark.slow
@pytest.mark.parametrize("handle", ["Cluster", "Job", "Queue", "Ticket", "Kv", "Limiter"])
def test_the_types_that_a_handle_returns_are_exported(handle: str) -> None:
    methods = inspect.getmembers(getattr(raycons, handle), inspect.isfunction)
    results = [str(inspect.signature(m).return_annotation) for n, m in methods if n[0] != "_"]
    ours = {
        name
        for path, module in list(sys.modules.items())
        if path.startswith("raycons.")
        for name, kind in vars(module).items()
        if isinstance(kind, type) and str(kind.__module__).startswith("raycons.")
    }
    assert set(re.findall(r"\w+", " ".join(results))) & ours <= {*raycons.__all__, "Transaction"}


def test_a_length_is_a_tuple_of_its_counts() -> None:
    length = raycons.Length("a", 1, 2, failed=3)
    assert length._asdict() == {"name": "a", "free": 1, "taken": 2, "failed": 3}
    assert repr(length) == "Length(name='a', free=1, taken=2, failed=3)"


@pytest.mark.parametrize("name", KINDS)
def test_an_error_of_a_timeout_keeps_its_name_and_is_a_timeout_error(name: str) -> None:
    kind = getattr(errors, name)
    error = kind.timed_out("too late")
    assert not isinstance(kind("at once"), TimeoutError)
    for each in (error, copy.copy(error), pickle.loads(pickle.dumps(error))):
        assert isinstance(each, kind)
        assert isinstance(each, TimeoutError)
        assert traceback.format_exception_only(each) == [f"raycons.errors.{name}: too late\n"]


def test_an_empty_queue_is_a_timeout() -> None:
    error = pickle.loads(pickle.dumps(raycons.QueueEmpty("no item")))
    assert isinstance(error, queue.Empty)
    assert isinstance(error, TimeoutError)
    assert str(error) == "no item"


def test_retry_after_keeps_its_seconds_in_a_pickle() -> None:
    assert pickle.loads(pickle.dumps(raycons.RetryAfter(2))).seconds == 2.0


@pytest.mark.parametrize("seconds", [-1, None, "soon", "nan", float("inf"), True])
def test_retry_after_refuses_what_is_no_duration(seconds: Any) -> None:
    with pytest.raises(raycons.BadArgument, match="expected a number of seconds"):
        raycons.RetryAfter(seconds)


def test_a_map_takes_attempts_without_limit_and_a_list_of_delays() -> None:
    description, _ = build_batch_spec("a", abs, None, 0, [1, 2.5])
    assert (description.attempts, description.delays_s) == (NEVER, (1.0, 2.5))
    assert description.delay_s == 1  # which earlier releases use


@pytest.mark.parametrize(
    ("attempts", "delay"), [(-1, 0), (1.5, 0), (1, -1), (1, "1"), (1, [1, None]), (1, [1] * 101)]
)
def test_maps_and_queues_refuse_the_same_arguments(attempts: Any, delay: Any) -> None:
    with pytest.raises(raycons.BadArgument) as of_map:
        build_batch_spec("a", abs, None, attempts, delay)
    with pytest.raises(raycons.BadArgument) as of_queue:
        QueueOperationBuilder(
            "a", plain(), raycons.ClientSettings(), attempts=attempts, delay=delay
        )
    assert str(of_map.value) == str(of_queue.value)
