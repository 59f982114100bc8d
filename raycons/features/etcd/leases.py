"""The service Lease.

A client may grant an id again after its lease has ended. A connection remembers which lease an id
stood for, so that a former holder learns of the end, and does not keep the new lease alive. That
holds until the connection grants the id itself, or closes the stream that reported the end.
"""

import asyncio
import secrets

from raycons.features.etcd import statuses
from raycons.features.etcd.calls import RequestStream
from raycons.features.etcd.identity import GatewayIdentity
from raycons.features.etcd.schema import Message, message_class
from raycons.features.etcd.server.contract import Call, StatusError
from raycons.features.etcd.store import EtcdStore
from raycons.runtime.state_machines.kv.etcd.messages import (
    EtcdLeaseGrant,
    EtcdLeaseInspect,
    EtcdLeaseList,
    EtcdLeaseRenew,
    EtcdLeaseResult,
    EtcdLeaseRevoke,
)

# etcd's bounds for a time to live. It raises a shorter one, and refuses a longer one.
MIN_TTL_S = 2
MAX_TTL_S = 9_000_000_000

_SECOND_US = 1_000_000
_OWNER = b"a client of etcd"
_MAX_KNOWN = 10_000  # leases of one connection

_Response = message_class("LeaseResponse")
_TimeToLive = message_class("LeaseTimeToLiveResponse")
_Leases = message_class("LeaseLeasesResponse")


class _LeaseIdCache(dict[int, int]):
    """The lease that each name stood for when a connection last used it."""

    def put(self, name: int, lease: int) -> None:
        self.pop(name, None)
        if lease:
            self[name] = lease
        if len(self) > _MAX_KNOWN:
            del self[next(iter(self))]


def _lease_id_cache(call: Call) -> _LeaseIdCache:
    known: _LeaseIdCache = call.peer.notes.setdefault(_LeaseIdCache, _LeaseIdCache())
    return known


async def grant(store: EtcdStore, ttl_s: int, name: int = 0) -> tuple[int, EtcdLeaseResult]:
    """A new lease with its name; 0: any."""
    if ttl_s > MAX_TTL_S:
        raise StatusError(statuses.TTL_TOO_LARGE)
    name = name or 2**62 + secrets.randbits(62)  # far above the ids of leases without a name
    return name, await store.submit(
        EtcdLeaseGrant(name, max(ttl_s, MIN_TTL_S) * _SECOND_US, _OWNER)
    )


class LeaseService:
    """Grants, renews, describes and revokes leases."""

    def __init__(self, store: EtcdStore, identity: GatewayIdentity) -> None:
        self._store = store
        self._identity = identity

    async def grant(self, call: Call, request: Message) -> bytes:
        name, granted = await grant(self._store, request.TTL, request.ID)
        _lease_id_cache(call).put(name, granted.lease)
        return self._response(name, granted)

    async def revoke(self, call: Call, request: Message) -> bytes:
        ended: EtcdLeaseResult = await self._store.submit(EtcdLeaseRevoke(request.ID))
        _lease_id_cache(call).put(request.ID, 0)
        if not ended.lease:
            raise StatusError(statuses.LEASE_NOT_FOUND)
        return self._identity.header(ended.revision)

    async def keep_alive(self, call: Call, requests: RequestStream) -> None:
        """LeaseKeepAlive; a time to live of 0 says that the lease has ended."""
        known = _lease_id_cache(call)
        ended = _LeaseIdCache()  # names that stay those of their former leases as long as this call
        try:
            while names := [request.ID for request in await requests.take()]:
                renewals = [EtcdLeaseRenew(name, known.get(name, 0)) for name in names]
                results = await asyncio.gather(*map(self._store.submit, renewals))
                for asked, renewed in zip(renewals, results, strict=True):
                    if not renewed.lease:
                        ended.put(asked.name, asked.lease)
                    elif known.get(asked.name, 0) == asked.lease:  # or it was granted meanwhile
                        known.put(asked.name, renewed.lease)
                    call.send(self._response(asked.name, renewed))
        finally:
            for name, lease in ended.items():
                if known.get(name) == lease:
                    del known[name]

    async def time_to_live(self, call: Call, request: Message) -> bytes:
        found: EtcdLeaseResult = await self._store.submit(
            EtcdLeaseInspect(request.ID, request.keys)
        )
        response = _TimeToLive(
            ID=request.ID,
            TTL=found.left_us // _SECOND_US if found.lease else -1,
            grantedTTL=_seconds(found.ttl_us),
            keys=found.keys,
        )
        return self._identity.response(found.revision, response)

    async def list(self, call: Call, request: Message) -> bytes:
        found = await self._store.submit(EtcdLeaseList())
        response = _Leases(leases=[{"ID": name} for name in found.names])
        return self._identity.response(found.revision, response)

    def _response(self, name: int, lease: EtcdLeaseResult) -> bytes:
        response = _Response(ID=name, TTL=_seconds(lease.ttl_us))
        return self._identity.response(lease.revision, response)


def _seconds(ttl_us: int) -> int:
    """Whole seconds, at least one for a lease that lives."""
    return max(ttl_us // _SECOND_US, ttl_us > 0)
