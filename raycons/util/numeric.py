"""Converts the numbers that programs pass, of any type, to `int` and `float`.

Arguments come from numpy, pandas, JSON and arithmetic, so a count may be a `numpy.int64` or `1e6`.
Callers check the range themselves, and raise an error that names the argument.
"""

import math
import operator
from numbers import Number
from typing import Any


def whole_number(value: Any) -> int | None:
    """The value as an `int`; None for a fraction, a truth value, and anything that is no number.

    >>> [whole_number(each) for each in (3, 1e6, 2.5, True, "3", float("inf"))]
    [3, 1000000, None, None, None, None]
    """
    if type(value) is int:
        return value
    if real_number(value) is None:
        return None
    try:
        return operator.index(value)
    except TypeError:
        return int(value) if math.isfinite(value) and int(value) == value else None


def real_number(value: Any) -> float | None:
    """The value as a `float`; None for NaN, a truth value, and anything that is no real number.

    >>> [real_number(each) for each in (3, 2.5, True, "3", 1j, float("nan"))]
    [3.0, 2.5, None, None, None, None]
    """
    if type(value) is not float:
        if isinstance(value, bool | complex) or not isinstance(value, Number):
            return None
        number: Any = value
        try:
            value = float(number)
        except OverflowError:
            return math.inf if number > 0 else -math.inf
        except TypeError, ValueError:
            return None
    return None if math.isnan(value) else value
