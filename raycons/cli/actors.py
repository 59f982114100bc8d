"""`raycons actors`: durable actors."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click
from rich.table import Table

from raycons.cli.hints import AliasGroup
from raycons.cli.output import Format, emit, format_option, new_table
from raycons.cli.session import connected, running_option

if TYPE_CHECKING:
    from raycons.features.durable_actors.listing import DurableActorInfo


@click.group(cls=AliasGroup, invoke_without_command=True)
@running_option
@format_option
@click.pass_context
def actors(context: click.Context, name: str | None, form: Format) -> None:
    """List the durable actors, with their sizes and hosts."""
    context.obj = name
    if context.invoked_subcommand is not None:
        return
    from raycons.features.durable_actors.listing import actors as all_actors

    with connected(name) as cluster:
        found = all_actors(cluster)
    emit([each._asdict() for each in found], form, lambda: _table(found))


@actors.command()
@click.argument("actor")
@running_option
@format_option
@click.pass_context
def delete(context: click.Context, actor: str, name: str | None, form: Format) -> int:
    """Stop the durable actor ACTOR and delete its state."""
    from raycons.features.durable_actors.listing import delete as delete_actor

    with connected(name or context.obj) as cluster:
        deleted = delete_actor(cluster, actor)
    said = "was deleted" if deleted else "does not exist"
    emit({"name": actor, "deleted": deleted}, form, f"durable actor {actor!r} {said}")
    return 0 if deleted else 1


@actors.command()
@click.argument("actor")
@running_option
@format_option
@click.pass_context
def restart(context: click.Context, actor: str, name: str | None, form: Format) -> int:
    """Kill the durable actor ACTOR and restart it from its stored state.

    If the actor is stuck in a method, that call fails and the actor continues with the next one.
    """
    from raycons.features.durable_actors.listing import restart_actor

    with connected(name or context.obj) as cluster:
        restarted = restart_actor(actor, cluster=cluster.name)
    said = "was restarted" if restarted else "does not exist"
    emit({"name": actor, "restarted": restarted}, form, f"durable actor {actor!r} {said}")
    return 0 if restarted else 1


def _table(found: Sequence[DurableActorInfo]) -> Table:
    headers = "actor", "class", "state", "host", ">pid", ">starts", ">KiB"
    table = new_table(*headers, caption=f"{len(found):,} durable actors")
    for name, kind, running, host, pid, starts, size_bytes in found:
        state = "running" if running else "down"
        table.add_row(name, kind, state, host, str(pid), str(starts), f"{size_bytes / 1024:,.1f}")
    return table
