"""Finds the part of a value that a codec changes.

A tuple that comes back as a list counts as unchanged; `raycons.runtime.serialization.codecs` says
why.
"""

import datetime
import json
import reprlib
from collections.abc import Callable, Iterator
from typing import Any


class _Lost:
    """A placeholder for a part that the codec lost."""

    def __repr__(self) -> str:
        return "nothing"


_LOST = _Lost()
_MAX_STEPS = 20  # into a value: one that is nested too deeply fails at thousands of levels


def first_difference(value: object, back: object) -> str | None:
    """The first difference between `value` and `back`, its decoded copy; None if they are equal.

    >>> first_difference({"layers": [1, {2}]}, {"layers": [1, [2]]})
    'value["layers"][1]: a set would come back as [2]'
    """
    pairs = [("value", value, back)]
    for place, was, now in pairs:  # the loop appends to it, because recursion has a depth limit
        if was == now or (was != was and now != now):  # NaN is not equal to itself
            continue
        steps = dict(parts(was))
        if not steps or _comparable_type(was) is not _comparable_type(now):
            return f"{place}: {describe_value(was)} would come back as {reprlib.repr(now)}"
        found = dict(parts(now))
        pairs += [(place + step, part, found.get(step, _LOST)) for step, part in steps.items()]
    return None


def first_non_utc_time(value: object) -> str | None:
    """The place of the first time in `value` that has a zone other than UTC; None if all are UTC.

    >>> first_non_utc_time([datetime.datetime.fromisoformat("2026-01-01T00:30+05:30")])
    'value[0]'
    """
    places = [("value", value)]
    for place, part in places:  # the loop appends to it, as above
        # London in winter has the hour of UTC, but not its name. Refuse it in winter, too.
        if isinstance(part, datetime.datetime) and part.tzname() not in (None, "UTC"):
            return place
        places += [(place + step, inner) for step, inner in parts(part)]
    return None


def raises(attempt: Callable[[Any], object], value: object) -> bool:
    """Whether `attempt(value)` raises."""
    try:
        attempt(value)
    except Exception:  # noqa: BLE001  a user's class or encoder may raise anything
        return True
    return False


def innermost_failing(value: object, fails: Callable[[object], bool]) -> tuple[str, object]:
    """The smallest part of `value` that still fails, with its place.

    >>> innermost_failing({"a": [1, "x"]}, lambda part: "x" in str(part))
    ('value["a"][1]', 'x')
    """
    place, seen = "value", {id(value)}  # a value may contain itself
    while len(seen) <= _MAX_STEPS:
        failing = ((at, part) for at, part in parts(value) if id(part) not in seen and fails(part))
        if (found := next(failing, None)) is None:
            break
        step, value = found
        place += step
        seen.add(id(value))
    return place, value


def parts(value: object) -> Iterator[tuple[str, Any]]:
    """The parts of `value`, each with its index, key or attribute as source text."""
    if isinstance(value, dict):
        for key, part in value.items():
            yield f"[{_quoted(key) if isinstance(key, str) else repr(key)}]", part
    elif isinstance(value, list | tuple):
        for index, part in enumerate(value):
            yield f"[{index}]", part
    else:  # a msgspec.Struct, a dataclass, or a value without parts
        kind = type(value)
        names = getattr(kind, "__struct_fields__", getattr(kind, "__dataclass_fields__", ()))
        for name in names:
            yield f".{name}", getattr(value, name)


def _quoted(key: str) -> str:
    return json.dumps(key, ensure_ascii=not key.isprintable())


def describe_value(value: object) -> str:
    """How a message calls `value`: None and floats by their value, everything else by its type."""
    if value is None or isinstance(value, float):
        return repr(value)
    name = type(value).__name__
    return f"{'an' if name[0] in 'aeiouAEIOU' else 'a'} {name}"


def _comparable_type(value: object) -> type:
    """The type to compare: list for a tuple, and dict for its subclasses."""
    if isinstance(value, dict):
        return dict
    return list if isinstance(value, list) or type(value) is tuple else type(value)
