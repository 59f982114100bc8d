"""Steps of a transaction that change a queue together with keys; made by `queue.op`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from raycons.errors import BadArgument
from raycons.features.kv.queue_steps import QueueTxnStep
from raycons.features.queues.builder import HasItemId, QueueOperationBuilder, item_id_of
from raycons.features.queues.finishing import begin_finish, failure_outcome, stored_result
from raycons.features.queues.items import AsyncItem
from raycons.runtime.state_machines.kv.queues.messages import (
    Disposition,
    Enqueued,
    FinishItems,
    QueueStep,
    RetryOrDiscard,
)
from raycons.util.formatting import brief

if TYPE_CHECKING:
    from raycons.features.queues.blocking import Item


class QueueSteps[V]:
    """Builds steps for `kv.txn()`, which take the same arguments as the queue and item methods."""

    def __init__(self, builder: QueueOperationBuilder[V]) -> None:
        self._builder = builder

    def put(
        self,
        value: V,
        *,
        key: str | None = None,
        priority: int = 0,
        after: float = 0.0,
        expires: float | None = None,
    ) -> QueueTxnStep:
        """Add an item; its result is the item's id, for `queue.ticket`."""
        builder = self._builder
        put = builder.put(value, key, builder.enqueue_options(priority, after, expires))
        return QueueTxnStep(put, builder.cluster, first_id)

    def done(self, item: AsyncItem[V] | Item[V], result: Any = None) -> QueueTxnStep:
        """Remove an item that this program has taken; its result is None.

        If another program has taken the item since, the transaction raises LockLost and changes
        nothing.
        """
        taken: Any = getattr(item, "asynchronous", item)
        if not isinstance(taken, AsyncItem) or taken._source.builder.label != self._builder.label:
            raise BadArgument(f"{brief(item)} was not taken from queue {self._builder.name!r}")
        return _FinishStep(taken, stored_result(taken, result, self._builder))

    def discard(self, item: HasItemId | int) -> QueueTxnStep:
        """Delete an item that nobody has taken; its result is the number of deleted items."""
        discard = RetryOrDiscard(self._builder.label, (item_id_of(item),), retry=False)
        return QueueTxnStep(discard, self._builder.cluster, lambda settled: int(settled.items))


class _FinishStep(QueueTxnStep):
    """Finishes an item, whose claim is known only at the commit: it may be resumed then."""

    def __init__(self, item: AsyncItem[Any], result: bytes | None) -> None:
        self._item, self._result = item, result
        super().__init__(self._finish(0, 0), item._source.builder.cluster, lambda finished: None)

    def _finish(self, lease: int, number: int) -> FinishItems:
        return FinishItems(lease, (number,), Disposition.DONE, (self._result,))

    async def prepare(self) -> QueueStep:
        self._item.check_loop()
        await self._item.resume()
        return self._finish(*self._item.claim.id)

    def on_applied(self) -> None:
        item = self._item  # the transaction has ended its claim
        item.finished, item._may_resume = True, False
        if item._is_held:
            item._is_held = False
            item._claim_session.forget(item._claim)

    def on_unknown_outcome(self) -> None:
        # The end of a `with` block must not remove the item without the keys' changes.
        if not self._item.finished:
            error = "the outcome of the transaction that finished it was unknown"
            begin_finish([self._item], failure_outcome(error))


def first_id(enqueued: Enqueued) -> int:
    """The id of the first item of an `Enqueue`, or of the earlier item with its key."""
    return dict(enqueued.known).get(0, enqueued.first)
