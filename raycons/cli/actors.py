"""`raycons actors`: durable actors."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click
import msgspec
from rich.table import Table

from raycons.cli.hints import AliasGroup
from raycons.cli.output import Format, emit, format_option
from raycons.cli.session import connected, running_option

if TYPE_CHECKING:
    from raycons.features.durable_actors.listing import DurableActorInfo


class ActorJson(msgspec.Struct, frozen=True):
    """A durable actor, for JSON."""

    name: str
    kind: str
    running: bool
    host: str
    pid: int
    epoch: int
    size_bytes: int


class DeleteResult(msgspec.Struct, frozen=True):
    """The result of a delete, for JSON."""

    name: str
    deleted: bool


class RestartResult(msgspec.Struct, frozen=True):
    """The result of a restart, for JSON."""

    name: str
    restarted: bool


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
    emit([ActorJson(**each._asdict()) for each in found], form, lambda: _table(found))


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
    emit(DeleteResult(actor, deleted), form, lambda: f"durable actor {actor!r} {said}")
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
    emit(RestartResult(actor, restarted), form, lambda: f"durable actor {actor!r} {said}")
    return 0 if restarted else 1


def _table(found: Sequence[DurableActorInfo]) -> Table:
    table = Table(caption=f"{len(found):,} durable actors", caption_justify="left")
    for column in ("actor", "class", "state", "host"):
        table.add_column(column, overflow="fold")
    for column in ("pid", "starts", "KiB"):
        table.add_column(column, justify="right")
    for each in found:
        table.add_row(
            each.name,
            each.kind,
            "running" if each.running else "down",
            each.host,
            str(each.pid),
            str(each.epoch),
            f"{each.size_bytes / 1024:,.1f}",
        )
    return table
