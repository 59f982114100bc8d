"""A command's connection to Ray and to a cluster."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

import click

from raycons.config import Roles
from raycons.errors import ClusterNotFound, Unavailable
from raycons.features.api.quorums import FORMS, SYNTAX

if TYPE_CHECKING:
    from raycons.features.api.blocking import Cluster
    from raycons.features.api.without_ray import LocalCluster


DEFAULT_NAME = "default"
CONNECT_TIMEOUT_S = 60.0  # for a member to answer, in commands without `timeout_option`
MIN_CONNECT_TIMEOUT_S = 10.0  # with a shorter `--timeout`: connecting takes longer than a request
SEARCH_TIMEOUT_S = 10.0  # for the data of a cluster that does not run
_TIMEOUT = f"{__name__}.timeout"  # a key in the context of a command

name_option = click.option(
    "--name", default=DEFAULT_NAME, show_default=True, help="The cluster's name."
)
running_option = click.option(
    "--name", help=f"The cluster's name. [default: {DEFAULT_NAME}, or the only one running]"
)


def timeout_option[F: Callable[..., Any]](
    default_s: float, help: str = "Give up after this many seconds."
) -> Callable[[F], F]:
    """The option for how long a command may wait; also for its connection, see `connected`."""

    def remember(context: click.Context, option: click.Parameter, seconds: float) -> float:
        context.meta[_TIMEOUT] = max(MIN_CONNECT_TIMEOUT_S, seconds)
        return seconds

    return click.option(
        "--timeout", callback=remember, type=float, default=default_s, show_default=True, help=help
    )


def _parse_roles(
    context: click.Context, option: click.Parameter, value: str | None
) -> Roles | None:
    """P,A,R or P,A,R,X as numbers of actors; `start` checks whether they are valid."""
    if value is None:
        return None
    numbers = value.split(",")
    if len(numbers) not in (3, 4) or not all(number.isdecimal() for number in numbers):
        raise click.BadParameter(
            f"{value!r}: expected proposers, acceptors and replicas, such as 2,5,3, optionally "
            "followed by proxy leaders (default 2, or 0 for none)"
        )
    names = ("proposers", "acceptors", "replicas", "proxies")
    return Roles(**dict(zip(names, map(int, numbers), strict=False)))


roles_option = click.option(
    "--roles",
    metavar="P,A,R[,X]",
    callback=_parse_roles,
    help="With multipaxos: separate proposers, acceptors, replicas and proxy leaders.",
)


def _check_quorums(context: click.Context, option: click.Parameter, text: str | None) -> str | None:
    """Check only the syntax, because the meaning depends on the number of members."""
    if text and not SYNTAX.fullmatch(text):
        raise click.BadParameter(f"{text!r}: expected one of: {FORMS}")
    return text or None


quorums_option = click.option(
    "--quorums",
    callback=_check_quorums,
    help=f"With multipaxos and caspaxos: {FORMS}. The default is majority.",
)


def configure_ray() -> None:
    """Before a command connects to Ray: without the output of workers, and without statistics.

    Ray sends usage statistics only if the user wants them.
    """
    from raycons.runtime.cluster.ray_connection.connecting import hide_output

    hide_output()
    os.environ.setdefault("RAY_USAGE_STATS_ENABLED", "0")


@contextlib.contextmanager
def connected(name: str | None) -> Iterator[Cluster]:
    """The running cluster `name`; without a name, `default`, or else the only one that runs.

    Raises ClusterNotFound if it, or Ray, does not run; the error says where a stopped cluster has
    its data.
    """
    import raycons

    configure_ray()
    context = click.get_current_context(silent=True)
    timeout = (
        CONNECT_TIMEOUT_S if context is None else context.meta.get(_TIMEOUT, CONNECT_TIMEOUT_S)
    )
    try:
        cluster = raycons.connect(DEFAULT_NAME if name is None else name, timeout=timeout)
    except ClusterNotFound as error:
        others = _running_clusters() if name is None else []
        if not others:
            raise _with_archive_advice(_not_running_error(name) or error) from None
        if len(others) > 1:
            names = ", ".join(map(repr, others))
            raise ClusterNotFound(
                f"several clusters are running: {names}; choose one with --name"
            ) from None
        cluster = raycons.connect(others[0], timeout=timeout)
    try:
        yield cluster
    finally:
        cluster.close()


@contextlib.contextmanager
def connected_read_only(name: str | None) -> Iterator[Cluster | LocalCluster]:
    """As `connected`, but on a host with a member this also works while Ray's head is away."""
    from raycons.features.api.without_ray import running_local_clusters

    found = running_local_clusters()
    one = next(iter(found.values())) if name is None and len(found) == 1 else None
    neighbour = found.get(DEFAULT_NAME if name is None else name, one)
    if neighbour is not None:
        yield neighbour
    else:
        with connected(name) as cluster:
            yield cluster


def _running_clusters() -> list[str]:
    """The clusters in the Ray that this process joined; without one, those that programs on this
    host run in their own Rays.
    """
    import ray

    from raycons.runtime.cluster.listing import local_clusters, summaries
    from raycons.runtime.cluster.naming import running_clusters

    if ray.is_initialized():
        return running_clusters()
    return [each.name for each in summaries(local_clusters(), {}) if each.state == "elsewhere"]


def _with_archive_advice(error: ClusterNotFound) -> ClusterNotFound:
    """The error's own advice, a start, would take over the archive that the environment names."""
    from raycons.features.archive.settings import VARIABLE

    if not os.environ.get(VARIABLE):
        return error
    return ClusterNotFound(
        f"{error}. Starting a cluster takes over the archive; to just inspect it, run `raycons "
        f"status --archive ${VARIABLE}`"
    )


def _not_running_error(name: str | None) -> ClusterNotFound | None:
    """The error for a cluster that has data but does not run here; None if there is no such one."""
    import raycons

    try:
        known = {each.name: each for each in raycons.clusters(timeout=SEARCH_TIMEOUT_S)}
    except Unavailable:
        return None
    wanted = DEFAULT_NAME if name is None else name
    if name is None and wanted not in known:
        if len(known) > 1:
            names = ", ".join(map(repr, known))
            return ClusterNotFound(
                f"none of the clusters {names} is running here; see `raycons clusters`"
            )
        wanted = next(iter(known), wanted)
    if wanted not in known:
        return None
    resumes = f"; raycons.start({wanted!r}) resumes it" if known[wanted].state == "stopped" else ""
    return ClusterNotFound(f"{known[wanted]}{resumes}")
