"""The values of fields that a stored object lacks, because its class had no such field yet.

A new parameter of `__init__` with a default adds a field of its name. `__upgrade__` adds others.
"""

from collections.abc import Callable, Container, Iterator
from functools import partial
from inspect import isfunction
from typing import Any

from raycons.runtime.serialization.pickles import dumps_local, loads
from raycons.runtime.serialization.type_hints import signature


def default_parameters(kind: type) -> list[str]:
    """The parameters that have a default, of `__init__` and of those that it overrides."""
    return sorted(_defaults(kind))


def missing_fields(of: Any, known: Container[str]) -> Iterator[tuple[str, Any]]:
    """Fields for those parameters that are not `known`, unless the object has them; set each."""
    for name, default in _defaults(type(of)).items():
        if name not in known and not _has_attribute(of, name):
            yield name, default(of)


Default = Callable[[Any], Any]  # makes the value for an object


def _defaults(kind: type) -> dict[str, Default]:
    functions = [each for cls in kind.__mro__ for each in vars(cls).values() if isfunction(each)]
    # Nobody would miss a field that no method mentions: the parameter has another purpose.
    mentioned = {name for function in functions for name in function.__code__.co_names}
    found: dict[str, Default] = {}
    for function in reversed(functions):  # those of parents first
        if function.__name__ == "__init__":
            for name, parameter in signature(function).parameters.items():
                if parameter.default is not parameter.empty and name in mentioned:
                    found[name] = _alone(partial(_copy, parameter.default))
    return found | dict(_declared_defaults(kind))


def _declared_defaults(kind: Any) -> Iterator[tuple[str, Default]]:
    """The fields for which a dataclass, attrs or pydantic computes the default."""
    for field in getattr(kind, "__dataclass_fields__", {}).values():
        if callable(make := field.default_factory):
            yield field.name, _alone(make)
    for field in getattr(kind, "__attrs_attrs__", ()):
        if callable(make := getattr(field.default, "factory", None)):
            takes_self = field.default.takes_self
            yield field.name, make if takes_self else _alone(make)
    for name, field in getattr(kind, "__pydantic_fields__", {}).items():
        if not field.is_required():
            yield name, _alone(partial(field.get_default, call_default_factory=True))


def _alone(make: Callable[[], Any]) -> Default:
    return lambda _: make()


def _copy(default: Any) -> Any:
    return loads(dumps_local(default))  # objects must not share a default list


def _has_attribute(of: Any, name: str) -> bool:
    try:
        return hasattr(of, name)
    except Exception:  # noqa: BLE001  from a property
        return True
