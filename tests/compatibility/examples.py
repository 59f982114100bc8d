"""Makes an example of a record from its annotations. Earlier releases run this file, too."""

import enum
import inspect
import itertools
import types
import typing
from collections import abc
from typing import Any

from tests.compatibility.annotations import fields, namespace

_numbers = itertools.count(1000)


def example(kind: Any) -> Any:
    """A value of this type, in which all numbers and texts differ."""
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if origin in (typing.Union, types.UnionType):
        return example(arguments[0])
    if origin is typing.Literal:
        return arguments[-1]
    if origin is typing.Annotated:
        return example(arguments[0])
    if origin in (dict, abc.Mapping):
        return {example(arguments[0]): example(arguments[1])}
    if origin in (tuple, list, set, frozenset, abc.Sequence, abc.Collection):
        make = tuple if inspect.isabstract(origin) else origin
        return make(example(each) for each in arguments if each is not ...)
    if hasattr(kind, "__supertype__"):
        return example(kind.__supertype__)
    if kind in (int, float, str, bool):
        return kind(next(_numbers))
    if kind is bytes:
        return b"%d" % next(_numbers)
    if isinstance(kind, enum.EnumType):
        return [*kind][-1]
    if inspect.isclass(kind) and fields(kind):
        return _record(kind)
    return None


def _record(kind: Any) -> Any:
    hints = _hints(kind)
    parameters = inspect.signature(kind).parameters
    try:
        return kind(**{name: example(hints[name]) for name in parameters})
    except ValueError, AssertionError:  # it checks its values
        required = [name for name, each in parameters.items() if each.default is each.empty]
        return kind(**{name: example(hints[name]) for name in required})


def _hints(thing: Any) -> dict[str, Any]:
    return typing.get_type_hints(thing, localns=namespace(thing.__module__))
