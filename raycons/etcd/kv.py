"""The service KV.

Plain puts and reads of one key are most of the load. They get no task, only a callback, which takes
a third of the time.
"""

from __future__ import annotations

from asyncio import Future
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from raycons.errors import RayconsError
from raycons.etcd import statuses
from raycons.etcd.calls import Tasks, parsed
from raycons.etcd.identity import Identity
from raycons.etcd.ranges import fill_range, query_for
from raycons.etcd.results import Results
from raycons.etcd.schema import Message, message
from raycons.etcd.server.contract import Call, StatusError
from raycons.etcd.statuses import after_effect
from raycons.etcd.steps import removals_for, set_for, transaction_for
from raycons.etcd.store import Store
from raycons.machines.kv.commands import Failed, Put
from raycons.machines.kv.etcd.messages import (
    Retire,
    Show,
    Shown,
    Transact,
)
from raycons.member.protocol import ReadLevel

MAX_REQUEST_BYTES = 3 * 512 * 1024  # etcd's default

_RangeRequest, _RangeResponse = message("RangeRequest"), message("RangeResponse")
_PutRequest, _PutResponse = message("PutRequest"), message("PutResponse")
_DeleteResponse = message("DeleteRangeResponse")
_TxnResponse = message("TxnResponse")


class KeyValues:
    """Ranges, puts, deletions, transactions and compactions."""

    def __init__(self, store: Store, identity: Identity, tasks: Tasks, most_ops: int) -> None:
        self._store = store
        self._client = store.client
        self._limits = store.client.settings
        self._header = identity.header
        self._tasks = tasks
        self._most_ops = most_ops

    def range(self, call: Call, data: bytes) -> None:
        """Range."""
        request = parsed(_RangeRequest, data)
        asked = query_for(request)
        if asked.end is None and not request.serializable:
            done = self._client.begin_read(asked, ReadLevel.LINEARIZABLE).done
            done.add_done_callback(partial(self._one_read, call, request))
        else:
            self._tasks.serve(call, self._range(request, asked))

    def _one_read(self, call: Call, request: Message, done: Future[Shown]) -> None:
        found = _result(call, done)
        if found is not None:
            call.reply(self._range_response(request, found))

    async def _range(self, request: Message, asked: Show) -> bytes:
        found = await self._store.show(asked, serializable=request.serializable)
        return self._range_response(request, found)

    def _range_response(self, request: Message, found: Shown) -> bytes:
        response = _RangeResponse()
        fill_range(response, request, found)
        return self._with_header(response, found.revision)

    def put(self, call: Call, data: bytes) -> None:
        """Put."""
        request = parsed(_PutRequest, data)
        step = set_for(request, self._limits)
        if step.lease or step.previous or step.keep_value or step.keep_lease:
            work = self._transact(Transact((), (step,)), request, _PutResponse(), Results.put)
            self._tasks.serve(call, work)
        else:
            done = self._client.begin(Put(step.key, step.value)).done
            done.add_done_callback(partial(self._plainly_put, call))

    def _plainly_put(self, call: Call, done: Future[Any]) -> None:
        result = _result(call, done)
        if result is not None:
            call.reply(self._header(result.revision))

    async def delete_range(self, call: Call, request: Message) -> bytes:
        """DeleteRange."""
        transaction = Transact((), (*removals_for(request),))
        return await self._transact(transaction, request, _DeleteResponse(), Results.delete)

    async def txn(self, call: Call, request: Message) -> bytes:
        """Txn."""
        transaction = transaction_for(request, self._limits, self._most_ops)
        return await self._transact(transaction, request, _TxnResponse(), Results.txn)

    async def _transact(
        self,
        transaction: Transact,
        request: Message,
        response: Message,
        fill: Callable[[Results, Message, Message], Awaitable[int]],
    ) -> bytes:
        if request.ByteSize() > MAX_REQUEST_BYTES:
            raise StatusError(statuses.TOO_LARGE)
        done = await self._store.submit(transaction)
        await fill(Results(self._store, done), response, request)
        return self._with_header(response, done.revision)

    async def compact(self, call: Call, request: Message) -> bytes:
        """Compact."""
        done = await self._store.submit(Retire(request.revision))
        if request.physical:
            with after_effect():
                await self._store.sweep()
        return self._header(done.revision)

    def _with_header(self, response: Message, revision: int) -> bytes:
        encoded: bytes = response.SerializeToString()
        return self._header(revision) + encoded


def _result(call: Call, done: Future[Any]) -> Any:
    """The result of an operation; None after ending the call with its error."""
    try:
        result = done.result()
    except RayconsError as error:
        call.end(statuses.of_error(error))
        return None
    if type(result) is Failed:
        call.end(statuses.of_failure(result))
        return None
    return result
