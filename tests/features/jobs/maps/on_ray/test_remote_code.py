"""Each option of Ray's tasks and actors has its effect on a batch, or is refused at the call."""

from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest
import ray
from ray._common.ray_option_utils import actor_options, task_options

from raycons.errors import BadArgument
from raycons.features.jobs.maps.core.planner import NEVER
from raycons.features.jobs.maps.running import remote_code
from raycons.features.jobs.maps.running.remote_code import unwrap_remote

REFUSED_FOR_TASKS = [
    {"num_returns": 0},
    {"_generator_backpressure_num_objects": 1},
    {"_num_objects_per_yield": 2},
]
REFUSED_FOR_ACTORS = [
    {"name": "model"},
    {"get_if_exists": True, "name": "model"},
    {"lifetime": "non_detached"},
    {"concurrency_groups": {"io": 2}},
    {"enable_tensor_transport": True},
    {"max_pending_calls": 1, "max_concurrency": 2},
    {"_actor_generator_backpressure_num_objects": 1},
]


def function(number: int) -> int:
    return number


class Model:
    def __call__(self, number: int) -> int:
        return number


@pytest.mark.parametrize(
    ("code", "options"),
    [(function, each) for each in REFUSED_FOR_TASKS]
    + [(Model, each) for each in REFUSED_FOR_ACTORS],
)
def test_an_option_without_an_effect_is_refused(code: Any, options: dict[str, Any]) -> None:
    with pytest.raises(BadArgument, match=f"does not support Ray's option {next(iter(options))}="):
        unwrap_remote(ray.remote(**options)(code))


def test_no_option_of_ray_is_forgotten() -> None:
    refused = {name for each in REFUSED_FOR_TASKS + REFUSED_FOR_ACTORS for name in each}
    known = {*remote_code._WORKER_OPTIONS, *remote_code._UNIT_OPTIONS, *refused}
    assert (task_options | actor_options).keys() <= known


@pytest.mark.parametrize(
    ("code", "options", "expected"),
    [
        (function, {"num_returns": 2}, (1, (), 0, False)),
        (function, {"max_retries": 0}, (1, (), 1, True)),
        (function, {"max_retries": -1}, (1, (), NEVER, False)),
        (function, {"retry_exceptions": True}, (4, (), 0, True)),
        (function, {"max_retries": 5, "retry_exceptions": [OSError]}, (6, (OSError,), 6, True)),
        (Model, {"max_restarts": -1, "lifetime": "detached"}, (1, (), 0, False)),
        (Model, {"max_restarts": 4, "max_task_retries": -1}, (1, (), 5, False)),
    ],
)
def test_retries_apply_to_units(code: Any, options: dict[str, Any], expected: object) -> None:
    assert unwrap_remote(ray.remote(**options)(code))[1:] == ({}, *expected)  # type: ignore[misc]


def test_the_options_of_the_method_count() -> None:
    @ray.remote
    class Flaky:
        @ray.method(max_task_retries=2, retry_exceptions=True)
        def __call__(self, number: int) -> int:
            return number

    assert unwrap_remote(Flaky).attempts == 3


def test_a_partial_keeps_its_arguments_and_the_options_of_what_it_wraps() -> None:
    @ray.remote(num_gpus=1)
    class Scaled:
        def __init__(self, factor: int) -> None:
            self.factor = factor

        def __call__(self, number: int) -> int:
            return self.factor * number

    actor = unwrap_remote(partial(Scaled, 3))
    assert (actor.code()(2), actor.options) == (6, {"num_gpus": 1})
    task = unwrap_remote(partial(ray.remote(num_cpus=2)(function), number=5))
    assert (task.code(), task.options) == (5, {"num_cpus": 2})


def test_a_generator_is_refused() -> None:
    def numbers(number: int) -> Iterator[int]:
        yield number

    for given in (numbers, ray.remote(numbers)):
        with pytest.raises(BadArgument, match="cannot yield"):
            unwrap_remote(given)


def test_max_calls_outlasts_other_options() -> None:
    task: Any = ray.remote(num_gpus=1)(function)
    options = unwrap_remote(task.options(num_cpus=2)).options
    assert options == {"num_gpus": 1, "num_cpus": 2, "max_calls": 1}


def test_the_attempts_of_map_take_precedence() -> None:
    remote = unwrap_remote(ray.remote(max_retries=0, retry_exceptions=[OSError])(function))
    assert remote.with_attempts(5)[2:] == (5, (), 5, True)
