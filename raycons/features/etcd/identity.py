"""How a gateway presents the cluster: the URLs of members, and the header of every response."""

import asyncio
import contextlib
import hashlib

from raycons.errors import Unavailable
from raycons.features.etcd.fast_path import varint
from raycons.features.etcd.schema import Message, message_class
from raycons.features.etcd.settings import EtcdSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.transport.contract import PeerId

# Clients choose features by the version. Kubernetes requests progress notices from 3.5.13 on.
VERSION = "3.5.21"
CLUSTER_VERSION = "3.5.0"

_LOCATE_S = 1.0  # for a member to say where it runs

_Header = message_class("ResponseHeader")


class GatewayIdentity:
    """A gateway speaks for the members that have its URL; for the leader, if that is among them."""

    def __init__(
        self, client: AsyncClient, settings: EtcdSettings, home: str, beside_members: bool
    ) -> None:
        """`home`: this host. `beside_members`: the host of each member has such a gateway."""
        self.port = settings.port  # until the gateway listens
        self._client = client
        self._settings = settings
        self._home = home
        self._beside_members = beside_members
        self._cluster_id = int.from_bytes(hashlib.sha256(client.cluster.encode()).digest()[:8])
        self._routing = client.routing
        self._located: dict[PeerId, str] = {}  # the hosts of members that have no address
        # The last header, and what it was made of.
        self._term = self._leader = self._revision = -1
        self._ids = self._encoded = b""

    @property
    def url(self) -> str:
        """That of this gateway."""
        return self._settings.url(self._home, self.port)

    def urls(self, ids: list[PeerId]) -> dict[PeerId, list[str]]:
        """The URLs for clients that the list of members gives for each of them."""
        if given := self._settings.advertise:
            return {
                id: [*given[place :: len(ids)]] or [given[place % len(given)]]
                for place, id in enumerate(ids)
            }
        if not self._beside_members:
            return {id: [self.url] for id in ids}
        hosts = self._hosts()
        return {id: [self._settings.url(hosts[id], self.port)] if id in hosts else [] for id in ids}

    async def locate(self, ids: list[PeerId]) -> None:
        """Find the hosts that `urls` lacks: with transport="actor", members have no addresses."""
        if self._beside_members and not self._settings.advertise:
            unknown = (set(ids) - self._hosts().keys()) & set(self._client.reachable)
            await asyncio.gather(*map(self._locate, unknown))

    async def _locate(self, id: PeerId) -> None:
        with contextlib.suppress(Unavailable):
            status = await self._client.inspect(id, timeout_s=_LOCATE_S)
            self._located[id] = status["node_address"]
            self._term = -1  # the header may name another member now

    def _hosts(self) -> dict[PeerId, str]:
        return self._located | {id: at.host for id, at in self._client.members.items() if at.host}

    @property
    def member(self) -> PeerId:
        """The member that this gateway speaks for."""
        ids = sorted(self._client.members)
        own = [id for id, urls in self.urls(ids).items() if self.url in urls] or ids
        return self._client.leader if self._client.leader in own else min(own, default=0)

    def response(self, revision: int, fields: Message) -> bytes:
        """An encoded response, from a message that has all its fields except the header."""
        encoded: bytes = fields.SerializeToString()
        return self.header(revision) + encoded

    def header(self, revision: int) -> bytes:
        """A response with nothing but its header; other encoded fields may follow it."""
        routing = self._routing
        if routing.term != self._term or routing.leader != self._leader:
            self._term, self._leader, self._revision = routing.term, routing.leader, -1
            ids = _Header(cluster_id=self._cluster_id, member_id=self.member, raft_term=self._term)
            self._ids = ids.SerializeToString()
        if revision != self._revision:
            fields = b"%b\x18%b" % (self._ids, varint(revision))
            self._revision, self._encoded = revision, b"\x0a%c%b" % (len(fields), fields)
        return self._encoded
