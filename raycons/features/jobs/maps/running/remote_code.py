"""What the options of `ray.remote` mean for a batch. Each has its effect, or is refused.

Ray applies most of them to the batch's workers. Those about retries apply to each unit instead,
because one task of Ray runs many units.
"""

from typing import Any, NamedTuple

from raycons.errors import BadArgument
from raycons.features.jobs.maps.core.planner import NEVER
from raycons.features.queues.builder import checked_attempts
from raycons.features.user_functions.kinds import check_function, is_callable_class, without_remote

RAY_RETRIES = 3  # Ray's default for `max_retries`

_WORKER_OPTIONS = frozenset(
    {
        "_labels",
        "_metadata",
        "accelerator_type",
        "allow_out_of_order_execution",
        "enable_task_events",
        "fallback_strategy",
        "label_selector",
        "max_calls",
        "max_concurrency",
        "max_pending_calls",
        "memory",
        "name",
        "namespace",
        "num_cpus",
        "num_gpus",
        "object_store_memory",
        "placement_group",
        "placement_group_bundle_index",
        "placement_group_capture_child_tasks",
        "resources",
        "runtime_env",
        "scheduling_strategy",
    }
)
_UNIT_OPTIONS = ("max_retries", "max_task_retries", "max_restarts", "retry_exceptions")


class RemoteCode(NamedTuple):
    """A function or class without its `ray.remote`, and what the options ask for."""

    code: Any
    options: dict[str, Any]  # of the workers
    attempts: int = 1  # of a unit that raises
    retry_on: tuple[type[BaseException], ...] = ()  # only these get more attempts; (): all
    max_deaths: int = 0  # see `BatchSpec`
    limits_calls: bool = False  # see `BatchSpec`

    def with_attempts(self, given: object) -> RemoteCode:
        """With the argument of `map`, which takes precedence if above 1. Raises BadArgument."""
        if given is None:
            return self
        if (attempts := checked_attempts(given) or NEVER) == 1:
            return self._replace(limits_calls=True)
        max_deaths = self.max_deaths and max(self.max_deaths, attempts)
        return self._replace(
            attempts=attempts, retry_on=(), max_deaths=max_deaths, limits_calls=True
        )


def unwrap_remote(function: Any, **overrides: Any) -> RemoteCode:
    """Take apart a function, a class, a Ray task or a Ray actor class; raises BadArgument."""
    code, given = without_remote(function)
    check_function(code, "a job")
    if overrides.get("num_gpus"):  # Ray's default: an idle worker would keep its GPU memory
        given = {"max_calls": 1} | given
    return remote_code(code, given | overrides)


def remote_code(code: Any, given: dict[str, Any]) -> RemoteCode:
    """A function or a class with these options of `ray.remote`; raises BadArgument."""
    is_class = is_callable_class(code)
    for name, value in given.items():
        if reason := _unsupported_reason(name, value, given, is_class=is_class):
            raise BadArgument(f"a job does not support Ray's option {name}={value!r}: {reason}")
    options = {name: value for name, value in given.items() if name in _WORKER_OPTIONS}
    if is_class:
        options.pop("max_calls", None)  # of a class that was wrapped as a task
    retries = given.get("max_retries", given.get("max_task_retries"))
    limits = [each for each in (retries, given.get("max_restarts")) if each not in (None, -1)]
    max_deaths = min(limits) + 1 if limits else NEVER if retries == -1 else 0
    retry_on = given.get("retry_exceptions")
    if not retry_on:
        return RemoteCode(code, options, max_deaths=max_deaths, limits_calls=retries == 0)
    if retries is None:
        retries = 0 if is_class else RAY_RETRIES
    attempts = NEVER if retries == -1 else retries + 1
    return RemoteCode(
        code,
        options,
        attempts,
        () if retry_on is True else (*retry_on,),
        max_deaths,
        limits_calls=True,
    )


def _unsupported_reason(name: str, value: Any, given: dict[str, Any], *, is_class: bool) -> str:
    """Why an option cannot have its effect; "": it has it."""
    match name:
        case "name" | "get_if_exists" if is_class and value:
            return "the job creates and replaces its own actors, so they cannot be named"
        case "lifetime":
            return "" if value == "detached" else "the job outlives its program"
        case "num_returns":  # several values are one tuple
            return "" if isinstance(value, int) and value > 0 else "each unit has one result"
        case "max_pending_calls" if 0 <= value < given.get("max_concurrency", 1):
            return "it is less than max_concurrency"
    is_known = name in _WORKER_OPTIONS or name in _UNIT_OPTIONS
    return "" if is_known or not value else "remove it"
