"""The exceptions that raycons raises.

An operation can fail in three ways, and each needs different handling:

- `NotApplied`: the operation had no effect, so it is safe to retry.
- `OutcomeUnknown`: it may have taken effect, or may still do so; read before you retry.
- `Refused`: the store's rules do not allow it, and it had no effect; retrying does not help.

If the client tried an operation several times, the error covers all attempts.

An error caused by a timeout is also a `TimeoutError`, and therefore an `OSError`. A timeout says
nothing about the outcome: a write can still take effect after `OutcomeUnknown`.
"""

import functools
import math
import queue
from contextlib import suppress
from operator import methodcaller
from typing import Any, Self, cast

from raycons.util.formatting import brief, shortened
from raycons.util.numeric import real_number

LONGEST_MESSAGE = 2000  # characters


class RayconsError(Exception):
    """The base class of all raycons exceptions."""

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
        # This class has no name of its own, and cloudpickle would copy a bound class method.
        return methodcaller("timed_out", *self.args), (kind,), vars(self)

    named = {"__module__": kind.__module__, "__doc__": kind.__doc__, "__reduce__": reduce}
    return type(kind.__name__, (kind, TimeoutError), named)


# --- the three outcomes of an operation -----------------------------------------------------------


class NotApplied(RayconsError):
    """The operation had no effect."""


class OutcomeUnknown(RayconsError):
    """The operation may have taken effect, or may still do so; read before you retry."""


class Refused(RayconsError):
    """The store's rules do not allow the operation; it had no effect."""


class Overloaded(NotApplied):
    """A queue is full; retry later, or with fewer operations in flight."""


class NoRoom(NotApplied):
    """The members' disks are nearly full; delete data and compact, or enlarge the disks."""


class Conflict(NotApplied):
    """A concurrent transaction changed the same data; retry this one."""


class Unavailable(NotApplied):
    """The operation could not complete within the timeout, and had no effect."""


class Unreachable(Unavailable):
    """No member is reachable from this process, and waiting will not help."""


class Closed(NotApplied):
    """The handle was closed, or the cluster stopped, before the operation was sent."""


class WrongEventLoop(NotApplied, RuntimeError):
    """A `raycons.aio` handle was used on a different event loop; nothing was sent."""


class Unsupported(Refused):
    """The cluster's protocol does not support this; the message names one that does."""


class Compacted(Refused):
    """The requested revision was compacted."""


class FutureRevision(Refused):
    """The requested revision is in the future."""


class ValueTooLarge(Refused):
    """An append would exceed the maximum value size; nothing was appended."""


class LockLost(Refused):
    """This program has lost its lock; a write that depends on it was refused."""


class LeaseEnded(Refused):
    """The lease has ended and its keys were deleted; nothing was written."""


class NotHeld(Refused, RuntimeError):
    """This program tried to release, or write under, a lock that it does not hold."""


class QueueEmpty(NotApplied, queue.Empty, TimeoutError):
    """The queue had no free item within the timeout."""


class ItemFailed(RayconsError):
    """A queue item failed, expired or was discarded, so it has no result."""


class ResultGone(RayconsError):
    """An item has left its queue, or a replicated method has run, but there is no result."""


class Deadlock(Refused, RuntimeError):
    """The method or step would wait for itself forever; the message shows the cycle."""


class ConfigurationChanged(Refused):
    """Another membership change happened first, so this one was not applied."""


class ChangeInProgress(Refused):
    """Another membership change has not finished."""


class NoSuchMember(Refused):
    """The cluster has no member with this id."""


class LastVoter(Refused):
    """The change would leave the cluster without a voter."""


class CommitUnfinished(OutcomeUnknown):
    """The transaction committed. A database that did not respond will commit its part later."""


class PartlyCommitted(OutcomeUnknown):
    """One database's outcome differs from the others'; the message says what to compare."""


class SessionExpired(OutcomeUnknown):
    """The session expired while the operation was in progress."""


# --- parallel maps --------------------------------------------------------------------------------


class UnitFailed(RayconsError):
    """A job's input killed its workers, or raised an exception that this program cannot load."""


class RowsFailed(RayconsError):
    """A `map_batches` job finished, but some rows failed. The job's `failed()` lists them."""


class OutputUnreachable(RayconsError):
    """The output file system or bucket failed or rejected a request. This may be temporary."""


class FileChanged(RayconsError):
    """An input file was changed or deleted after it was listed. The next run lists it again."""


class FileDamaged(RayconsError):
    """An input file does not contain the requested rows. Retrying will not help."""


class FileUnreachable(RayconsError):
    """The input file system or bucket failed or rejected a request. This may be temporary."""


# --- raised by the function of a map or a queue ---------------------------------------------------


class GiveUp(RayconsError):
    """Raise this for an error that retrying cannot fix. The unit or item fails immediately."""


class RetryAfter(RayconsError):
    """Raise this to retry the unit or item after a delay in seconds, without using up an attempt.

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
                f"RetryAfter got {brief(seconds)}; expected a number of seconds, 0 or more"
            )
        super().__init__(number)
        self.seconds = number


# --- arguments ------------------------------------------------------------------------------------


class PythonMismatch(RayconsError):
    """Stored code comes from a different Python version, and would crash this interpreter.

    Store it again with this Python version, or define its class in the program that reads it.
    A replicated object also raises it if its class needs another release of an installed package.
    """


class BadArgument(RayconsError, ValueError):
    """An argument or a value is invalid; the cluster did not store it."""


class BadValueType(BadArgument, TypeError):
    """The handle's codec cannot encode a value; without a codec, values must be bytes."""


class JobCancelled(BadArgument):
    """The job was cancelled, so no more results will arrive. Call `retry` to resume it."""


class JobPaused(BadArgument):
    """The job is paused until you rerun `map` or call `retry`; see the message and the cause."""


class JobDeleted(BadArgument):
    """The job and its results were deleted."""


class BadHistory(BadArgument):
    """A recorded history is invalid; the message names the line."""


# --- clusters -------------------------------------------------------------------------------------


class ClusterError(RayconsError):
    """An error that affects a whole cluster."""


class ClusterExists(ClusterError):
    """A cluster with this name already exists with different settings."""


class ClusterNotFound(ClusterError):
    """There is no cluster with this name in this Ray instance."""


class ClusterLost(ClusterError):
    """The handle's cluster and its data no longer exist."""


class MembersMissing(ClusterError):
    """The cluster's stores exist, but too few members could start."""


class ClusterHeld(MembersMissing):
    """Another Ray instance on this host is running the cluster; the message names the program."""


class ArchiveError(ClusterError):
    """The archive cannot be read or written, or belongs to another cluster; see the message."""


class ArchiveHeld(ArchiveError):
    """Another running cluster owns the archive; the message names its host."""


class ArchiveCorrupt(ArchiveError):
    """An object in the archive is corrupt or missing; the message names it."""


class InsideForkedProcess(ClusterError):
    """Ray does not work in a process that was forked from a connected one."""


class InsideRayWorker(ClusterError):
    """Only drivers can call `start` and `stop`; tasks and actors use `connect`."""


# --- stores ---------------------------------------------------------------------------------------


class StoreError(RayconsError):
    """An error in a member's store; the message names the path."""


class StoreCorrupt(StoreError):
    """The store is corrupt, so this replica must not serve again."""


class StoreLocked(StoreError):
    """Another process has locked the store."""


class StoreFull(StoreError):
    """The store's disk is full."""


class StoreReadOnly(StoreError):
    """The store's directory is not writable."""


class StoreFormatMismatch(StoreError):
    """The store uses the format of a different raycons version."""


# --- connections ----------------------------------------------------------------------------------


class TransportError(RayconsError):
    """A connection error between members, or between a client and a member."""


class ProtocolMismatch(TransportError):
    """The peer uses a different protocol version, or is not raycons."""
