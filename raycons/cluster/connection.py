"""Creates clients for a cluster, over the transport that reaches it."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Mapping, Sequence
from functools import partial

import msgspec

from raycons.client.settings import ClientSettings
from raycons.client.shell import AsyncClient, MakeTransport
from raycons.cluster.member_actors import PAUSE_S, Charter, charter_of
from raycons.cluster.naming import running_members
from raycons.cluster.runtime.addresses import is_head_away
from raycons.cluster.runtime.private_ray import in_private_ray, refuse_ended_ray
from raycons.cluster.settings import FRAME_MARGIN_BYTES
from raycons.config import MemberSettings
from raycons.endings import is_ending
from raycons.errors import ClusterLost, Unavailable, Unreachable
from raycons.member.codec import MemberCodec
from raycons.member.protocol import GROUP
from raycons.member.runtime.lookup import (
    actor_named,
    ask,
    connection,
    refusal,
    resolver,
    started_here,
)
from raycons.member.runtime.naming import supervisor_name
from raycons.member.runtime.rediscovery import ANSWER_S, REST_S, Found, addresses, find_members
from raycons.transport.actor import ActorClientTransport
from raycons.transport.contract import (
    SPOKEN,
    Address,
    ClientHandler,
    ClientTransport,
    Greeting,
    PeerId,
)
from raycons.transport.fallback_client import FallbackClientTransport
from raycons.transport.late import LateClientTransport
from raycons.transport.settings import TransportSettings
from raycons.transport.tcp_client import TcpClientTransport
from raycons.transport.tls import contexts_of_ray

RAY_S = 5.0  # Ray itself waits a minute for its head, and the process may join another Ray
REACH_S = 2.0  # a port that has not accepted a connection by then is unreachable


async def find(charter: Charter, rest_s: float = ANSWER_S) -> dict[PeerId, Found]:
    """The members of the cluster that answer now; for `rest_s` see `find_members`.

    Raises ClusterLost if the name belongs to another cluster by now, or if a cluster in memory has
    no member left; Unreachable if it has ended with another program's Ray; Unavailable if no member
    answers.
    """
    refuse_ended_ray()
    silent = refusal(ConnectionError("its head does not answer"))
    if await ask(is_head_away):
        raise silent
    try:
        ids = await asyncio.wait_for(ask(running_members, charter.name), RAY_S)
    except TimeoutError:
        raise silent from None
    found = await find_members(charter.name, "", ids, rest_s)
    ours = {id: each for id, each in found.items() if each.introduction.uuid == charter.uuid}
    if found and not ours:
        raise ClusterLost(
            f"cluster {charter.name!r} of this handle ({charter.uuid}) is gone; another one was "
            f"started under its name since: connect({charter.name!r}) reaches that one"
        )
    if not ours and charter.settings.storage == "memory" and not ids:
        raise ClusterLost(
            f"cluster {charter.name!r} was in memory and has no member left; its data is gone"
        )
    if not ours:
        raise Unavailable(await _why_nobody_answers(charter.name, ids))
    return ours


async def wait_for_member(charter: Charter, id: PeerId) -> Found | None:
    """The member, as soon as it answers; None if it has no actor. Raises the same as `find`."""
    while not await ask(is_head_away) and id in await ask(running_members, charter.name):
        found = (await find_members(charter.name, "", [id])).get(id)
        if found is None:
            await asyncio.sleep(PAUSE_S)
        elif found.introduction.uuid == charter.uuid:
            return found
        else:
            break
    return (await find(charter)).get(id)


async def _why_nobody_answers(name: str, ids: Sequence[PeerId]) -> str:
    """Why no member answered; `ids` are the members that have an actor."""
    if ids:
        return (
            f"no member of cluster {name!r} answers, though replicas {list(ids)} have an actor; "
            "they may be starting or overloaded: try again"
        )
    if await has_supervisor(name):
        return (
            f"cluster {name!r} has no member at the moment; its supervisor runs, and may be "
            "starting some: try again"
        )
    return stopped(name)


def stopped(name: str) -> str:
    """The error for a cluster that has neither members nor a supervisor."""
    return (
        f"cluster {name!r} has no members: it was stopped or ended; raycons.start({name!r}) "
        "resumes it"
    )


async def has_supervisor(name: str) -> bool:
    """Whether a supervisor exists that can restore lost members. Raises Unavailable."""
    return await ask(actor_named, supervisor_name(name)) is not None


def client_settings(member: MemberSettings) -> ClientSettings:
    """The default settings of a client, for members with these limits.

    >>> client_settings(MemberSettings(max_value_bytes=2_000_000)).max_value_bytes
    2000000
    """
    defaults = ClientSettings()
    pair_bytes = member.max_key_bytes + member.max_value_bytes
    return msgspec.structs.replace(
        defaults,
        max_key_bytes=member.max_key_bytes,
        max_value_bytes=member.max_value_bytes,
        max_transaction_bytes=min(
            max(defaults.max_transaction_bytes, pair_bytes + FRAME_MARGIN_BYTES),
            member.max_frame_bytes - FRAME_MARGIN_BYTES,
        ),
    )


async def open_client(
    charter: Charter,
    settings: ClientSettings | None = None,
    known: Mapping[PeerId, Found] | None = None,
) -> AsyncClient:
    """A client of the cluster, which connects as soon as a member is reachable.

    `known` are the members that answered just now; None: look for them. Without `settings`, the
    limits of keys and values are those of the cluster.

    If the members' ports are unreachable, as from a driver that uses Ray Client, the client falls
    back to actor calls: at once if no port is reachable, and otherwise for each member whose port
    stays unreachable for a while.
    """
    if known is None:
        known = await find(charter)
    reach = Reach(charter, await transport_to(charter, known))
    if settings is None:
        settings = client_settings(charter.settings.member)
    client = AsyncClient(
        reach.transport,
        addresses(serving(known)),
        reach.search,
        settings,
        cluster=charter.uuid,
        home=home(),
    )
    client.companions[Reach] = reach
    return client


class Reach:
    """How one client reaches its cluster, also after that was stopped and resumed.

    Its members usually have the same ports and the same secret, and then the transport connects by
    itself, even if the process has lost its Ray. Otherwise the client needs a new transport. Its
    session is part of the data: a command that the stop interrupted still takes effect once.
    """

    def __init__(self, charter: Charter, make: MakeTransport | None = None) -> None:
        """`make`: what creates the first transport; None: the first search chooses it."""
        self.charter = charter  # of the last start that this client has seen
        self._make = make
        self.asking = asyncio.Lock()  # hold it to leave or join a Ray, which takes no query then
        self._note_ray()

    def _note_ray(self) -> None:
        self._joined = connection()  # the Ray in which the members were
        self._is_private = started_here() or in_private_ray()  # nobody starts that Ray again

    def transport(self, handler: ClientHandler) -> LateClientTransport:
        """The client's transport."""
        self._transport = LateClientTransport(handler, self._make)
        return self._transport

    async def search(self) -> Mapping[PeerId, Address]:
        """The members' addresses; raises the same as `find`."""
        try:
            async with self.asking:
                found = await find(self.charter, REST_S)
        except (Unavailable, RuntimeError) as error:
            if is_ending():  # Python starts no thread for the search, and Ray ends, too
                await asyncio.Event().wait()
            if await self._is_in_vain():
                raise Unreachable(str(error)) from error
            raise
        self._note_ray()
        now = charter_of(self.charter.name, next(iter(found.values())).introduction)
        if now.secret != self.charter.secret:
            await self._transport.choose(await transport_to(now, found))
            self.charter = now
        return addresses(serving(found))

    async def _is_in_vain(self) -> bool:
        """Whether this process has left the private Ray of the members, and the next has none.

        In a lasting Ray they may come back, with the same addresses.
        """
        import ray

        if not self._is_private:
            return False
        if not ray.is_initialized():
            return True
        return connection() != self._joined and not await is_there(self.charter.name)


async def transport_to(charter: Charter, found: Mapping[PeerId, Found]) -> MakeTransport:
    """What creates the transport that reaches the members from here."""
    over_sockets = charter.settings.transport == "tcp" and await _any_port_open(found)
    return partial(_tcp_or_actor if over_sockets else _actor, charter)


def home() -> str:
    """This host, as in the addresses of its members."""
    import ray

    return str(ray.util.get_node_ip_address())  # type: ignore[no-untyped-call]


async def is_there(name: str) -> bool:
    """Whether the cluster has a member, or a supervisor that can restore one."""
    return bool(await ask(running_members, name)) or await has_supervisor(name)


def serving(found: Mapping[PeerId, Found]) -> dict[PeerId, Found]:
    """The members that accept clients: with separate roles, the replicas."""
    return {id: each for id, each in found.items() if each.introduction.duty.applies}


async def _any_port_open(known: Mapping[PeerId, Found]) -> bool:
    """Whether any member's port accepts connections from here.

    Members that are just starting have no port yet. If this is true of all, returns True.
    """
    listening = [at for at in addresses(known).values() if at.port]
    attempts = [asyncio.ensure_future(_takes_connections(at)) for at in listening]
    try:
        for attempt in asyncio.as_completed(attempts):
            if await attempt:
                return True
    finally:
        for pending in attempts:
            pending.cancel()
    return not listening


async def _takes_connections(at: Address) -> bool:
    try:
        _, writer = await asyncio.wait_for(asyncio.open_connection(at.host, at.port), REACH_S)
    except (OSError, TimeoutError):
        return False
    writer.close()
    return True


async def reopen_client(
    charter: Charter, members: Mapping[PeerId, Address], settings: ClientSettings
) -> AsyncClient:
    """A client for a process without Ray, such as a forked child: it uses the known addresses."""
    return AsyncClient(
        lambda handler: _tcp(charter, handler), members, None, settings, cluster=charter.uuid
    )


def _tcp_or_actor(charter: Charter, handler: ClientHandler) -> ClientTransport:
    return FallbackClientTransport(
        handler,
        sockets=lambda way: _tcp(charter, way),
        calls=lambda way: _actor(charter, way),
        takes_connections=_takes_connections,
    )


def _actor(charter: Charter, handler: ClientHandler) -> ClientTransport:
    return ActorClientTransport(
        _greeting(charter),
        handler,
        MemberCodec(),
        resolve=resolver(charter.name),
        random=random.Random(),
        group=GROUP,
        settings=TransportSettings(max_frame_bytes=charter.settings.member.max_frame_bytes),
    )


def _greeting(charter: Charter) -> Greeting:
    return Greeting(
        versions=SPOKEN,
        cluster=charter.uuid,
        id=0,
        nonce=0,
        incarnation=0,
        opening=0,
        address=None,
    )


def _tcp(charter: Charter, handler: ClientHandler) -> ClientTransport:
    return TcpClientTransport(
        _greeting(charter),
        charter.secret,
        handler,
        MemberCodec(),
        random=random.Random(),
        group=GROUP,
        settings=TransportSettings(max_frame_bytes=charter.settings.member.max_frame_bytes),
        client_context=contexts_of_ray().client,
    )
