"""Keeps benches, demos and chaos runs away from the user's Ray, data and archive."""

import functools
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import click

from raycons.cli.output import note
from raycons.dashboard.access import TOKEN_VARIABLE
from raycons.lab.bench.suite.bare_hosts import JOB_CONFIG_VARIABLE
from raycons.runtime.system.own import with_variables

ADDRESS = "RAY_ADDRESS"
_CHOSEN = f"{__name__}.ray"  # a key in the context of a command


def _remember(context: click.Context, option: click.Parameter, address: str | None) -> None:
    context.meta[_CHOSEN] = address


ray_option = click.option(
    "--ray",
    metavar="ADDRESS",
    callback=_remember,
    expose_value=False,
    help="Create the temporary cluster in this running Ray cluster, such as auto or HOST:6379.",
)


def chosen_address() -> str | None:
    """The value of `--ray`."""
    address: str | None = click.get_current_context().meta.get(_CHOSEN)
    return address


def has_chosen_ray() -> bool:
    """In an isolated command: whether the user has named a Ray, or submitted the command to one."""
    return ADDRESS in os.environ


def isolated_command[**P, T](command: Callable[P, T]) -> Callable[P, T]:
    """Run a command without the variables that name the user's places.

    With `--name`, the command needs them to find that cluster, and only the archive is hidden.
    """

    @functools.wraps(command)
    def run(*arguments: P.args, **options: P.kwargs) -> T:
        from raycons.features.archive.settings import VARIABLE

        is_named = click.get_current_context().params.get("name") is not None
        with with_variables({VARIABLE: None}) if is_named else _without_places():
            if address := chosen_address():
                os.environ[ADDRESS] = address
            return command(*arguments, **options)

    return run


@contextmanager
def _without_places() -> Iterator[None]:
    from raycons.lab.bench.harness.scratch import scratch_directory
    from raycons.runtime.cluster.ray_connection.isolation import isolated

    names = [TOKEN_VARIABLE]
    if JOB_CONFIG_VARIABLE in os.environ:  # the user has named this Ray to `ray job submit`
        names.append(ADDRESS)
    elif ADDRESS in os.environ and click.get_current_context().meta.get(_CHOSEN, "") is None:
        note(f"{ADDRESS} is ignored; to use that Ray cluster, pass --ray {os.environ[ADDRESS]}")
    kept = {name: os.environ[name] for name in names if name in os.environ}
    with scratch_directory("home") as home, isolated(home):
        os.environ.update(kept)
        yield
