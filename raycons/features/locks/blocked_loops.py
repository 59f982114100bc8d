"""Warns of coroutines that hold a blocking lock across an `await`.

While one coroutine waits for a lock in a blocking call, no other on the same event loop runs: also
not the one that would release the lock.
"""

import asyncio
import threading
import warnings
import weakref
from typing import Any

from raycons.runtime.client.claims.claim_request import ClaimRequest


class _HoldingTasks(threading.local):
    """The tasks of this thread's event loop that have acquired locks, and which."""

    def __init__(self) -> None:
        self.tasks: weakref.WeakKeyDictionary[asyncio.Task[Any], list[ClaimRequest]]
        self.tasks = weakref.WeakKeyDictionary()


_holders = _HoldingTasks()


def warn_if_blocking_loop(name: str, wants: ClaimRequest) -> None:
    """Warn if this thread is about to wait for the lock `name`, because other tasks of its event
    loop hold it.
    """
    if (task := _task()) is None:
        return
    others = (
        held for holder, held in _holders.tasks.items() if not (holder is task or holder.done())
    )
    taken = sum(each.units for held in others for each in held if each.name == wants.name)
    if taken and taken + wants.units > wants.capacity:
        warnings.warn(
            f"waiting for {name!r} blocks this event loop, on which another coroutine holds it "
            "across an await, so that coroutine can never release it. Use the raycons.aio locks "
            "in coroutines",
            RuntimeWarning,
            stacklevel=3,
        )


def note_acquired(wants: ClaimRequest) -> None:
    """The present task, if there is one, has this lock now."""
    if (task := _task()) is not None:
        _holders.tasks.setdefault(task, []).append(wants)


def note_released(wants: ClaimRequest) -> None:
    """The present task, if there is one, has given this lock up."""
    if (task := _task()) is not None and wants in (held := _holders.tasks.get(task, [])):
        held.remove(wants)


def _task() -> asyncio.Task[Any] | None:
    # Most threads have no loop, and this is the cheapest way to know it.
    return None if asyncio._get_running_loop() is None else asyncio.current_task()
