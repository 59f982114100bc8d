"""Options that several benches share."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, BinaryIO, NamedTuple, cast

import click

from raycons.cli.options import Decorator, choice_option, count_option, positive_option
from raycons.cli.output import format_option
from raycons.cli.session import quorums_option, roles_option
from raycons.config import PROTOCOLS
from raycons.lab.bench.options import STORAGES, TRANSPORTS

if TYPE_CHECKING:
    from raycons.lab.bench.harness.arena import Shape
    from raycons.lab.grids.files import GridFile


_SHAPE = ("replicas", "storage", "protocol", "roles", "transport")


class BenchTarget(NamedTuple):
    """The cluster to measure: the running one of this name, or a temporary one of this shape."""

    name: str | None
    shape: Shape


def _options(*options: Decorator) -> Decorator:
    def decorate(command: Any) -> Any:
        for option in reversed(options):
            command = option(command)
        return command

    return decorate


_cluster_options = _options(
    click.option("--name", help="Use this running cluster instead of a temporary one."),
    click.option("--replicas", default=3, show_default=True),
    choice_option("--storage", STORAGES, "disk"),
    choice_option("--protocol", PROTOCOLS, "raft"),
    quorums_option,
    roles_option,
    choice_option("--transport", TRANSPORTS, "tcp"),
    format_option,
)


def cluster_and_format(command: Callable[..., Any]) -> Any:
    """The options that select the cluster, which the command gets as `place`, and --format."""

    @functools.wraps(command)
    def with_place(*, name: str | None, quorums: str | None, **options: Any) -> Any:
        from raycons.lab.bench.harness.arena import Shape

        shape = Shape(**{field: options.pop(field) for field in _SHAPE}).with_quorums(quorums)
        return command(place=BenchTarget(name, shape), **options)

    return _cluster_options(with_place)


def out_option(help: str) -> Decorator:
    """The option --out, for the directory of a suite."""
    return click.option("--out", type=click.Path(file_okay=False), metavar="DIR", help=help)


clients_option = count_option("--clients", 64)
time_and_size = _options(
    positive_option("--seconds", 5.0, "The duration of the measurement, after a warm-up."),
    count_option("--value-bytes", 64, least=0),
)
load_options = _options(clients_option, time_and_size)


grid_option = click.option(
    "--grid",
    type=click.Path(allow_dash=True),
    metavar="FILE",
    help="Measure this grid instead of a profile: TOML with the arguments of raycons.lab.sweep.",
)
hosts_option = count_option(
    "--hosts",
    help="Wait for this many Ray nodes, not counting spot nodes. An autoscaler adds the missing "
    "ones. Overrides a grid's hosts.",
)


def chosen_grid(file: str | None) -> GridFile | None:
    """Read and check the file of --grid."""
    from raycons.lab.grids.files import read_grid

    if file is None:
        return None
    context = click.get_current_context()
    if context.get_parameter_source("profile") is click.core.ParameterSource.COMMANDLINE:
        raise click.UsageError("pass either --grid or --profile")
    return read_grid(cast("BinaryIO", click.File("rb").convert(file, None, context)))


def comma_separated(one: Any) -> Callable[[click.Context, click.Parameter, str | None], Any]:
    """Accepts several values of the type `one`, separated by commas."""

    def split(context: click.Context, option: click.Parameter, value: str | None) -> Any:
        if value is None:
            return None
        return tuple(one.convert(part.strip(), option, context) for part in value.split(","))

    return split
