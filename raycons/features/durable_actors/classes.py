"""Which classes can be durable, and what they say of their methods."""

import inspect
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from raycons.errors import BadArgument
from raycons.features.durable_actors.attributes import assigned_globals, builtin_base
from raycons.features.user_functions.kinds import is_ray_actor_class
from raycons.runtime.ray_internals.objects import ray_method_options
from raycons.runtime.serialization.iterators import is_refusal
from raycons.runtime.serialization.pickles import dumps_by_value

log = logging.getLogger(__name__)

# Options of `@ray.method`: those that a call also has, and those without an effect here.
_OPTIONS = ("num_returns", "max_task_retries", "retry_exceptions", "enable_task_events")
_IGNORED = ("concurrency_group", "tensor_transport")


def check_class(kind: Any) -> None:
    """Raise BadArgument if objects of this class cannot be durable actors."""
    if is_ray_actor_class(kind):
        raise BadArgument(
            "the class is already a Ray actor: use @raycons.durable instead of @ray.remote"
        )
    if not isinstance(kind, type):
        raise BadArgument(f"@raycons.durable decorates a class, not {kind!r}")
    base = builtin_base(kind)
    if base is not None:
        raise BadArgument(
            f"{kind.__name__} is a {base.__name__}, whose contents a durable actor cannot store: "
            "remove the base class and keep them in a field, or in a raycons.Map for a large dict"
        )
    for name in callable_methods(kind):
        method = getattr(kind, name)
        if inspect.isgeneratorfunction(method) or inspect.isasyncgenfunction(method):
            raise BadArgument(
                f"{kind.__name__}.{name} is a generator, but a durable actor stores a single "
                "result per call: return a list, or one page per call"
            )
        for option in ray_method_options(method, *_IGNORED):
            log.warning(
                "event=option-ignored method=%s.%s option=%s reason=a durable actor runs one "
                "call after the other, and stores its answers",
                kind.__name__,
                name,
                option,
            )
    if outside := assigned_globals(kind):
        raise BadArgument(
            f"the methods of {kind.__name__} assign {', '.join(outside)}, which a restart would "
            "lose, because only fields are stored: use a field, or for a cache, assign the "
            "variable in __restore__, too"
        )


@contextmanager
def naming_attribute(kind: type) -> Iterator[None]:
    """Raise BadArgument if the class cannot be pickled because of an iterator in an attribute."""
    try:
        yield
    except TypeError:
        for name, value in inspect.getmembers_static(kind, lambda it: not callable(it)):
            try:
                dumps_by_value(value)
            except Exception as error:
                if is_refusal(error) and not name.endswith("__"):
                    raise BadArgument(
                        f"{kind.__name__}.{name} cannot be sent to the actor ({error}): keep a "
                        "list and an index instead"
                    ) from error
        raise


def check_option(name: str, value: object) -> None:
    """Raise BadArgument for an option of a method that durable actors cannot have."""
    if value is None:
        return
    if name == "concurrency_group":
        raise BadArgument(
            f"concurrency_group={value!r} is not supported: a durable actor runs one call at a "
            "time; use several actors"
        )
    if name == "tensor_transport":
        raise BadArgument(
            f"tensor_transport={value!r} is not supported: a durable actor stores its results"
        )


def callable_methods(kind: type) -> list[str]:
    """The methods that can be called."""
    return [name for name, _ in inspect.getmembers(kind, callable) if not name.startswith("_")]


def method_options(kind: type) -> dict[str, dict[str, Any]]:
    """The options that `@ray.method` gives to the calls of each method."""
    found = {
        name: ray_method_options(getattr(kind, name), *_OPTIONS) for name in callable_methods(kind)
    }
    return {name: options for name, options in found.items() if options}
