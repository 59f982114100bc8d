"""Kinds of options that the commands share."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import click

Decorator = Callable[[Any], Any]


def count_option(
    flag: str, default: int | None = None, help: str | None = None, *, least: int = 1
) -> Decorator:
    """An option for a whole number."""
    kind = click.IntRange(min=least)
    return click.option(flag, type=kind, default=default, show_default=True, help=help)


def number_option(flag: str, default: float, help: str, *, least: float = 0) -> Decorator:
    """An option for a number from `least` on."""
    kind = click.FloatRange(min=least)
    return click.option(flag, type=kind, default=default, show_default=True, help=help)


def positive_option(flag: str, default: float, help: str) -> Decorator:
    """An option for a number above 0."""
    kind = click.FloatRange(min=0, min_open=True)
    return click.option(flag, type=kind, default=default, show_default=True, help=help)


def choice_option(
    flag: str, choices: Sequence[str], default: str, help: str | None = None
) -> Decorator:
    """An option for one of some words."""
    kind = click.Choice(choices)
    return click.option(flag, type=kind, default=default, show_default=True, help=help)


def path_option(*names: str, help: str, dir_okay: bool = True, **more: Any) -> Decorator:
    """An option whose value is a `Path`."""
    kind = click.Path(dir_okay=dir_okay, path_type=Path)
    return click.option(*names, type=kind, help=help, **more)
