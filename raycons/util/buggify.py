"""Marks methods whose behaviour the simulator may vary.

FoundationDB calls this BUGGIFY (Zhou and others, SIGMOD 2021): the code has choices that can cost
time but never correctness, such as the size of a batch or the moment of a log compaction. Bugs hide
behind rare choices, so the simulator makes them often.

A mark is only an attribute of the method. There is no switch, and no additional code runs outside
the simulator. The simulator replaces the marked methods on the objects of its own members
(`raycons.lab.simulation.buggify` defines what each replacement does).
"""

from collections.abc import Callable, Iterator
from typing import Any


def buggify[Method: Callable[..., Any]](*points: str) -> Callable[[Method], Method]:
    """Mark a method whose behaviour the simulator may vary, at the named points.

    >>> @buggify("smallest-batch")
    ... def batch_size() -> int:
    ...     return 500
    >>> batch_size()
    500
    """

    def mark(method: Method) -> Method:
        method.__buggify__ = points  # type: ignore[attr-defined]
        return method

    return mark


def buggify_points(kind: type) -> Iterator[tuple[str, str]]:
    """The points marked in a class, each with the name of its method."""
    for name in dir(kind):
        for point in getattr(getattr(kind, name), "__buggify__", ()):
            yield point, name
