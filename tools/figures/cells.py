"""What all tables share: how they get their reports, and how they write a figure."""

import re
from collections.abc import Iterator, Sequence
from types import SimpleNamespace
from typing import Protocol

from raycons.lab.bench.suite.records import Spread

Rows = Iterator[Sequence[str]]
Report = SimpleNamespace  # the JSON of a command, with its fields as attributes


class Bench(Protocol):
    """Runs `raycons bench`, unless the arguments begin with pytest or a module of benchmarks."""

    def __call__[T](self, kind: type[T], arguments: str, turn: int = 1) -> T:
        """The command's report, or with `str` its output; each `turn` is a run of its own."""


def rounded(value: float) -> float:
    """Round to three significant digits."""
    return float(f"{value:.3g}")


def number(value: float | None) -> str:
    """Three digits, or two decimals below 1.

    >>> [number(each) for each in (42_712, 14.25, 2, 0.583, 0.0042, None)]
    ['42,700', '14.2', '2', '0.58', '0.004', '']
    """
    if value is None:
        return ""
    if 0 < abs(value) < 1:
        return f"{value:.2f}" if abs(value) >= 0.01 else f"{value:.1g}"
    value = rounded(value)
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:g}"


def median(figure: Spread | None) -> str:
    """The median alone."""
    return number(None if figure is None else figure.median)


def ranged(figure: Spread | None) -> str:
    """The median, and in brackets the least and the greatest."""
    if figure is None or figure.min == figure.max:
        return median(figure)
    return f"{median(figure)} ({number(figure.min)} to {number(figure.max)})"


def command(arguments: str) -> str:
    """The command, as the manual quotes it."""
    if arguments.startswith("benchmarks."):
        return f"`python -m {arguments}`"
    return f"`{arguments}`" if arguments.startswith("pytest ") else f"`raycons bench {arguments}`"


def printed(pattern: str, output: str) -> list[str]:
    """The figures that a test has printed where the pattern has `#`.

    >>> printed("# a second in # s", "..71 a second in 0.342 s")
    ['71', '0.34']
    """
    found = re.search(pattern.replace("#", r"(\d[\d.]*)"), output)
    if found is None:
        raise SystemExit(f"the test has not printed {pattern!r}, but:\n{output}")
    return [number(float(each)) for each in found.groups()]
