"""Checks the numbers and choices that users pass, with one form of message for all of them.

Each check takes the argument's name, and raises BadArgument. Numbers may be of any type, such as
numpy's, and are returned as `int` or `float`. A truth value is not a number.
"""

import math
from collections.abc import Collection

from raycons.errors import BadArgument
from raycons.util.formatting import brief, listed
from raycons.util.numeric import real_number, whole_number

MAX_INT64 = 2**63 - 1


def _invalid(name: str, value: object, expected: str, hint: str = "") -> BadArgument:
    return BadArgument(f"{name}={brief(value)}: expected {expected}{hint and f'; {hint}'}")


def check_int(
    name: str, value: object, least: int = 0, most: float = math.inf, hint: str = ""
) -> int:
    """Return a whole number from `least` to `most`.

    >>> check_int("limit", -1, hint="0 means all")
    Traceback (most recent call last):
    raycons.errors.BadArgument: limit=-1: expected a whole number of 0 or more; 0 means all
    """
    number = value if type(value) is int else whole_number(value)
    if number is not None and least <= number <= most:
        return number
    if number is None and least <= (real_number(value) or math.nan) < most:
        hint = hint or "round it, as with math.ceil"
    shows_most = most < MAX_INT64 or least < 0 or (number or 0) > most
    bounds = f"from {least} to {most}" if shows_most else f"of {least} or more"
    raise _invalid(name, value, f"a whole number {bounds}", hint)


def check_number(
    name: str,
    value: object,
    expected: str,
    *,
    least: float = 0.0,
    above: float = -math.inf,
    most: float = math.inf,
    below: float = math.inf,
) -> float:
    """Return a finite number within all the bounds, which `expected` puts into words."""
    number = value if type(value) is float else real_number(value)
    if number is None or not (least <= number <= most and above < number < below):
        raise _invalid(name, value, expected)
    return number


def check_seconds(name: str, value: object) -> float:
    """Return a duration above 0."""
    return check_number(name, value, "seconds above 0", above=0.0)


def check_milliseconds(name: str, value: object) -> float:
    """Return a duration of 0 or more."""
    return check_number(name, value, "milliseconds, 0 or more")


def check_share(name: str, value: object) -> float:
    """Return a fraction from 0 to 1."""
    return check_number(name, value, "a fraction from 0 to 1", most=1.0)


def check_choice(name: str, value: object, choices: Collection[str | bool]) -> None:
    """Accept only one of these strings or truth values."""
    if not isinstance(value, str | bool) or value not in choices:
        raise _invalid(name, value, listed(map(repr, choices), "or"))
