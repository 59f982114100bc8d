"""Blocking methods that only pass their arguments to the asyncio method of the same name.

    class Kv[V]:
        put = forward(AsyncKv[V].put)

        def _wait(self, call: Callable[[AsyncKv[V]], Coroutine[Any, Any, T]]) -> T: ...

The class's `_wait` applies `call` to the asyncio object, and waits for the coroutine. It also
decides what an interrupt does to the coroutine.

The result is an ordinary function of the class, with the signature and the docstring of its model.
As for any function, tools resolve its annotations in the module of the class, which must therefore
import the names in them. Overloaded methods cannot be typed this way, and are written by hand.
"""

import inspect
import sys
from collections.abc import Callable, Coroutine
from functools import partial
from operator import methodcaller
from types import FunctionType
from typing import Any, Concatenate, cast


def forward[**P, R](
    model: Callable[Concatenate[Any, P], Coroutine[Any, Any, R]],
) -> Callable[Concatenate[Any, P], R]:
    """The blocking form of the asyncio method `model`; assign it in the body of a class."""
    return cast("Callable[Concatenate[Any, P], R]", _Placeholder(model))


class _Placeholder:
    """Replaces itself by the method, as soon as the class exists."""

    def __init__(self, model: Callable[..., Any]) -> None:
        self._model = model

    def __set_name__(self, owner: type, name: str) -> None:
        setattr(owner, name, _method(owner, name, self._model))


def _method(owner: type, name: str, model: Callable[..., Any]) -> FunctionType:
    call = partial(methodcaller, model.__name__)  # by name, because subclasses may override it
    ours, theirs = f"{owner.__qualname__}.{name}", f"{model.__qualname__}()"

    def body(self: Any, /, *arguments: Any, **named: Any) -> Any:
        try:
            return self._wait(call(*arguments, **named))
        except TypeError as error:
            if str(error).startswith(theirs):  # wrong arguments: name the method that was called
                raise TypeError(f"{ours}(){str(error).removeprefix(theirs)}") from None
            raise

    # `functools.wraps` would make tools take it for its model, which is a coroutine function.
    code = body.__code__.replace(co_name=name, co_qualname=ours)
    method = FunctionType(code, vars(sys.modules[owner.__module__]), closure=body.__closure__)
    method.__doc__ = model.__doc__
    method.__annotate__ = model.__annotate__
    vars(method)["__signature__"] = inspect.signature(model)
    return method
