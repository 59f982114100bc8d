"""A forwarded method behaves like one that was written by hand."""

import asyncio
import inspect
import pickle
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from raycons.runtime.client.forwarding import forward


class AsyncGreeter:
    async def greet(self, name: str, *, times: int = 1) -> str:
        """Greet somebody."""
        return f"hello {name}" * times


class Greeter:
    def __init__(self, inner: AsyncGreeter) -> None:
        self._inner = inner

    greet = forward(AsyncGreeter.greet)

    def _wait(self, call: Callable[[AsyncGreeter], Coroutine[Any, Any, str]]) -> str:
        return asyncio.run(call(self._inner))


def test_arguments_and_defaults_reach_the_model() -> None:
    greeter = Greeter(AsyncGreeter())
    assert greeter.greet("a") == "hello a"
    assert greeter.greet(name="a", times=2) == "hello ahello a"


def test_a_subclass_of_the_model_can_override_the_method() -> None:
    class Curt(AsyncGreeter):
        async def greet(self, name: str, *, times: int = 1) -> str:
            return name

    assert Greeter(Curt()).greet("a") == "a"


def test_tools_see_a_blocking_function_of_the_class() -> None:
    method = Greeter.greet
    assert inspect.isfunction(method)
    assert not inspect.iscoroutinefunction(inspect.unwrap(method))
    assert inspect.signature(method) == inspect.signature(AsyncGreeter.greet)
    assert method.__doc__ == "Greet somebody."
    assert pickle.loads(pickle.dumps(method)) is method


def test_wrong_arguments_name_the_method_that_was_called() -> None:
    greeter: Any = Greeter(AsyncGreeter())
    with pytest.raises(TypeError, match=r"^Greeter.greet\(\) got an unexpected keyword argument"):
        greeter.greet("a", often=True)
    with pytest.raises(TypeError, match=r"^can't multiply"):
        greeter.greet("a", times="twice")
