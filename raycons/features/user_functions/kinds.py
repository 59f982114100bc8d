"""The kinds of callables: what is called, what is refused, and the instance of a class."""

import inspect
import reprlib
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

from raycons.errors import BadArgument
from raycons.features.user_functions.loops import SharedEventLoop
from raycons.runtime.ray_internals.objects import (
    ray_method_options,
    unwrap_actor_class,
    unwrap_options,
    unwrap_task,
)


def is_callable_class(code: Any) -> bool:
    """Whether this is a class, perhaps with its arguments, whose instances can be called.

    >>> from operator import itemgetter
    >>> is_callable_class(partial(itemgetter, 0)), is_callable_class(int), is_callable_class(abs)
    (True, False, False)
    """
    kind = code.func if isinstance(code, partial) else code
    return isinstance(kind, type) and any("__call__" in vars(each) for each in kind.__mro__)


def is_coroutine_function(code: Any) -> bool:
    """Whether this is an `async def`, also as a partial, or as the `__call__` of its class.

    Other functions may return a coroutine, too: see `results`.
    """
    return any(map(inspect.iscoroutinefunction, _bodies(code)))


def is_generator_function(code: Any) -> bool:
    """Whether this yields, with or without `async`; as `is_coroutine_function`."""
    return any(
        inspect.isgeneratorfunction(body) or inspect.isasyncgenfunction(body)
        for body in _bodies(code)
    )


def is_asynchronous(code: Any) -> bool:
    """Whether this is an `async def`, with or without `yield`; as `is_coroutine_function`."""
    return is_coroutine_function(code) or any(map(inspect.isasyncgenfunction, _bodies(code)))


def _bodies(code: Any) -> tuple[Any, ...]:
    # `__wrapped__` is not followed: a decorator may run the coroutine, or collect what is yielded.
    while isinstance(code, partial):
        code = code.func
    return (code.__call__,) if is_callable_class(code) else (code, type(code).__call__)


def check_function(code: Any, owner: str) -> None:
    """Raise BadArgument for what cannot be called, or yields; `owner` is like "a batch"."""
    if not callable(code):
        raise BadArgument(f"{owner} needs a function or a class, not {reprlib.repr(code)}")
    if is_generator_function(code):
        raise BadArgument(f"the function of {owner} cannot yield: return a list")


def is_ray_task(function: Any) -> bool:
    """Whether `ray.remote` has made this of a function.

    Attributes would not show it: a decorator may have the same, or copy them.
    """
    module = sys.modules.get("ray.remote_function")
    return module is not None and isinstance(function, module.RemoteFunction)


def is_ray_actor_class(kind: Any) -> bool:
    """Whether `ray.remote` has made this of a class."""
    module = sys.modules.get("ray.actor")
    return module is not None and isinstance(kind, module.ActorClass)


def without_remote(function: Any) -> tuple[Any, dict[str, Any]]:
    """The function or class in a `ray.remote`, and its options; all else as it is, without any.

    It also looks into a `partial`. Raises BadArgument for an actor class without `__call__`.
    """
    if isinstance(function, partial):
        code, options = without_remote(function.func)
        is_plain = code is function.func
        code = function if is_plain else partial(code, *function.args, **function.keywords)
    elif is_ray_task(function):
        code, options = unwrap_task(function)
    elif is_ray_actor_class(function):
        code, options = unwrap_actor_class(function)
    elif type(function).__module__.startswith("ray.") and (found := unwrap_options(function)):
        code, options = found
    else:
        return function, {}
    if isinstance(code, type):
        if not is_callable_class(code):
            raise BadArgument(f"{code.__name__} needs a __call__ method that takes one input")
        options = options | ray_method_options(
            code.__call__,
            "max_task_retries",
            "retry_exceptions",
            "num_returns",
            "concurrency_group",
        )
    return code, {name: value for name, value in options.items() if value is not None}


def instance_of(kind: Callable[[], Any], loop: SharedEventLoop) -> Any:
    """An instance of a callable class, whose coroutines will run on `loop`."""

    async def on_loop() -> Any:
        return kind()

    if is_coroutine_function(kind):
        loop.make_current()
    try:
        return kind()  # first without the loop, on which it could not call `asyncio.run`
    except RuntimeError as error:
        if "no running event loop" not in str(error):  # as a session of aiohttp needs
            raise
    return loop.run(on_loop())
