"""Asks each member for its status, in two ways at once; the first answer counts.

    through Ray                        reaches members that do not serve, and returns the reason
    over the client's own connections  works while Ray's head is away, or takes a host for dead

A member that answers neither way may have lost its process, or its whole host. A connection to its
last address shows which: a living host refuses it, a silent one does not answer.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
from collections.abc import Awaitable, Collection, Mapping, Sequence
from typing import TYPE_CHECKING

from raycons.errors import RayconsError
from raycons.runtime.cluster.reports import Status
from raycons.runtime.transport.contract import Address, PeerId
from raycons.runtime.transport.resolving import probe

if TYPE_CHECKING:
    from raycons.runtime.client.shell import AsyncClient
    from raycons.runtime.cluster.member_actors import MemberActors

# Once one member has answered, at least:
SOON_S = 0.2  # for the others, before their hosts are tried
PROBE_S = 0.4  # for a host to accept or refuse a connection
REST_S = 0.9  # for a member whose host does


class PortState(enum.Enum):
    """What a connection to a member's last address meets."""

    OPEN = "a process listens there"
    CLOSED = "the host refuses it"
    SILENT = "the host does not answer"
    UNKNOWN = "there is no address, or this program cannot reach any"


async def collect_statuses(
    client: AsyncClient,
    actors: MemberActors | None,
    named: Collection[PeerId],
    longest_s: float,
    election_timeout_s: float = 0.0,
) -> dict[PeerId, Status]:
    """The status of every member that `client`, `actors` or Ray knows, also of silent ones.

    `named` are the members that have an actor. Takes `longest_s` if no member answers. The
    election timeout spans several round trips, so it extends the waits for distant members.
    """
    far_s = min(election_timeout_s, longest_s)
    asked = {
        id: asyncio.ensure_future(_fetch_status(client, actors, id, id in named, longest_s))
        for id in {*client.members, *named, *(actors.ids if actors is not None else ())}
    }
    try:
        for answer in asyncio.as_completed(asked.values()):
            if has_answered(await answer):
                await asyncio.wait(asked.values(), timeout=SOON_S)
                break
        quiet = [id for id, each in asked.items() if not has_answered(_status_so_far(each, id))]
        port_states = await _probe_ports(
            client.members, quiet, asked.keys() - quiet, max(PROBE_S, far_s / 2)
        )
        if any(port_state is not PortState.SILENT for port_state in port_states):
            await asyncio.wait(asked.values(), timeout=max(REST_S, far_s))
    finally:
        for each in asked.values():
            each.cancel()
    said = {id: _status_so_far(each, id) for id, each in asked.items()}
    for id, port_state in zip(quiet, port_states, strict=True):
        if not has_answered(said[id]):
            said[id] = with_port_state(said[id], port_state, client.members.get(id))
    return said


def _status_so_far(answer: asyncio.Future[Status], id: PeerId) -> Status:
    return answer.result() if answer.done() and not answer.cancelled() else unresponsive_status(id)


def has_answered(said: Status) -> bool:
    """Whether a status comes from the member itself."""
    return said["state"] not in ("unreachable", "gone")


def unresponsive_status(id: PeerId) -> Status:
    """The status of a member that does not answer."""
    return {"id": id, "state": "unreachable", "reason": "it is not responding"}


def with_port_state(said: Status, port_state: PortState, at: Address | None) -> Status:
    """The status of a silent member, after a connection to its last address met `port_state`.

    >>> at = Address("10.0.0.3", 7000)
    >>> ended = {"id": 3, "state": "gone", "reason": "its actor is dead"}
    >>> with_port_state(ended, PortState.CLOSED, at)["reason"]
    'its actor is dead'
    >>> with_port_state(ended, PortState.SILENT, at)["reason"]
    'its host, 10.0.0.3, is not responding'
    """
    if at is None or port_state is PortState.UNKNOWN:
        return said
    said = {**said, "address": str(at)}
    if port_state is PortState.SILENT:
        reason = f"its host, {at.host}, is not responding"
        return {**said, "state": "unreachable", "reason": reason}
    if port_state is PortState.OPEN and said["state"] == "gone":  # Ray may be wrong about a host
        return {**said, "state": "unreachable", "reason": "its process is not responding"}
    return said


async def _fetch_status(
    client: AsyncClient, actors: MemberActors | None, id: PeerId, named: bool, longest_s: float
) -> Status:
    """The first full answer of one member; without any, what Ray reports."""
    ways: list[Awaitable[Status]] = [_inspect(client, id, longest_s)]
    if actors is not None:
        ways.append(_status_via_ray(actors, id, named, longest_s))
    asked = [asyncio.ensure_future(way) for way in ways]
    try:
        for answer in asyncio.as_completed(asked):
            said = await answer
            if "pid" in said:
                return said
    finally:
        for each in asked:
            each.cancel()
    answers = [each.result() for each in asked]
    return next(filter(has_answered, answers), answers[-1])


async def _status_via_ray(
    actors: MemberActors, id: PeerId, named: bool, longest_s: float
) -> Status:
    if named:
        await actors.look_up([id])
    return await actors.status(id, longest_s)


async def _inspect(client: AsyncClient, id: PeerId, longest_s: float) -> Status:
    with contextlib.suppress(RayconsError):
        return {"state": "serving", **await client.inspect(id, timeout_s=longest_s)}
    return unresponsive_status(id)


async def _probe_ports(
    members: Mapping[PeerId, Address],
    quiet: Sequence[PeerId],
    heard: Collection[PeerId],
    within_s: float,
) -> list[PortState]:
    """What connections to the members in `quiet` meet; those in `heard` have answered.

    If even the latter seem silent, their ports are closed to this program, as with Ray Client or
    behind a firewall. A silent host may live then.
    """
    if not quiet:
        return []
    port_states = await asyncio.gather(
        *(_probe_port(members.get(id), within_s) for id in (*quiet, *heard))
    )
    found, control = port_states[: len(quiet)], port_states[len(quiet) :]
    if {*control} == {PortState.SILENT}:
        return [PortState.UNKNOWN if each is PortState.SILENT else each for each in found]
    return found


async def _probe_port(at: Address | None, within_s: float) -> PortState:
    if at is None or not at.port:
        return PortState.UNKNOWN
    try:
        async with asyncio.timeout(within_s):
            await probe(at.host, at.port)
    except ConnectionRefusedError:
        return PortState.CLOSED
    except OSError:  # also a TimeoutError
        return PortState.SILENT
    return PortState.OPEN
