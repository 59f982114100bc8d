"""Creates clients for a cluster, over the transport that reaches it."""

import asyncio
import random
from collections.abc import Hashable, Mapping, Sequence
from functools import partial

import msgspec

from raycons.config import MemberSettings
from raycons.errors import ClusterLost, Unavailable, Unreachable
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.member_actors import PAUSE_S, ClusterSpec, cluster_spec_of
from raycons.runtime.cluster.naming import running_members
from raycons.runtime.cluster.ray_connection.addresses import is_head_down
from raycons.runtime.cluster.ray_connection.private_ray import check_ray_alive, in_private_ray
from raycons.runtime.cluster.ray_connection.ray_client import GAVE_UP, has_client_given_up
from raycons.runtime.cluster.search_backoff import SearchBackoff, pause_s
from raycons.runtime.cluster.settings import FRAME_MARGIN_BYTES
from raycons.runtime.exit_hooks import is_ending
from raycons.runtime.member.codec import MemberCodec
from raycons.runtime.member.protocol import GROUP
from raycons.runtime.member.ray_support.lookup import (
    actor_named,
    ask_ray,
    call_in_thread,
    member_resolver,
    ray_connection_id,
    started_ray_here,
    translate_ray_error,
)
from raycons.runtime.member.ray_support.naming import supervisor_name
from raycons.runtime.member.ray_support.rediscovery import (
    REPLY_TIMEOUT_S,
    REST_S,
    FoundMember,
    addresses,
    find_members,
)
from raycons.runtime.member.spec import without_run
from raycons.runtime.transport.actor import ActorClientTransport
from raycons.runtime.transport.contract import (
    SUPPORTED_VERSIONS,
    Address,
    ClientHandler,
    ClientTransport,
    Greeting,
    MakeTransport,
    PeerId,
)
from raycons.runtime.transport.deferred_client import DeferredClientTransport
from raycons.runtime.transport.fallback_client import GRACE_S, FallbackClientTransport
from raycons.runtime.transport.resolving import probe
from raycons.runtime.transport.settings import TransportSettings
from raycons.runtime.transport.tcp_client import TcpClientTransport
from raycons.runtime.transport.threads import SingleFlight
from raycons.runtime.transport.tls import ray_tls_contexts

RAY_S = 5.0  # Ray itself waits a minute for its head, and the process may join another Ray
CONNECT_S = 2.0  # a port that has not accepted a connection by then is unreachable

_searches: SingleFlight[Mapping[PeerId, FoundMember]] = SingleFlight()
_search_backoff = SearchBackoff()
_member_waits: SingleFlight[None] = SingleFlight()
_probes: SingleFlight[bool] = SingleFlight()


async def search_members(cluster_spec: ClusterSpec) -> Mapping[PeerId, FoundMember]:
    """As `find_live_members`, for a client that has lost its members or never had any.

    A fault hits all clients of a process at once, so they share their searches and their backoff.
    """
    key = ray_connection_id(), cluster_spec.name, cluster_spec.uuid, cluster_spec.secret
    search = partial(find_live_members, cluster_spec, REST_S)
    return await _searches.run(key, partial(_search_backoff.run, key, search))


async def find_live_members(
    cluster_spec: ClusterSpec, rest_s: float = REPLY_TIMEOUT_S
) -> dict[PeerId, FoundMember]:
    """The members of the cluster that answer now; for `rest_s` see `find_members`.

    Raises ClusterLost if the name belongs to another cluster by now, or if a cluster in memory has
    no member left; Unreachable if it has ended with another program's Ray, or if Ray Client has
    given up; Unavailable if no member answers.
    """
    check_ray_alive()
    if has_client_given_up():
        raise Unreachable(GAVE_UP)
    silent = translate_ray_error(ConnectionError("its head is not responding"))
    if await call_in_thread(is_head_down):
        raise silent
    try:
        ids = await asyncio.wait_for(call_in_thread(running_members, cluster_spec.name), RAY_S)
    except TimeoutError:
        raise silent from None
    found = await find_members(cluster_spec.name, "", ids, rest_s)
    ours = {id: each for id, each in found.items() if _is_of(cluster_spec, each.introduction.uuid)}
    if ours:
        return ours
    uuids = {without_run(each.introduction.uuid) for each in found.values()}
    if cluster_spec.cluster_uuid in uuids:
        raise ClusterLost(
            f"cluster {cluster_spec.name!r} has lost the disks that this handle was using, and "
            "has resumed from its archive; writes that `sync` had not confirmed may be missing: "
            f"call connect({cluster_spec.name!r}) to get a new handle"
        )
    if found:
        raise ClusterLost(
            f"cluster {cluster_spec.name!r} of this handle ({cluster_spec.uuid}) is gone; another "
            f"one has since started under its name: call connect({cluster_spec.name!r}) to use it"
        )
    if cluster_spec.settings.storage == "memory" and not ids:
        raise ClusterLost(
            f"cluster {cluster_spec.name!r} was in memory and has no member left; its data is gone"
        )
    raise Unavailable(await _unreachable_reason(cluster_spec.name, ids))


def _is_of(cluster_spec: ClusterSpec, uuid: str) -> bool:
    """Whether a handle may use members with this identity.

    A handle that has had a connection stays with its disks, or `sync` would confirm writes that
    were lost with them. One that was pickled has no secret yet, and takes the present disks.
    """
    return cluster_spec.uuid == (uuid if cluster_spec.secret else without_run(uuid))


async def wait_for_member(cluster_spec: ClusterSpec, id: PeerId) -> FoundMember | None:
    """The member, as soon as it answers; None if it has no actor. Raises the same as
    `find_live_members`.
    """
    while not await call_in_thread(is_head_down) and id in await ask_ray(
        running_members, cluster_spec.name
    ):
        found = (await find_members(cluster_spec.name, "", [id])).get(id)
        if found is None:
            await asyncio.sleep(PAUSE_S)
        elif _is_of(cluster_spec, found.introduction.uuid):
            return found
        else:
            break
    return (await find_live_members(cluster_spec)).get(id)


async def _unreachable_reason(name: str, ids: Sequence[PeerId]) -> str:
    """Why no member answered; `ids` are the members that have an actor."""
    if ids:
        return (
            f"no member of cluster {name!r} is responding, although replicas {list(ids)} have an "
            "actor; they may be starting or overloaded: try again"
        )
    if await has_supervisor(name):
        return (
            f"cluster {name!r} has no member at the moment; its supervisor is running and may be "
            "starting some: try again"
        )
    return (
        f"cluster {name!r} has no members: it was stopped or ended; raycons.start({name!r}) "
        "resumes it"
    )


async def has_supervisor(name: str) -> bool:
    """Whether a supervisor exists that can restore lost members. Raises Unavailable."""
    return await ask_ray(actor_named, supervisor_name(name)) is not None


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
    cluster_spec: ClusterSpec,
    settings: ClientSettings | None = None,
    known: Mapping[PeerId, FoundMember] | None = None,
) -> AsyncClient:
    """A client of the cluster, which connects as soon as a member is reachable.

    `known` are the members that answered just now; None: look for them. Without `settings`, the
    limits of keys and values are those of the cluster.

    If the members' ports are unreachable, as from a driver that uses Ray Client, the client falls
    back to actor calls: at once if no port is reachable, and otherwise for each member whose port
    stays unreachable for a while.
    """
    if known is None:
        known = await find_live_members(cluster_spec)
    make = await transport_to(cluster_spec, addresses(known))
    return new_client(cluster_spec, settings, known, make)


def new_client(
    cluster_spec: ClusterSpec,
    settings: ClientSettings | None,
    known: Mapping[PeerId, FoundMember],
    make: MakeTransport,
) -> AsyncClient:
    """As `open_client`, with a transport from `transport_to`, which many clients can reuse."""
    reach = ClusterLocator(cluster_spec, make)
    if settings is None:
        settings = client_settings(cluster_spec.settings.member)
    client = AsyncClient(
        reach.transport,
        addresses(serving_members(known)),
        reach.find_addresses,
        settings,
        cluster=cluster_spec.cluster_uuid,
        home=local_host(),
    )
    client.companions[ClusterLocator] = reach
    return client


class ClusterLocator:
    """How one client reaches its cluster, also after that was stopped and resumed.

    Its members usually have the same ports and the same secret, and then the transport connects by
    itself, even if the process has lost its Ray. Otherwise the client needs a new transport. Its
    session is part of the data: a command that the stop interrupted still takes effect once.
    """

    def __init__(self, cluster_spec: ClusterSpec, make: MakeTransport | None = None) -> None:
        """`make`: what creates the first transport; None: the first search chooses it."""
        self.cluster_spec = cluster_spec  # of the last start that this client has seen
        self._make = make
        self.asking = asyncio.Lock()  # hold it to leave or join a Ray, which takes no query then
        self._note_ray()

    def _note_ray(self) -> None:
        self._joined = ray_connection_id()  # the Ray in which the members were
        self._is_private = started_ray_here() or in_private_ray()  # nobody starts that Ray again

    def transport(self, handler: ClientHandler) -> DeferredClientTransport:
        self._transport = DeferredClientTransport(handler, self._make)
        return self._transport

    async def find_addresses(self) -> Mapping[PeerId, Address]:
        """The members' addresses; raises the same as `find_live_members`."""
        try:
            async with self.asking:
                found = await search_members(self.cluster_spec)
        except (Unavailable, RuntimeError) as error:
            if is_ending():  # Ray ends, too
                await asyncio.Event().wait()
            if await self._is_in_vain():
                raise Unreachable(str(error)) from error
            raise
        self._note_ray()
        now = cluster_spec_of(self.cluster_spec.name, next(iter(found.values())).introduction)
        if now.secret != self.cluster_spec.secret:
            await self._transport.choose(await transport_to(now, addresses(found)))
            self.cluster_spec = now
        return addresses(serving_members(found))

    async def _is_in_vain(self) -> bool:
        """Whether this process has left the private Ray of the members, and the next has none.

        In a lasting Ray they may come back, with the same addresses.
        """
        import ray

        if not self._is_private:
            return False
        if not ray.is_initialized():
            return True
        return ray_connection_id() != self._joined and not await cluster_exists(
            self.cluster_spec.name
        )


async def transport_to(
    cluster_spec: ClusterSpec, members: Mapping[PeerId, Address], *, independent: bool = False
) -> MakeTransport:
    """What creates the transport that reaches the members from here.

    `independent` clients share no actor calls, as if each had its own process.
    """
    over_sockets = cluster_spec.settings.transport == "tcp" and await _any_port_open(members)
    # A call through a Ray that this process has left may hang, and must not hold up new clients.
    pool = None if independent else (ray_connection_id(), cluster_spec.name, cluster_spec.secret)
    return partial(
        _fallback_transport if over_sockets else _actor_transport, cluster_spec, pool=pool
    )


def local_host() -> str:
    """This host, as in the addresses of its members."""
    import ray

    return str(ray.util.get_node_ip_address())  # type: ignore[no-untyped-call]


async def cluster_exists(name: str) -> bool:
    """Whether the cluster has a member, or a supervisor that can restore one."""
    return bool(await ask_ray(running_members, name)) or await has_supervisor(name)


def serving_members(found: Mapping[PeerId, FoundMember]) -> dict[PeerId, FoundMember]:
    """The members that accept clients: with separate roles, the replicas."""
    return {id: each for id, each in found.items() if each.introduction.duty.applies}


async def _any_port_open(members: Mapping[PeerId, Address]) -> bool:
    """Whether any member's port accepts connections from here.

    Members that are just starting have no port yet. If this is true of all, returns True.
    """
    listening = [at for at in members.values() if at.port]
    attempts = [asyncio.ensure_future(_accepts_connections(at)) for at in listening]
    try:
        for attempt in asyncio.as_completed(attempts):
            if await attempt:
                return True
    finally:
        for pending in attempts:
            pending.cancel()
    return not listening


async def _accepts_connections(at: Address) -> bool:
    try:
        async with asyncio.timeout(CONNECT_S):
            await probe(at.host, at.port)
    except OSError:  # also a TimeoutError
        return False
    return True


async def reopen_client(
    cluster_spec: ClusterSpec, members: Mapping[PeerId, Address], settings: ClientSettings
) -> AsyncClient:
    """A client for a process without Ray, such as a forked child: it uses the known addresses."""
    return AsyncClient(
        lambda handler: _tcp_transport(cluster_spec, handler),
        members,
        None,
        settings,
        cluster=cluster_spec.cluster_uuid,
    )


def _fallback_transport(
    cluster_spec: ClusterSpec, handler: ClientHandler, pool: Hashable | None = None
) -> ClientTransport:
    return FallbackClientTransport(
        handler,
        sockets=lambda way: _tcp_transport(cluster_spec, way),
        calls=lambda way: _actor_transport(cluster_spec, way, pool),
        takes_connections=lambda at: _probes.run(at, partial(_accepts_connections, at)),
        until_running=lambda id: _member_waits.run(
            (cluster_spec.uuid, id), partial(_until_listening, cluster_spec, id)
        ),
    )


async def _until_listening(cluster_spec: ClusterSpec, id: PeerId) -> None:
    """Wait until a member reports through Ray that its port is open, or that it uses none."""
    failures = 0
    while not await _is_listening(cluster_spec, id):
        failures += 1
        await asyncio.sleep(pause_s(failures))
    if failures:  # it has just returned, perhaps at another address: let the sockets try first
        await asyncio.sleep(GRACE_S)


async def _is_listening(cluster_spec: ClusterSpec, id: PeerId) -> bool:
    try:
        found = await find_members(cluster_spec.name, cluster_spec.uuid, [id])
    except RuntimeError:  # Python is exiting
        return False
    if any(at.port for at in addresses(found).values()):
        return True
    # The cluster may have resumed with another transport.
    return any(each.introduction.transport == "actor" for each in found.values())


def _actor_transport(
    cluster_spec: ClusterSpec, handler: ClientHandler, pool: Hashable | None = None
) -> ClientTransport:
    return ActorClientTransport(
        _greeting(cluster_spec),
        handler,
        MemberCodec(),
        resolve=member_resolver(cluster_spec.name),
        random=random.Random(),
        group=GROUP,
        settings=TransportSettings(max_frame_bytes=cluster_spec.settings.member.max_frame_bytes),
        pool=pool,
    )


def _greeting(cluster_spec: ClusterSpec) -> Greeting:
    return Greeting(
        versions=SUPPORTED_VERSIONS,
        cluster=cluster_spec.uuid,
        id=0,
        nonce=0,
        incarnation=0,
        opening=0,
        address=None,
    )


def _tcp_transport(cluster_spec: ClusterSpec, handler: ClientHandler) -> ClientTransport:
    return TcpClientTransport(
        _greeting(cluster_spec),
        cluster_spec.secret,
        handler,
        MemberCodec(),
        random=random.Random(),
        group=GROUP,
        settings=TransportSettings(max_frame_bytes=cluster_spec.settings.member.max_frame_bytes),
        client_context=ray_tls_contexts().client,
    )
