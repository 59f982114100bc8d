"""Finds members through Ray by their names, after a start and when a peer is unreachable.

A look-up asks Ray's control plane, and may block while that is away. So it runs on a thread, and no
command waits for it.
"""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from raycons.errors import Unavailable
from raycons.runtime.member.ray_support.lookup import actor_named, ask_ray
from raycons.runtime.member.ray_support.naming import member_name
from raycons.runtime.member.spec import MemberInfo, without_run
from raycons.runtime.transport.contract import Address, PeerId

REPLY_TIMEOUT_S = 5.0  # how long to wait for a member's introduction
REST_S = 0.5  # how long to wait for more members, if one is enough and has answered


class FoundMember(NamedTuple):
    """A member actor that answered."""

    handle: Any  # ray.actor.ActorHandle
    introduction: MemberInfo


async def find_members(
    cluster: str, uuid: str, ids: Iterable[PeerId], rest_s: float = REPLY_TIMEOUT_S
) -> dict[PeerId, FoundMember]:
    """The members among `ids` with a running actor of the cluster `uuid` ("": of any cluster).

    After the first answer, the others have `rest_s` left, so that a caller that needs any member
    does not wait for paused ones.
    """
    asked = [asyncio.ensure_future(_find(cluster, uuid, id)) for id in ids]
    try:
        for next_one in asyncio.as_completed(asked):
            if await next_one is not None:
                await asyncio.wait(asked, timeout=rest_s)
                break
    finally:
        for each in asked:
            each.cancel()
    found = [each.result() for each in asked if each.done() and not each.cancelled()]
    return {each.introduction.id: each for each in found if each is not None}


async def _find(cluster: str, uuid: str, id: PeerId) -> FoundMember | None:
    import ray

    try:
        handle = await ask_ray(actor_named, member_name(cluster, id))
        if handle is None:
            return None
        async with asyncio.timeout(REPLY_TIMEOUT_S):
            introduction: MemberInfo = await handle.introduce.remote()
    except Unavailable, ConnectionError, TimeoutError, ray.exceptions.RayError:
        return None
    is_wanted = uuid in ("", introduction.uuid, without_run(introduction.uuid))
    return FoundMember(handle, introduction) if is_wanted else None


def addresses(found: Mapping[PeerId, FoundMember]) -> dict[PeerId, Address]:
    """The addresses of the members found."""
    return {
        id: Address(*each.introduction.address)
        for id, each in found.items()
        if each.introduction.address is not None
    }
