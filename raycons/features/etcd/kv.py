"""The service KV."""

from collections.abc import Awaitable, Callable

from raycons.features.etcd import statuses
from raycons.features.etcd.calls import GatewayTasks, parse_message
from raycons.features.etcd.fast_path import (
    PutResponder,
    RangeResponder,
    parse_simple_key,
    parse_simple_put,
)
from raycons.features.etcd.identity import GatewayIdentity
from raycons.features.etcd.ranges import fill_range, query_for
from raycons.features.etcd.results import TxnResponseBuilder
from raycons.features.etcd.schema import Message, message_class
from raycons.features.etcd.server.contract import Call, StatusError
from raycons.features.etcd.statuses import after_effect
from raycons.features.etcd.steps import (
    compares_hidden_values,
    delete_steps,
    put_step,
    transaction_for,
)
from raycons.features.etcd.store import EtcdStore
from raycons.runtime.client.names import INTERNAL
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.state_machines.kv.commands import Put
from raycons.runtime.state_machines.kv.etcd.messages import (
    HIDDEN,
    HIDES_FROM_FORMAT,
    EtcdCompact,
    EtcdPut,
    EtcdRange,
    EtcdTxn,
)

MAX_REQUEST_BYTES = 3 * 512 * 1024  # etcd's default
_LINEARIZABLE = ReadLevel.LINEARIZABLE

_RangeRequest, _RangeResponse = message_class("RangeRequest"), message_class("RangeResponse")
_PutRequest, _PutResponse = message_class("PutRequest"), message_class("PutResponse")
_DeleteResponse = message_class("DeleteRangeResponse")
_TxnResponse = message_class("TxnResponse")


class KvService:
    """Ranges, puts, deletions, transactions and compactions."""

    def __init__(
        self, store: EtcdStore, identity: GatewayIdentity, tasks: GatewayTasks, most_ops: int
    ) -> None:
        self._store = store
        self._client = store.client
        self._limits = store.client.settings
        self._header = identity.header
        self._tasks = tasks
        self._most_ops = most_ops
        self._plain_bytes = min(self._limits.max_key_bytes, self._limits.max_value_bytes)

    def range(self, call: Call, data: bytes) -> None:
        """Range."""
        key = parse_simple_key(data)
        if key is None or key.startswith(HIDDEN):
            self._tasks.serve(call, self._range(parse_message(_RangeRequest, data)))
        else:
            self._client.begin_read(
                EtcdRange(key), _LINEARIZABLE, None, RangeResponder(call, self._header)
            )

    async def _range(self, request: Message) -> bytes:
        found = await self._store.read_range(query_for(request), serializable=request.serializable)
        response = _RangeResponse()
        fill_range(response, request, found)
        return self._with_header(response, found.revision)

    def put(self, call: Call, data: bytes) -> None:
        """Put."""
        put = parse_simple_put(data)
        if put is None or len(data) > self._plain_bytes or put.key.startswith(INTERNAL):
            request = parse_message(_PutRequest, data)
            step = put_step(request, self._limits)
            if step != EtcdPut(step.key, step.value):
                work = self._transact(
                    EtcdTxn((), (step,)), request, _PutResponse(), TxnResponseBuilder.put
                )
                self._tasks.serve(call, work)
                return
            put = Put(step.key, step.value)
        self._client.begin(put, None, PutResponder(call, self._header))

    async def delete_range(self, call: Call, request: Message) -> bytes:
        """DeleteRange."""
        transaction = EtcdTxn((), (*delete_steps(request),))
        return await self._transact(
            transaction, request, _DeleteResponse(), TxnResponseBuilder.delete
        )

    async def txn(self, call: Call, request: Message) -> bytes:
        """Txn."""
        transaction = transaction_for(request, self._limits, self._most_ops)
        hides = (self._client.routing.version or 0) >= HIDES_FROM_FORMAT
        if not hides and compares_hidden_values(transaction):
            raise StatusError(statuses.HIDDEN_VALUE)
        return await self._transact(transaction, request, _TxnResponse(), TxnResponseBuilder.txn)

    async def _transact(
        self,
        transaction: EtcdTxn,
        request: Message,
        response: Message,
        fill: Callable[[TxnResponseBuilder, Message, Message], Awaitable[int]],
    ) -> bytes:
        if request.ByteSize() > MAX_REQUEST_BYTES:
            raise StatusError(statuses.TOO_LARGE)
        done = await self._store.submit(transaction)
        await fill(TxnResponseBuilder(self._store, done), response, request)
        return self._with_header(response, done.revision)

    async def compact(self, call: Call, request: Message) -> bytes:
        """Compact."""
        done = await self._store.submit(EtcdCompact(request.revision))
        if request.physical:
            with after_effect():
                await self._store.wait_for_sweep()
        return self._header(done.revision)

    def _with_header(self, response: Message, revision: int) -> bytes:
        encoded: bytes = response.SerializeToString()
        return self._header(revision) + encoded
