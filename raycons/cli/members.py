"""`raycons members`: change the replicas, or the leader."""

import click
import msgspec

from raycons.cli.hints import AliasGroup
from raycons.cli.output import Format, emit, format_option
from raycons.cli.session import connected, running_option, timeout_option


class MembershipResult(msgspec.Struct, frozen=True):
    """The members after a change."""

    voters: tuple[int, ...]
    leader: int
    added: int | None = None
    removed: int | None = None


@click.group(cls=AliasGroup, elsewhere={"list": "raycons status", "ls": "raycons status"})
def members() -> None:
    """Add and remove replicas, and transfer leadership."""


@members.command()
@running_option
@timeout_option(60.0)
@format_option
def add(name: str | None, timeout: float, form: Format) -> None:
    """Add a replica on the host with the fewest, and wait until it is a voter."""
    with connected(name) as cluster:
        added = cluster.add_member(timeout=timeout)
        status = cluster.status()
    changed = MembershipResult(status.voters, status.leader, added=added)
    emit(changed, form, f"replica {added} was added; voters: {_join_ids(status.voters)}")


@members.command()
@click.argument("replica", type=int)
@running_option
@timeout_option(60.0)
@format_option
def remove(replica: int, name: str | None, timeout: float, form: Format) -> None:
    """Remove REPLICA from the cluster; its data stays on its host's disk."""
    with connected(name) as cluster:
        cluster.remove_member(replica, timeout=timeout)
        status = cluster.status()
    changed = MembershipResult(status.voters, status.leader, removed=replica)
    emit(changed, form, f"replica {replica} was removed; voters: {_join_ids(status.voters)}")


@members.command()
@click.argument("replica", type=int, default=0)
@running_option
@timeout_option(60.0)
@format_option
def transfer(replica: int, name: str | None, timeout: float, form: Format) -> None:
    """Transfer leadership to REPLICA, or to the most caught-up one."""
    with connected(name) as cluster:
        leader = cluster.transfer_leader(replica, timeout=timeout)
        voters = cluster.members()
    emit(MembershipResult(voters, leader), form, f"replica {leader} is the leader")


def _join_ids(ids: tuple[int, ...]) -> str:
    return ", ".join(map(str, ids))
