"""The service KV."""

from collections.abc import Awaitable, Callable
from typing import Any

from msgspec.structs import replace

from raycons.errors import RayconsError
from raycons.features.etcd import statuses
from raycons.features.etcd.calls import GatewayTasks, parse_message
from raycons.features.etcd.fast_path import (
    PutResponder,
    RangeResponder,
    parse_simple_key,
    parse_simple_put,
)
from raycons.features.etcd.identity import GatewayIdentity
from raycons.features.etcd.ranges import fill_pair, fill_range, query_for
from raycons.features.etcd.schema import Message, message_class
from raycons.features.etcd.server.contract import Call, Code, StatusError
from raycons.features.etcd.statuses import after_effect
from raycons.features.etcd.steps import (
    compares_hidden_values,
    delete_steps,
    put_step,
    transaction_for,
)
from raycons.features.etcd.store import MAX_RANGE_BYTES, EtcdStore
from raycons.runtime.client.names import INTERNAL
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.state_machines.kv.commands import Put
from raycons.runtime.state_machines.kv.etcd.messages import (
    HIDDEN,
    HIDES_FROM_FORMAT,
    EtcdCompact,
    EtcdPut,
    EtcdRange,
    EtcdRangeResult,
    EtcdTxn,
    EtcdTxnResult,
    RangeDeferred,
)
from raycons.runtime.state_machines.kv.mvcc.ranges import pairs_bytes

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
        self._header, self._response = identity.header, identity.response
        self._tasks = tasks
        self._most_ops = most_ops
        self._plain_bytes = min(self._limits.max_key_bytes, self._limits.max_value_bytes)

    def range(self, call: Call, data: bytes) -> None:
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
        return self._response(found.revision, response)

    def put(self, call: Call, data: bytes) -> None:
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
        transaction = EtcdTxn((), (*delete_steps(request),))
        return await self._transact(
            transaction, request, _DeleteResponse(), TxnResponseBuilder.delete
        )

    async def txn(self, call: Call, request: Message) -> bytes:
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
        return self._response(done.revision, response)

    async def compact(self, call: Call, request: Message) -> bytes:
        done = await self._store.submit(EtcdCompact(request.revision))
        if request.physical:
            with after_effect():
                await self._store.wait_for_sweep()
        return self._header(done.revision)


class TxnResponseBuilder:
    """Turns the results of a transaction into its response.

    Each method takes the next results, and sets the fields of a response except its header. They
    return the revision for that header. The transaction has taken effect, so none of their errors
    says that nothing was done.
    """

    def __init__(self, store: EtcdStore, done: EtcdTxnResult) -> None:
        self._store = store
        self._succeeded = iter(done.succeeded)
        self._results: Any = iter(done.results)
        self._room_bytes = MAX_RANGE_BYTES

    async def txn(self, response: Message, request: Message) -> int:
        """For a transaction; an inner one has no revision."""
        fill = {"txn": self.txn, "put": self.put, "range": self.range, "delete_range": self.delete}
        response.succeeded = next(self._succeeded)
        for op in request.success if response.succeeded else request.failure:
            kind = op.WhichOneof("which").removeprefix("request_")
            answer = getattr(response.responses.add(), f"response_{kind}")
            answer.header.revision = await fill[kind](answer, getattr(op, f"request_{kind}"))
        return 0

    async def put(self, response: Message, request: Message) -> int:
        done = next(self._results)
        if done.previous is not None:
            fill_pair(response.prev_kv, done.previous)
        return int(done.revision)

    async def range(self, response: Message, request: Message) -> int:
        done = next(self._results)
        fill_range(response, request, await self._range_result(query_for(request), done))
        return int(done.revision)

    async def delete(self, response: Message, request: Message) -> int:
        for step in delete_steps(request):
            done = next(self._results)
            if done.previous is not None:
                found = await self._range_result(EtcdRange(step.key, step.end), done.previous)
                for pair in found.pairs:
                    fill_pair(response.prev_kvs.add(), pair)
                response.deleted += len(found.pairs)
            elif done.deletion is not None:
                response.deleted += await self._store.deleted_count(done.deletion)
            else:
                response.deleted += done.deleted
        return int(done.revision)

    async def _range_result(
        self, asked: EtcdRange, result: EtcdRangeResult | RangeDeferred
    ) -> EtcdRangeResult:
        """The pairs of a step, also if the transaction has left them to be read afterwards."""
        if isinstance(result, EtcdRangeResult):
            return result
        try:
            found = await self._store.read_range(replace(asked, revision=result.at))
        except StatusError as error:
            raise _unreadable_error(error.status.text) from error
        except RayconsError as error:
            raise StatusError(statuses.TIMED_OUT) from error
        self._room_bytes -= pairs_bytes(found)
        if self._room_bytes < 0:
            raise _unreadable_error(f"they have more than {MAX_RANGE_BYTES} bytes")
        return found


def _unreadable_error(why: str) -> StatusError:
    text = f"the request has taken effect, but its pairs cannot be returned ({why})"
    return StatusError(statuses.custom_status(Code.UNKNOWN, text))
