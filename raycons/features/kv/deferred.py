"""Waits for large operations, which take effect at once but which members finish later.

For example, the deletion of a long range returns the number of deleted keys, which is known only
when the members have removed them all.
"""

import asyncio
from math import inf
from typing import Any

import msgspec

from raycons.errors import NotApplied, OutcomeUnknown, Unreachable
from raycons.runtime.client.claims.leases import RETRY_S, is_transient
from raycons.runtime.client.shell import QUESTION_S, AsyncClient
from raycons.runtime.member.clock import boottime
from raycons.runtime.state_machines.kv.commands import (
    Delete,
    DeleteDeferred,
    DeleteDone,
    Txn,
    TxnDone,
)
from raycons.runtime.state_machines.kv.coordination import (
    DeferredWrite,
    FencedWrite,
    GetDeletedCount,
)

LONG = 1000  # steps of a transaction

_IDLE_ANSWERS = 4  # in sequence without another deletion, each after `LONG_POLL_S`
_MIN_TIMEOUT_S = 0.001  # of a timeout


def should_defer(operation: Any) -> bool:
    """Whether members should leave for later what takes them long: ranges, and very many puts."""
    match operation:
        case Delete(_, end):
            return end is not None
        case Txn(_, then, otherwise):
            steps = (*then, *otherwise)
            return len(steps) > LONG or any(map(should_defer, steps))
        case FencedWrite(_, guarded):
            return should_defer(guarded)
        case _:
            return False


async def commit_uncounted(client: AsyncClient, txn: Txn) -> bool:
    """Carry out a transaction without waiting for the numbers of the keys that it deletes.

    Returns whether its conditions held.
    """
    return bool((await client.submit(DeferredWrite(txn))).succeeded)


async def with_deleted_counts(client: AsyncClient, done: Any, deadline: float) -> Any:
    """The result of an operation, after the numbers of all keys that it deleted are known.

    Raises:
        OutcomeUnknown: they are not known at `deadline`.
    """
    match done:
        case DeleteDeferred(revision, deletion):
            return DeleteDone(revision, await _deleted_count(client, deletion, deadline))
        case TxnDone(_, _, results) if any(
            isinstance(result, DeleteDeferred) for result in results
        ):
            counted = [await with_deleted_counts(client, result, deadline) for result in results]
            return msgspec.structs.replace(done, results=tuple(counted))
        case _:
            return done


async def _deleted_count(client: AsyncClient, deletion: int, deadline: float) -> int:
    known, idle = -1, 0
    while idle < _IDLE_ANSWERS:
        try:
            left_s = max(deadline - boottime(), _MIN_TIMEOUT_S)
            counted = await client.ask(GetDeletedCount(deletion), min(left_s, QUESTION_S))
        except NotApplied as error:
            is_lasting = not is_transient(error) or isinstance(error, Unreachable)
            if is_lasting or not boottime() < deadline < inf:
                raise _uncounted_error(error) from error
            await asyncio.sleep(RETRY_S)
            continue
        if counted.finished:
            return int(counted.deleted)
        idle = idle + 1 if counted.deleted == known else 0
        known = counted.deleted
    raise _uncounted_error("the members do not remove them; perhaps their disks are full: compact")


def _uncounted_error(reason: object) -> OutcomeUnknown:
    make = OutcomeUnknown.timed_out if isinstance(reason, TimeoutError) else OutcomeUnknown
    return make(f"all keys in the range were deleted, but their number is unknown: {reason}")
