"""The services Lock and Election.

They use the keys of etcd's recipes, so they exclude clients that run those themselves: each
contender puts `name/lease` under its lease, and the key that was created first wins.
"""

import asyncio
import contextlib
from operator import attrgetter

from raycons.errors import RayconsError
from raycons.features.etcd import leases, statuses
from raycons.features.etcd.calls import GatewayTasks
from raycons.features.etcd.events import WatchEvent
from raycons.features.etcd.identity import GatewayIdentity
from raycons.features.etcd.ranges import fill_pair
from raycons.features.etcd.schema import Message, message_class
from raycons.features.etcd.server.contract import Call, Status, StatusError
from raycons.features.etcd.steps import check_writable
from raycons.features.etcd.store import CompactedError, EtcdStore
from raycons.runtime.state_machines.kv.commands import Relation
from raycons.runtime.state_machines.kv.etcd.messages import (
    CompareTarget,
    EtcdCompare,
    EtcdDelete,
    EtcdKeyValue,
    EtcdPut,
    EtcdRange,
    EtcdTxn,
    EtcdTxnResult,
)
from raycons.runtime.state_machines.kv.keys import after_prefix
from raycons.runtime.state_machines.kv.mvcc.history_details import Span

_SESSION_S = 60  # the time to live of the lease for a request without one, as in etcd
_OUTAGE_S = 24 * 3600.0  # how long it tries to withdraw a key
_CREATED = attrgetter("create_revision")

_LockResponse = message_class("LockResponse")
_CampaignResponse = message_class("CampaignResponse")
_LeaderResponse = message_class("LeaderResponse")


class LockService:
    """Locks and elections."""

    def __init__(self, store: EtcdStore, identity: GatewayIdentity, tasks: GatewayTasks) -> None:
        self._store = store
        self._header, self._response = identity.header, identity.response
        self._tasks = tasks

    async def lock(self, call: Call, request: Message) -> bytes:
        own, revision = await self._acquire(
            request.name, request.lease, b"", statuses.SESSION_EXPIRED
        )
        return self._response(revision, _LockResponse(key=own.key))

    async def unlock(self, call: Call, request: Message) -> bytes:
        done = await self._store.submit(EtcdTxn((), (EtcdDelete(check_writable(request.key)),)))
        return self._header(done.revision)

    async def campaign(self, call: Call, request: Message) -> bytes:
        name = request.name
        own, revision = await self._acquire(
            name, request.lease, request.value, statuses.NOT_ELECTED
        )
        leader = {"name": name, "key": own.key, "rev": own.create_revision, "lease": own.lease}
        return self._response(revision, _CampaignResponse(leader=leader))

    async def proclaim(self, call: Call, request: Message) -> bytes:
        leader = _leader(request)
        done = await self._if_created(
            leader.key, leader.rev, EtcdPut(leader.key, request.value, leader.lease)
        )
        if not done.succeeded[0]:
            raise StatusError(statuses.NOT_ELECTED)
        return self._header(done.revision)

    async def resign(self, call: Call, request: Message) -> bytes:
        leader = _leader(request)
        done = await self._if_created(leader.key, leader.rev, EtcdDelete(leader.key))
        return self._header(done.revision)

    async def leader(self, call: Call, request: Message) -> bytes:
        found = await self._store.read_range(EtcdRange(*_contenders(request.name)))
        if not found.pairs:
            raise StatusError(statuses.NO_ELECTION_LEADER)
        return self._leader_response(min(found.pairs, key=_CREATED), found.revision)

    async def observe(self, call: Call, request: Message) -> None:
        """Send every leader, and each of its values."""
        span = _contenders(request.name)
        told: EtcdKeyValue | None = None

        async def tell(revision: int) -> None:
            nonlocal told
            leader = min(pairs.values(), key=_CREATED, default=None)
            if leader is not None and leader != told:
                told = leader
                await call.drained()
                call.send(self._leader_response(leader, revision))

        while True:
            found = await self._store.read_range(EtcdRange(*span))
            pairs, after = {pair.key: pair for pair in found.pairs}, found.revision
            await tell(after)
            with contextlib.suppress(CompactedError):
                while True:
                    events, after, _ = await self._store.events(span, after, waits=True)
                    for event, following in zip(events, [*events[1:], None], strict=False):
                        if event.version:
                            pairs[event.key] = WatchEvent(event).pair
                        else:
                            del pairs[event.key]
                        if following is None or following.revision > event.revision:
                            await tell(event.revision)

    def _leader_response(self, leader: EtcdKeyValue, revision: int) -> bytes:
        response = _LeaderResponse()
        fill_pair(response.kv, leader)
        return self._response(revision, response)

    async def _acquire(
        self, name: bytes, lease: int, value: bytes, lost: Status
    ) -> tuple[EtcdKeyValue, int]:
        """Contend, and wait until no earlier key is left; returns the own one, and a revision."""
        if not lease:
            lease, _ = await leases.grant(self._store, _SESSION_S)
        key = check_writable(b"%s/%x" % (name, lease))
        # In a task of its own, so that its outcome gets known even if the caller leaves.
        entering = self._tasks.start(self._put_key(key, lease, value))
        try:
            await asyncio.wait((entering,), timeout=self._store.client.settings.timeout_s)
            if not entering.done():
                raise StatusError(statuses.TIMED_OUT)
            created = entering.result().create_revision
            while True:
                with statuses.after_effect():
                    found = await self._store.read_range(
                        EtcdRange(*_contenders(name), keys_only=True)
                    )
                own = next((pair for pair in found.pairs if pair.key == key), None)
                if own is None or own.create_revision != created:
                    raise StatusError(lost)
                earlier = [pair for pair in found.pairs if pair.create_revision < created]
                if not earlier:
                    return own, found.revision
                with contextlib.suppress(CompactedError):
                    last = max(earlier, key=_CREATED)
                    await self._store.events((last.key, None), found.revision, waits=True)
        except BaseException:
            self._tasks.start(self._delete_key(name, entering))
            raise

    async def _put_key(self, key: bytes, lease: int, value: bytes) -> EtcdKeyValue:
        """Put the key, also if it exists: an earlier call must then no longer withdraw it."""
        steps = EtcdPut(key, value, lease), EtcdRange(key, keys_only=True)
        done = await self._store.submit(EtcdTxn((), steps), _OUTAGE_S)
        own: EtcdKeyValue = done.results[-1].pairs[0]
        return own

    async def _delete_key(self, name: bytes, entering: asyncio.Task[EtcdKeyValue]) -> None:
        """Delete the key of a call that has failed, unless another call may have won with it."""
        with contextlib.suppress(RayconsError, StatusError):  # it ends with its lease
            own = await entering
            removal: EtcdDelete | EtcdTxn = EtcdDelete(own.key)
            if own.version > 1:  # an earlier call has made it: only if it still waits
                is_first = EtcdCompare(
                    *_contenders(name),
                    CompareTarget.CREATE_REVISION,
                    Relation.GREATER,
                    own.create_revision - 1,
                )
                removal = EtcdTxn((is_first,), (), (removal,))
            same = EtcdCompare(
                own.key, None, CompareTarget.MOD_REVISION, Relation.EQUAL, own.mod_revision
            )
            await self._store.submit(EtcdTxn((same,), (removal,)), _OUTAGE_S)

    async def _if_created(
        self, key: bytes, revision: int, step: EtcdPut | EtcdDelete
    ) -> EtcdTxnResult:
        same = EtcdCompare(
            check_writable(key), None, CompareTarget.CREATE_REVISION, Relation.EQUAL, revision
        )
        done: EtcdTxnResult = await self._store.submit(EtcdTxn((same,), (step,)))
        return done


def _contenders(name: bytes) -> Span:
    return name + b"/", after_prefix(name + b"/")


def _leader(request: Message) -> Message:
    if not request.HasField("leader"):
        raise StatusError(statuses.NO_LEADER_KEY)
    return request.leader
