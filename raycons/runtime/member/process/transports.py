"""A member's transports: for its peers, and for clients that can only use Ray's actor calls."""

import random
from collections.abc import Iterable
from dataclasses import dataclass

from raycons.errors import Unavailable
from raycons.runtime.member.codec import MemberCodec
from raycons.runtime.member.ray_support.lookup import member_resolver
from raycons.runtime.member.shell import EngineRunner
from raycons.runtime.member.spec import MemberSpec
from raycons.runtime.store.contract import Batch, Space, Store
from raycons.runtime.transport.actor import ActorMemberTransport
from raycons.runtime.transport.actor_clients import ActorClients, WithActorClients
from raycons.runtime.transport.contract import Greeting, MemberTransport
from raycons.runtime.transport.settings import TransportSettings
from raycons.runtime.transport.tcp import TcpMemberTransport
from raycons.runtime.transport.tls import ray_tls_contexts

PORT_KEY = b"\xfe\xff\xff\xffport"  # next to the records of peers; no group has this number


@dataclass(frozen=True)
class MemberTransports:
    """The transports of one serving member; its actor's methods forward to them."""

    transport: MemberTransport
    clients: ActorClients  # handles the actor calls of clients
    _peers: ActorMemberTransport | None  # and those of peers, if they use any

    @property
    def peers(self) -> ActorMemberTransport:
        """The handler of peers' actor calls; raises Unavailable if peers use sockets."""
        if self._peers is None:
            raise Unavailable("the members of this cluster use TCP, not actor calls")
        return self._peers


async def start_transports(
    spec: MemberSpec, greeting: Greeting, shell: EngineRunner, store: Store
) -> MemberTransports:
    """Start the transport that the cluster uses.

    Raises TransportError if no port is free.
    """
    settings = TransportSettings(max_frame_bytes=spec.member.max_frame_bytes)
    if spec.transport == "actor":
        actors = ActorMemberTransport(
            greeting,
            shell,
            MemberCodec(),
            resolve=member_resolver(spec.cluster),
            random=random.Random(),
            gate=shell.gate,
            settings=settings,
        )
        return MemberTransports(actors, actors.clients, actors)
    sockets = await _listen(spec, greeting, shell, store, settings)
    clients = ActorClients(greeting, shell, sockets.common)
    return MemberTransports(WithActorClients(sockets, clients), clients, None)


async def _listen(
    spec: MemberSpec,
    greeting: Greeting,
    shell: EngineRunner,
    store: Store,
    settings: TransportSettings,
) -> TcpMemberTransport:
    """Listen, on the last port if it is free, so that peers can reconnect."""
    import ray

    contexts = ray_tls_contexts()
    transport = await TcpMemberTransport.create(
        greeting,
        spec.secret,
        shell,
        MemberCodec(),
        random=random.Random(),
        advertised_host=str(ray.util.get_node_ip_address()),  # type: ignore[no-untyped-call]
        ports=_ports(spec, store),
        gate=shell.gate,
        settings=settings,
        server_context=contexts.server,
        client_context=contexts.client,
    )
    batch = Batch()
    batch.put(Space.META, PORT_KEY, transport.address.port.to_bytes(2, "big"))
    try:
        store.write(batch)
    except BaseException:
        await transport.close()  # or it would accept connections for a replica that has ended
        raise
    return transport


def _ports(spec: MemberSpec, store: Store) -> Iterable[int]:
    allowed = range(spec.port_range[0], spec.port_range[1] + 1) if spec.port_range else (0,)
    raw = store.get(Space.META, PORT_KEY)
    before = int.from_bytes(raw, "big") if raw is not None else 0
    if before and (spec.port_range is None or before in allowed):
        return (before, *allowed)
    return allowed
