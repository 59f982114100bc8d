"""Reports the calls that may wait for long to the worker of a batch, which then frees its CPU.

In any other process there is no handler, and a call pays for one comparison.
"""

import os
from contextlib import AbstractContextManager, nullcontext
from typing import Protocol

from raycons.runtime.green_threads import Mailbox


class WaitHandler(Protocol):
    """Acts on the waits of a process that last."""

    def block(self, gate: Mailbox) -> None:
        """Return when `gate` has a message, or earlier; the message stays there."""

    def awaiting(self) -> AbstractContextManager[object]:
        """The present coroutine waits in this block."""


handler: WaitHandler | None = None  # set while this process works for a batch

_UNHANDLED = nullcontext()


def awaiting() -> AbstractContextManager[object]:
    """A block in which a coroutine waits for other programs: for a result, a lock or an item."""
    present = handler
    return _UNHANDLED if present is None else present.awaiting()


def in_batch_worker() -> bool:
    """Whether this process loads the function of a batch, or runs its units."""
    return handler is not None


def _forget_after_fork() -> None:
    global handler
    handler = None


os.register_at_fork(after_in_child=_forget_after_fork)
