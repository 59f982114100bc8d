"""Turns the results of a transaction into its response."""

from typing import Any

from msgspec.structs import replace

from raycons.errors import RayconsError
from raycons.features.etcd import statuses
from raycons.features.etcd.ranges import fill_pair, fill_range, query_for
from raycons.features.etcd.schema import Message
from raycons.features.etcd.server.contract import Code, StatusError
from raycons.features.etcd.steps import delete_steps
from raycons.features.etcd.store import MAX_RANGE_BYTES, EtcdStore
from raycons.runtime.state_machines.kv.etcd.messages import (
    EtcdRange,
    EtcdRangeResult,
    EtcdTxnResult,
    RangeDeferred,
)
from raycons.runtime.state_machines.kv.mvcc.ranges import pairs_bytes


class TxnResponseBuilder:
    """Each method takes the next results, and sets the fields of a response except its header.

    They return the revision for that header. The transaction has taken effect, so none of their
    errors says that nothing was done.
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
        """For a put."""
        done = next(self._results)
        if done.previous is not None:
            fill_pair(response.prev_kv, done.previous)
        return int(done.revision)

    async def range(self, response: Message, request: Message) -> int:
        """For a range."""
        done = next(self._results)
        fill_range(response, request, await self._range_result(query_for(request), done))
        return int(done.revision)

    async def delete(self, response: Message, request: Message) -> int:
        """For a deletion."""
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
