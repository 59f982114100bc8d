"""All exceptions of raycons.

The error of an operation shows which of three things happened, because each needs another reaction:

- `NotApplied`: the operation had no effect; you can repeat it.
- `OutcomeUnknown`: it may have taken effect, or may still do so; read before you repeat it.
- `Refused`: the store's rules do not allow it, and it had no effect; repeating it does not help.

If the client tried an operation several times, the error covers all attempts.

An error that is raised because a time ran out is also a `TimeoutError`, and so an `OSError`. That
says nothing about the effect: a write may still take effect after `OutcomeUnknown`.
"""

from __future__ import annotations

import functools
import math
import queue
from contextlib import suppress
from typing import Any, Self, cast

from raycons.compatibility.constructors import LateConstructor, former_class
from raycons.formatting import brief, shortened
from raycons.numeric import real_number

LONGEST_MESSAGE = 2000  # characters


class RayconsError(Exception):
    """Base of all exceptions of raycons."""

    def __init__(self, *args: object) -> None:
        # Messages repeat arguments, which can have any length.
        short = (shortened(arg, LONGEST_MESSAGE) if isinstance(arg, str) else arg for arg in args)
        super().__init__(*short)

    @classmethod
    def timed_out(cls, *args: object) -> Self:
        """@private An error of this class that is also a `TimeoutError`."""
        kind: type = cls
        return cast("Self", _with_timeout(kind)(*args))


@functools.cache
def _with_timeout(kind: type[RayconsError]) -> type[RayconsError]:
    """A subclass of `kind` and of `TimeoutError`. It has the name of `kind`, for tracebacks."""
    if TimeoutError in kind.__mro__:
        return kind

    def reduce(self: RayconsError) -> tuple[Any, ...]:
        # Earlier releases have no `timed_out`, and read a plain error of this kind.
        return LateConstructor(getattr, kind, "timed_out", kind), self.args, vars(self)

    named = {"__module__": kind.__module__, "__doc__": kind.__doc__, "__reduce__": reduce}
    return type(kind.__name__, (kind, TimeoutError), named)


# --- the three outcomes of an operation -----------------------------------------------------------


class NotApplied(RayconsError):
    """The operation had no effect."""


class OutcomeUnknown(RayconsError):
    """The operation may have taken effect, or may still do so; read before you repeat it."""


class Refused(RayconsError):
    """The store's rules do not allow the operation; it had no effect."""


class Overloaded(NotApplied):
    """A queue is full; try again after a pause, or with fewer operations in flight."""


class NoRoom(NotApplied):
    """The members' disks are nearly full; delete data and compact, or enlarge the disks."""


class Conflict(NotApplied):
    """A concurrent transaction changed the same data; run this one again."""


class Unavailable(NotApplied):
    """The operation could not be carried out within the timeout, and had no effect."""


class Unreachable(Unavailable):
    """No member can be found from this process, and waiting does not change that."""


class Closed(NotApplied):
    """The handle was closed, or the cluster stopped, before the operation was sent."""


class WrongEventLoop(NotApplied, RuntimeError):
    """A handle of `raycons.aio` was used on a different event loop; nothing was sent."""


class Unsupported(Refused):
    """The cluster's protocol does not support this; the message names one that does."""


class Compacted(Refused):
    """The requested revision was compacted."""


class FutureRevision(Refused):
    """The requested revision is in the future."""


class ValueTooLarge(Refused):
    """An append would exceed the limit for values; nothing was appended."""


class LockLost(Refused):
    """This program has lost its lock; a write that depends on it was refused."""


class LeaseEnded(Refused):
    """The lease has ended and its keys were deleted; nothing was written."""


class NotHeld(Refused, RuntimeError):
    """This program does not hold the lock that it released, or used for a write."""


class QueueEmpty(NotApplied, queue.Empty, TimeoutError):
    """The queue had no free item within the timeout."""


class ItemFailed(RayconsError):
    """An item of a queue has failed or expired, or was discarded; it has no result."""


class ResultGone(RayconsError):
    """An item has left its queue, and the cluster no longer keeps its result, or never did."""


class Deadlock(Refused, RuntimeError):
    """The method or step would wait for itself forever; the message names the circle."""


class ConfigurationChanged(Refused):
    """Another change of the members came first, so this one was not made."""


class ChangeInProgress(Refused):
    """Another membership change has not finished."""


class NoSuchMember(Refused):
    """The cluster has no member with this id."""


class LastVoter(Refused):
    """The change would leave the cluster without a voter."""


class CommitUnfinished(OutcomeUnknown):
    """The transaction is committed; a database that did not answer commits its part later."""


class PartlyCommitted(OutcomeUnknown):
    """One database did not end the transaction as the others; the message says what to compare."""


class SessionExpired(OutcomeUnknown):
    """The session expired while the operation was in progress."""


# --- parallel maps --------------------------------------------------------------------------------


class UnitFailed(RayconsError):
    """An input of a parallel map killed its workers, or raised what this program cannot read."""


class RowsFailed(RayconsError):
    """A `map_batches` has written all rows but some, which its `failed()` lists."""


class OutputUnreachable(RayconsError):
    """The file system or the bucket of an output has failed or refused. It may work later."""


class FileChanged(RayconsError):
    """An input file was changed or deleted after it was listed. The next run lists it anew."""


class FileDamaged(RayconsError):
    """An input file does not hold the rows that were asked for. Another attempt fails alike."""


class FileUnreachable(RayconsError):
    """The file system or the bucket of an input has failed or refused. It may work later."""


# --- raised by the function of a map or a queue ---------------------------------------------------


class GiveUp(RayconsError):
    """Raise this for an error that no attempt will mend: the unit or item fails at once."""


class RetryAfter(RayconsError):
    """Raise this to run the unit or item again after so many seconds, at no cost of an attempt.

    >>> RetryAfter("30").seconds  # as in the header Retry-After
    30.0
    """

    def __init__(self, seconds: float | str) -> None:
        number = real_number(seconds)
        if isinstance(seconds, str):
            with suppress(ValueError):
                number = float(seconds)
        if number is None or not 0 <= number < math.inf:
            raise BadArgument(
                f"RetryAfter got {brief(seconds)}; give a number of seconds from 0 on"
            )
        super().__init__(number)
        self.seconds = number


# --- arguments ------------------------------------------------------------------------------------


class PythonMismatch(RayconsError):
    """Stored code is from another version of Python, and would crash this one.

    Store it again with this Python, or define its class in the program that reads it.
    """


class BadArgument(RayconsError, ValueError):
    """An argument or a value is invalid; the cluster did not store it."""


class BadValueType(BadArgument, TypeError):
    """The handle's codec cannot encode a value; without a codec, values must be bytes."""


class BatchCancelled(BadArgument):
    """The batch was cancelled, so the next result will not come; `retry` goes on with it."""

    def __reduce__(self) -> tuple[Any, ...]:
        return former_class("raycons.batches.description:Cancelled"), self.args, vars(self)


class BatchPaused(BadArgument):
    """The batch runs no units until the next `map` or `retry`; see its message and its cause."""


class BatchDeleted(BadArgument):
    """The batch was deleted with its results."""

    def __reduce__(self) -> tuple[Any, ...]:
        return former_class("raycons.batches.description:Deleted"), self.args, vars(self)


class BadHistory(BadArgument):
    """A recorded history is invalid; the message names the line."""


# --- clusters -------------------------------------------------------------------------------------


class ClusterError(RayconsError):
    """An error of a whole cluster."""


class ClusterExists(ClusterError):
    """A cluster with this name exists with other settings."""


class ClusterNotFound(ClusterError):
    """This Ray has no cluster with this name."""


class ClusterLost(ClusterError):
    """The handle's cluster and its data no longer exist."""


class MembersMissing(ClusterError):
    """The cluster's stores exist, but too few members could start."""


class ClusterHeld(MembersMissing):
    """The cluster runs in another Ray on this host; the message names its program."""


class ArchiveError(ClusterError):
    """The cluster's archive cannot be read or written, or is another's; the message says why."""


class ArchiveHeld(ArchiveError):
    """Another cluster lives and owns the archive; the message names its host."""


class ArchiveCorrupt(ArchiveError):
    """An object of the archive is damaged or missing; the message names it."""


class InsideForkedProcess(ClusterError):
    """Ray does not work in a process that was forked from a connected one."""


class InsideRayWorker(ClusterError):
    """Only drivers can call `start` and `stop`; tasks and actors use `connect`."""


# --- stores ---------------------------------------------------------------------------------------


class StoreError(RayconsError):
    """An error of a member's store; the message names the path."""


class StoreCorrupt(StoreError):
    """The store is corrupt, so this replica must not serve again."""


class StoreLocked(StoreError):
    """Another process has locked the store."""


class StoreFull(StoreError):
    """The disk of the store is full."""


class StoreReadOnly(StoreError):
    """The directory of the store is not writable."""


class StoreFormatMismatch(StoreError):
    """The store has the format of another version of raycons."""


# --- connections ----------------------------------------------------------------------------------


class TransportError(RayconsError):
    """An error of a connection between members, or between a client and a member."""


class ProtocolMismatch(TransportError):
    """The other side uses another protocol version, or is not raycons."""
