"""Transactions that change queues together with keys; `queues.steps` builds their steps."""

import asyncio
from collections.abc import Callable, Sequence
from math import inf
from typing import Any, NamedTuple

from raycons.errors import BadArgument, OutcomeUnknown
from raycons.features.kv.deferred import should_defer, with_deleted_counts
from raycons.features.kv.fencing import Holdable, fenced_with_resume
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.clock import boottime
from raycons.runtime.state_machines.kv.commands import Txn
from raycons.runtime.state_machines.kv.coordination import DeferredWrite
from raycons.runtime.state_machines.kv.queues.messages import (
    QueueStep,
    QueueTransaction,
    QueueTransactionDone,
)


class QueueTxnStep:
    """A step on a queue of the cluster with the uuid `cluster`; made by `queue.op`."""

    def __init__(
        self, operation: QueueStep, cluster: str, result: Callable[[Any], int | None]
    ) -> None:
        self.operation = operation
        self.cluster = cluster
        self.result = result  # for the user, from that of the operation

    async def prepare(self) -> QueueStep:
        """The operation to send now."""
        return self.operation

    def on_applied(self) -> None:
        """The transaction has taken the branch with this step."""

    def on_unknown_outcome(self) -> None:
        """The outcome of the transaction is unknown."""


class TxnWithQueueSteps(NamedTuple):
    """A transaction, and the steps on queues of its branches."""

    txn: Txn
    then: Sequence[QueueTxnStep]
    otherwise: Sequence[QueueTxnStep]

    async def write(
        self, client: AsyncClient, holding: Holdable | None, timeout: float | None
    ) -> QueueTransactionDone:
        """Carry it out, if `holding` is None or held."""
        steps = (*self.then, *self.otherwise)
        if client.cluster and any(step.cluster not in ("", client.cluster) for step in steps):
            raise BadArgument("the queue and the keys of a transaction are in different clusters")
        inner: Any = self.txn
        if holding is not None:
            inner, timeout = await fenced_with_resume(self.txn, holding, client.cluster, timeout)
        begun = boottime()
        together = QueueTransaction(
            DeferredWrite(inner) if should_defer(inner) else inner,
            tuple([await step.prepare() for step in self.then]),
            tuple([await step.prepare() for step in self.otherwise]),
        )
        try:
            answer: QueueTransactionDone = await client.submit(together, timeout)
        except OutcomeUnknown, asyncio.CancelledError:
            for step in steps:
                step.on_unknown_outcome()
            raise
        for step in self.then if answer.done.succeeded else self.otherwise:
            step.on_applied()
        done = await with_deleted_counts(client, answer.done, begun + (timeout or inf))
        return QueueTransactionDone(done, answer.results)
