"""Reads annotations, and pickles them and the objects of `typing` by value.

Pickle stores a `NewType` or a `TypeVar` by its name, which a reader without the program's modules
cannot look up. And an annotation may be valid only for the type checker, so that reading it raises.
"""

import contextlib
import inspect
import sys
import typing
from annotationlib import Format, get_annotations
from collections.abc import Callable
from functools import partial
from importlib import import_module
from types import FunctionType
from typing import Any

from raycons.runtime.serialization.origins import MAIN, module_of

_VARIABLES = ("TypeVar", "ParamSpec", "TypeVarTuple")
_NAMED = frozenset({*_VARIABLES, "NewType", "TypeAliasType"})
_VARIANCES = ("covariant", "contravariant", "infer_variance")


def signature(code: Callable[..., Any]) -> inspect.Signature:
    """Like `inspect.signature`, for a user's code, whose annotations may fail to evaluate."""
    return inspect.signature(code, annotation_format=Format.FORWARDREF)


def reduce_annotated(reduce: Callable[[Any], Any], part: Any) -> Any:
    """Call cloudpickle's `reducer_override`, and handle the annotations that it cannot pickle."""
    kind = type(part)
    if is_named_type(part):
        module = module_of(part)
        if module == MAIN or getattr(sys.modules.get(module), part.__name__, None) is not part:
            return reduce_named_type(part)
    if (reduced := reduce_reference(part)) is not NotImplemented:
        return reduced
    try:
        reduced = reduce(part)
    except Exception:
        if kind is not FunctionType:
            raise
        return reduce(with_annotations(part))
    # Other classes work without them, and one could name something that cannot be sent or loaded.
    if is_definition(reduced) and typing.is_typeddict(part):
        add_annotations(part, reduced[2][0])
    return reduced


def is_definition(reduced: Any) -> bool:
    """Whether cloudpickle has reduced a class or function by value."""
    return reduced is not NotImplemented and len(reduced) == 6


def is_named_type(value: object) -> bool:
    """Whether this is a type variable, a `NewType` or a `type` alias."""
    kind = type(value)
    return kind.__name__ in _NAMED and kind.__module__ in ("typing", "typing_extensions")


def reduce_named_type(value: Any) -> Any:
    """The definition of an `is_named_type`, as `__reduce__` would return it."""
    kind: Any = type(value)
    name = value.__name__
    state = None, {"__module__": value.__module__}  # in this form, pickle uses `setattr`
    if kind.__name__ == "NewType":
        return kind, (name, value.__supertype__), state
    if kind.__name__ in _VARIABLES:
        options = {each: True for each in _VARIANCES if getattr(value, f"__{each}__", False)}
        constraints = ()
        with contextlib.suppress(NameError):
            constraints = getattr(value, "__constraints__", ())
            if getattr(value, "__bound__", None) not in (None, type(None)):
                options["bound"] = value.__bound__
            if value.has_default():
                options["default"] = value.__default__
        return partial(kind, **options), (name, *constraints), state
    if kind.__module__ != "typing":  # the backport computes its value at once
        return partial(kind, type_params=value.__type_params__), (name, value.__value__)
    stars = {typing.TypeVarTuple: "*", typing.ParamSpec: "**"}
    parameters = [stars.get(type(each), "") + each.__name__ for each in value.__type_params__]
    cell: list[Any] = []
    arguments = value.__module__, name, parameters, cell
    try:
        return _lazy_alias, arguments, (cell, value.__value__), None, None, _fill_alias
    except NameError:
        return _lazy_alias, arguments


def reduce_reference(value: Any) -> Any:
    """As `Pickler.reducer_override`, for a `ForwardRef` and for `P.args` and `P.kwargs`."""
    kind: Any = type(value)
    if kind is typing.ForwardRef:  # without the namespace in which it was written
        make = partial(kind, module=value.__forward_module__, is_class=value.__forward_is_class__)
        return make, (value.__forward_arg__,)
    if kind is typing.ParamSpecArgs or kind is typing.ParamSpecKwargs:
        return kind, (value.__origin__,)
    return NotImplemented


def lazy_annotations(code: Any) -> dict[str, Any]:
    """The annotations of a class or function, if Python computes them on demand."""
    if getattr(code, "__annotate__", None) is None:
        return {}
    return get_annotations(code, format=Format.FORWARDREF)


def add_annotations(kind: type, attributes: dict[str, Any]) -> None:
    """Add the annotations of a class to cloudpickle's `attributes`, which omit lazy ones."""
    if lazy := lazy_annotations(kind):
        attributes.pop("__annotations_cache__", None)
        attributes["__annotations__"] = lazy


def with_annotations(function: FunctionType) -> FunctionType:
    """The function, or a copy if its annotations cannot be computed."""
    with contextlib.suppress(Exception):
        _ = function.__annotations__
        return function
    copy = FunctionType(function.__code__, function.__globals__, closure=function.__closure__)
    for name in ("name", "qualname", "module", "doc", "defaults", "kwdefaults", "dict"):
        setattr(copy, f"__{name}__", getattr(function, f"__{name}__"))
    copy.__annotations__ = lazy_annotations(function)
    return copy


# Stored pickles have the names of the following functions.


def _lazy_alias(module: str, name: str, parameters: list[str], cell: list[Any]) -> Any:
    """Only the `type` statement can make an alias whose value refers to the alias itself."""
    names = {"__name__": module, "__cell": cell}
    brackets = f"[{', '.join(parameters)}]" if parameters else ""
    exec(f"type {name}{brackets} = __cell[0] if __cell else undefined", names)
    return names[name]


def _fill_alias(_: Any, state: tuple[list[Any], Any]) -> None:
    state[0].append(state[1])


# During a rolling upgrade, 0.10.0 loads these two, and it has them in this module. cloudpickle
# stores only the name of a function if its module is imported.
_RELEASED = import_module("raycons.runtime.user_code.type_hints")
_lazy_alias.__module__ = _fill_alias.__module__ = _RELEASED.__name__
