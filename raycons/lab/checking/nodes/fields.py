"""A node's fields as text, including those of its helper objects."""

import inspect
import re
from collections import deque
from contextlib import suppress
from enum import Enum
from os.path import commonprefix
from random import Random
from types import MemberDescriptorType, SimpleNamespace
from typing import Any

from raycons.lab.nodes.inspection import is_users
from raycons.lab.nodes.node import Node
from raycons.lab.nodes.values import SCALARS, format_call, format_value
from raycons.util.formatting import shortened

MAX_VALUE_CHARACTERS = 200
MAX_DEPTH = 12  # of objects within objects

_TOKEN = re.compile(r"'[^']{0,40}'|[\w.]{1,40}|.", re.DOTALL)


def fields_of(node: Node) -> dict[str, str]:
    """The values by path, such as "proposer.ballot". Each helper appears at its shortest path."""
    own = {name: it for name, it in _attributes(node).items() if name not in Node.__annotations__}
    pending, paths, values = deque(own.items()), {id(node): "self"}, {}
    while pending:
        path, value = pending.popleft()
        is_new = id(value) not in paths and path.count(".") < MAX_DEPTH
        if is_new and (state := _helper_state(value, node)):
            paths[id(value)] = path
            pending += [(f"{path}.{name}", part) for name, part in state.items()]
        else:
            values[path] = value
    return {path: _text(value, node, paths) for path, value in values.items()}


def short(text: str) -> str:
    """A value, without its middle if it is long."""
    return shortened(text, MAX_VALUE_CHARACTERS)


def format_change(old: str, new: str) -> str:
    """Two values. Long ones are shown from shortly before their first difference."""
    same = commonprefix([old, new])  # noqa: RUF071 (these are not paths)
    if len(same) > 60 and (start := same.rfind(", ", 0, -20)) > 0:
        old, new = f"...{old[start:]}", f"...{new[start:]}"
    return f"{short(old)} -> {short(new)}"


def difference(old: str, new: str) -> list[str]:
    """The common prefix, what was removed, what was added, and the common suffix.

    >>> difference("[1, 10, 3]", "[1, 12, 3]")
    ['[1, ', '10', '12', ', 3]']
    """
    before, after = _TOKEN.findall(old), _TOKEN.findall(new)
    prefix = commonprefix([before, after])  # noqa: RUF071
    before, after = before[len(prefix) :], after[len(prefix) :]
    suffix = commonprefix([before[::-1], after[::-1]])[::-1]  # noqa: RUF071
    end = -len(suffix) or None
    return [short("".join(part)) for part in (prefix, before[:end], after[:end], suffix)]


class _Verbatim(str):
    """Text that `format_value` does not quote."""

    __repr__ = str.__str__


def _text(value: Any, node: Node, paths: dict[int, str]) -> str:
    try:
        return format_value(_expanded(value, node, dict(paths), MAX_DEPTH))
    except Exception:  # noqa: BLE001 - a user's __repr__ must not stop the scenario
        return f"<{type(value).__name__}>"


def _expanded(value: Any, node: Node, shown: dict[int, str], depth: int) -> Any:
    """Replace the helpers in a container with their text, or with a name if they are `shown`."""
    if type(value) in SCALARS or not depth:
        return value
    if id(value) in shown:
        return _Verbatim(f"<{shown[id(value)]}>")

    def expand(part: Any) -> Any:
        return _expanded(part, node, shown, depth - 1)

    if state := _helper_state(value, node):
        name = shown[id(value)] = type(value).__name__
        return _Verbatim(format_call(name, zip(state, map(expand, state.values()), strict=True)))
    shown[id(value)] = "..."  # a container can contain itself
    try:
        match value:
            case dict():
                return {key: expand(item) for key, item in value.items()}
            case tuple():
                kind = type(value) if hasattr(value, "_fields") else tuple
                return tuple.__new__(kind, map(expand, value))
            case list() | deque():
                return list(map(expand, value))
            case set() | frozenset():
                return set(map(expand, value))
        return value
    finally:
        del shown[id(value)]


def _helper_state(value: Any, node: Node) -> dict[str, Any]:
    """A helper's attributes, without its links to the node; nothing for any other value."""
    if not _is_helper(type(value), type(node)):
        return {}
    return {
        name: part
        for name, part in _attributes(value).items()
        if not (isinstance(part, Node | Random) or inspect.isroutine(part))
    }


def _is_helper(kind: Any, protocol: type[Node]) -> bool:
    """False for the objects of libraries, and for values that describe themselves."""
    if issubclass(kind, SimpleNamespace):
        return True
    is_own = kind.__module__ == protocol.__module__ or is_users(kind.__module__, protocol)
    if not is_own or issubclass(kind, Node | Enum | type):
        return False
    if options := getattr(kind, "__dataclass_params__", None):
        return not options.frozen
    has_own_repr = inspect.isfunction(kind.__repr__)
    return kind.__repr__ is object.__repr__ or (has_own_repr and kind.__eq__ is object.__eq__)


def _attributes(instance: object) -> dict[str, Any]:
    """Those of the instance, and defaults in its class, such as `role = "follower"`."""
    found = {}
    for kind in reversed(type(instance).__mro__):
        for name, value in vars(kind).items():
            if name.startswith("__"):
                continue
            if isinstance(value, MemberDescriptorType):  # a slot, which may be empty
                with suppress(AttributeError):
                    found[name] = value.__get__(instance)
            elif name[0].islower() and (type(value) in SCALARS or isinstance(value, tuple | Enum)):
                found[name] = value
    return found | (vars(instance) if type(instance).__dictoffset__ else {})
