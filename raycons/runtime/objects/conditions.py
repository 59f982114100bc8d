"""`raycons.when`, and what else a member finds in a class besides its plain methods."""

import inspect
from collections.abc import Callable
from functools import cached_property, partial
from typing import Any, NamedTuple

from raycons.errors import BadArgument
from raycons.runtime.serialization import type_hints

WHEN_MARK = "_raycons_conditions"  # a fingerprint would ignore a name with two underscores
DECORATOR_MARK = "__raycons_decorator__"  # a class has such a method after `@when` without a call


def when[F: Callable[..., Any]](condition: Callable[..., object]) -> Callable[[F], F]:
    """Make calls of a replicated class's method wait until `condition` is true.

    The check and the method are one atomic step. Waiting calls have no order, and a call on `self`
    skips the condition. It combines with `raycons.query`, in either order.

    Args:
        condition: gets the object and the call's arguments, or only the object if it has one
            parameter. It must only read, and depend on nothing else, not even on the time.
    """
    given: object = condition
    if not callable(given) or inspect.iscoroutinefunction(condition):
        raise BadArgument(
            f"@raycons.when needs a plain function, such as lambda self: self.items, not "
            f"{condition!r}"
        )

    def decorate(method: F) -> F:
        if not inspect.isfunction(method):
            raise BadArgument(f"@raycons.when decorates a method that takes self, not {method!r}")
        _check_parameters(condition, method)
        setattr(method, WHEN_MARK, (condition, *getattr(method, WHEN_MARK, ())))
        return method

    setattr(decorate, DECORATOR_MARK, True)
    return decorate


def _check_parameters(condition: Callable[..., object], method: Callable[..., Any]) -> None:
    parameters = type_hints.signature(method).parameters.values()
    if _takes_only_self(condition):
        return
    positional = [it for it in parameters if it.kind <= it.POSITIONAL_OR_KEYWORD]
    named = {it.name: it for it in parameters if it.kind is it.KEYWORD_ONLY}
    has_more = any(it.kind in (it.VAR_POSITIONAL, it.VAR_KEYWORD) for it in parameters)
    signature = type_hints.signature(condition)
    try:
        (signature.bind_partial if has_more else signature.bind)(*positional, **named)
    except TypeError as error:
        raise BadArgument(
            f"the condition of {method.__qualname__} must have the same parameters as the method, "
            f"or only self: {error}"
        ) from None


def _takes_only_self(condition: Callable[..., object]) -> bool:
    try:
        parameters = [*type_hints.signature(condition).parameters.values()]
    except ValueError:  # a builtin, such as `bool`
        return True
    return len(parameters) == 1 and parameters[0].kind <= inspect.Parameter.POSITIONAL_OR_KEYWORD


class Condition:
    """What must hold before one method runs."""

    def __init__(self, method: Callable[..., Any]) -> None:
        self._tests = [(each, _takes_only_self(each)) for each in getattr(method, WHEN_MARK)]
        self._signature = type_hints.signature(method)
        self.ignores_arguments = all(only_self for _, only_self in self._tests)

    def bind(self, value: Any, arguments: Any, keywords: Any) -> Callable[[], bool]:
        """The test for one call. Raises TypeError if the method does not take these arguments."""
        bound = self._signature.bind(value, *arguments, **keywords or {})
        bound.apply_defaults()
        first, *others = (
            partial(test, value) if only_self else partial(test, *bound.args, **bound.kwargs)
            for test, only_self in self._tests
        )
        return lambda: bool(first()) and (not others or all(each() for each in others))


class Interface(NamedTuple):
    """The public attributes of a class that need more than a plain call."""

    conditions: dict[str, Condition]
    properties: frozenset[str]  # which are queries
    cached_properties: frozenset[str]  # which write their value into the object


def interface_of(kind: type) -> Interface:
    """That of a class, with what it inherits."""
    found = {name: it for base in reversed(kind.__mro__) for name, it in vars(base).items()}
    public = {name: it for name, it in found.items() if not name.startswith("_")}
    properties = {name: it.fget for name, it in public.items() if isinstance(it, property)}
    cached = {name: it.func for name, it in public.items() if isinstance(it, cached_property)}
    functions = {
        name: it
        for name, it in (public | properties | cached).items()
        if callable(it) and type(getattr(it, WHEN_MARK, None)) is tuple
    }
    conditions = {name: Condition(it) for name, it in functions.items()}
    return Interface(conditions, frozenset(properties), frozenset(cached))
