"""`raycons lock`, `elect` and `locks`: run a command under a lock, and list holders."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import click
from rich.table import Table

from raycons.cli import child_process
from raycons.cli.output import Format, emit, format_option, new_table
from raycons.cli.session import connected, running_option
from raycons.util.formatting import printable

if TYPE_CHECKING:
    from raycons.features.locks.blocking import Lock
    from raycons.features.locks.claimants import Claimant

F = Callable[..., Any]


def _options(command: F) -> F:
    command = click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)(command)
    command = click.option(
        "--timeout", type=float, help="Stop waiting after this many seconds, with exit code 1."
    )(command)
    return running_option(command)


@click.command(context_settings={"ignore_unknown_options": True})
@click.argument("lock")
@_options
@click.option(
    "--at-most", type=float, help="Release the lock after this many seconds, and stop COMMAND."
)
def lock(
    lock: str,
    command: Sequence[str],
    name: str | None,
    timeout: float | None,
    at_most: float | None,
) -> int:
    """Run COMMAND while holding LOCK, and return its exit code.

    Waiters get the lock in order of arrival. If the lock is lost, COMMAND is stopped. Its child
    processes are stopped with it. The fencing token is passed in RAYCONS_TOKEN. Put -- before a
    COMMAND that has options.
    """
    with connected(name) as cluster:
        return _run_while_held(cluster.lock(lock, at_most=at_most), command, timeout)


@click.command(context_settings={"ignore_unknown_options": True})
@click.argument("election")
@_options
def elect(election: str, command: Sequence[str], name: str | None, timeout: float | None) -> int:
    """Run COMMAND while leading ELECTION.

    COMMAND starts once this process wins, and is stopped if it loses leadership. See `raycons lock`
    for details.
    """
    with connected(name) as cluster:
        return _run_while_held(cluster.election(election), command, timeout)


@click.command()
@click.argument("prefix", default="")
@running_option
@format_option
def locks(prefix: str, name: str | None, form: Format) -> None:
    """List the holders and waiters of locks, semaphores and elections.

    PREFIX filters by kind and name, such as lock/reindex or election/.
    """
    with connected(name) as cluster:
        found = cluster.locks(prefix)
    rows = [{"kind": it.kind, "name": it.name, "holds": it.holds} | it._asdict() for it in found]
    emit(rows, form, lambda: _table(found))


def _table(found: Sequence[Claimant]) -> Table:
    headers = "lock", "state", "host", "program", ">pid", ">seconds", ">token"
    table = new_table(*headers, caption=f"{len(found):,} programs")
    for each in found:
        table.add_row(
            printable(f"{each.kind}/{each.name}"),
            "holding" if each.holds else "waiting",
            printable(each.host),
            printable(each.program),
            str(each.pid),
            f"{each.seconds:,.1f}",
            str(each.token) if each.holds else "",
        )
    return table


def _run_while_held(lock: Lock, command: Sequence[str], timeout: float | None) -> int:
    """Wait for the lock and run the command; returns its exit code, or 1 after a timeout."""
    if not lock.acquire(timeout=timeout):
        click.echo(f"raycons: {lock.name!r} was not free within {timeout:g} s", err=True)
        return 1
    environment = {**os.environ, child_process.TOKEN_VARIABLE: str(lock.token)}
    signals: list[int] = []
    with child_process.handling_signals(signals.append):
        process = child_process.start(command, env=environment)
        code = child_process.wait(process, lock.lost.is_set, signals)
    if code is None:
        click.echo(f"raycons: {lock.name!r} was lost, so the command was stopped", err=True)
        return 1
    lock.release()
    return code if code >= 0 else 128 - code
