"""How a gateway presents the cluster: the URLs of members, and the header of every response."""

from __future__ import annotations

import hashlib

from raycons.client.shell import AsyncClient
from raycons.etcd.schema import message
from raycons.etcd.settings import EtcdSettings
from raycons.transport.contract import PeerId

# Clients choose features by the version. Kubernetes requests progress notices from 3.5.13 on.
VERSION = "3.5.21"
CLUSTER_VERSION = "3.5.0"

_HeaderResponse = message("HeaderResponse")


class Identity:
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
        self._header = _HeaderResponse()
        self._fields = self._header.header
        self._made_for = (-1, -1)  # the term and the leader in `_header`

    @property
    def url(self) -> str:
        """That of this gateway."""
        return self._settings.url(self._home, self.port)

    def urls(self, ids: list[PeerId]) -> dict[PeerId, list[str]]:
        """The URLs for clients that the list of members gives for each of them."""
        told, members = self._settings.advertise, self._client.members
        if told:
            return {
                id: [*told[place :: len(ids)]] or [told[place % len(told)]]
                for place, id in enumerate(ids)
            }
        if not self._beside_members:
            return {id: [self.url] for id in ids}
        return {
            id: [self._settings.url(members[id].host, self.port)] if id in members else []
            for id in ids
        }

    @property
    def member(self) -> PeerId:
        """The member that this gateway speaks for."""
        ids = sorted(self._client.members)
        own = [id for id, urls in self.urls(ids).items() if self.url in urls] or ids
        return self._client.leader if self._client.leader in own else min(own, default=0)

    def header(self, revision: int) -> bytes:
        """A response with nothing but its header; other encoded fields may follow it."""
        client = self._client
        if self._made_for != (client.term, client.leader):
            self._made_for = client.term, client.leader
            self._fields.cluster_id = self._cluster_id
            self._fields.member_id = self.member
            self._fields.raft_term = client.term
        self._fields.revision = revision
        encoded: bytes = self._header.SerializeToString()
        return encoded
