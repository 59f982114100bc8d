"""The service KV.

Plain puts and reads of one key are most of the load. They get no task, only a callback, which takes
a third of the time.
"""

from __future__ import annotations

from asyncio import Future
from collections.abc import Iterator
from functools import partial
from typing import Any

from msgspec.structs import replace

from raycons.errors import RayconsError
from raycons.etcd import statuses
from raycons.etcd.calls import Tasks, parsed
from raycons.etcd.identity import Identity
from raycons.etcd.ranges import fill_pair, fill_range, query_for, span_of
from raycons.etcd.schema import Message, message
from raycons.etcd.server.contract import Call, Code, StatusError
from raycons.etcd.steps import remove_for, set_for, transaction_for
from raycons.etcd.store import Store
from raycons.machines.kv.commands import Failed, Put
from raycons.machines.kv.etcd.messages import (
    Postponed,
    Removed,
    Retire,
    SetDone,
    Show,
    Shown,
    Transact,
    Transacted,
)
from raycons.member.protocol import ReadLevel

MAX_REQUEST_BYTES = 3 * 512 * 1024  # etcd's default

_RangeRequest, _RangeResponse = message("RangeRequest"), message("RangeResponse")
_PutRequest, _PutResponse = message("PutRequest"), message("PutResponse")
_DeleteResponse = message("DeleteRangeResponse")
_TxnResponse = message("TxnResponse")

_UNREADABLE = statuses.own(
    Code.UNKNOWN, "the changes were made, but what they should return could not be read any more"
)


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
        step = set_for(parsed(_PutRequest, data), self._limits)
        if step.lease or step.previous or step.keep_value or step.keep_lease:
            self._tasks.serve(call, self._put(Transact((), (step,))))
        else:
            done = self._client.begin(Put(step.key, step.value)).done
            done.add_done_callback(partial(self._plainly_put, call))

    def _plainly_put(self, call: Call, done: Future[Any]) -> None:
        result = _result(call, done)
        if result is not None:
            call.reply(self._header(result.revision))

    async def _put(self, transaction: Transact) -> bytes:
        done = await self._store.submit(transaction)
        response = _PutResponse()
        _fill_put(response, done.results[0])
        return self._with_header(response, done.revision)

    async def delete_range(self, call: Call, request: Message) -> bytes:
        """DeleteRange."""
        _check_size(request)
        done = await self._store.submit(Transact((), (remove_for(request),)))
        response = _DeleteResponse()
        await self._fill_delete(response, request, done.results[0])
        return self._with_header(response, done.revision)

    async def txn(self, call: Call, request: Message) -> bytes:
        """Txn."""
        transaction = transaction_for(request, self._limits, self._most_ops)
        _check_size(request)
        done: Transacted = await self._store.submit(transaction)
        response = _TxnResponse()
        await self._fill_txn(response, request, iter(done.succeeded), iter(done.results))
        return self._with_header(response, done.revision)

    async def compact(self, call: Call, request: Message) -> bytes:
        """Compact."""
        done = await self._store.submit(Retire(request.revision))
        if request.physical:
            await self._store.sweep()
        return self._header(done.revision)

    def _with_header(self, response: Message, revision: int) -> bytes:
        encoded: bytes = response.SerializeToString()
        return self._header(revision) + encoded

    async def _fill_txn(
        self, response: Message, request: Message, succeeded: Iterator[bool], results: Iterator[Any]
    ) -> None:
        response.succeeded = next(succeeded)
        for op in request.success if response.succeeded else request.failure:
            which = op.WhichOneof("which")
            asked = getattr(op, which)
            answer = getattr(response.responses.add(), which.replace("request", "response"))
            answer.header.SetInParent()
            if which == "request_txn":
                await self._fill_txn(answer, asked, succeeded, results)
                continue
            result = next(results)
            answer.header.revision = result.revision
            if which == "request_put":
                _fill_put(answer, result)
            elif which == "request_range":
                fill_range(answer, asked, await self._shown(query_for(asked), result))
            else:
                await self._fill_delete(answer, asked, result)

    async def _fill_delete(self, response: Message, request: Message, done: Removed) -> None:
        if done.previous is not None:
            found = await self._shown(Show(*span_of(request)), done.previous)
            for pair in found.pairs:
                fill_pair(response.prev_kvs.add(), pair)
            response.deleted = len(found.pairs)
        elif done.erasure is not None:
            response.deleted = await self._store.deleted(done.erasure)
        else:
            response.deleted = done.deleted

    async def _shown(self, asked: Show, result: Shown | Postponed) -> Shown:
        """The pairs of a step, also if the transaction has left them to be read afterwards."""
        if isinstance(result, Shown):
            return result
        try:
            return await self._store.show(replace(asked, revision=result.at))
        except StatusError as error:
            raise StatusError(_UNREADABLE) from error
        except RayconsError as error:  # it must not say that nothing was done
            raise StatusError(statuses.TIMED_OUT) from error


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


def _fill_put(response: Message, done: SetDone) -> None:
    if done.previous is not None:
        fill_pair(response.prev_kv, done.previous)


def _check_size(request: Message) -> None:
    if request.ByteSize() > MAX_REQUEST_BYTES:
        raise StatusError(statuses.TOO_LARGE)
