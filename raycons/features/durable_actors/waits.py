"""Finds the calls for whose answers a method of a durable actor waits.

Ray has no interface for this. So this module inspects the waiting code, as a debugger does: the
frame in which `ray.get` or `ray.wait` blocks a thread, or the future that a coroutine awaits. Other
ways to wait are not detected. Waits with a timeout end by themselves, and are ignored.
"""

import asyncio
import sys
import threading
from collections.abc import Iterator
from typing import Any, NamedTuple

from raycons.runtime.ray_internals.objects import awaited_references, future_reference


class AwaitedCall(NamedTuple):
    """A call for whose answer a method waits."""

    task: str  # the id that Ray gave the call
    actor: str  # and that of the Ray actor that runs it


def awaited_calls(thread: threading.Thread, method: asyncio.Task[Any] | None) -> set[AwaitedCall]:
    """The calls without which this thread, or the coroutine that runs in it, cannot go on."""
    references = _awaited_by_thread(thread) or list(_awaited_by_future(method))
    tasks = [reference.task_id() for reference in references]
    return {AwaitedCall(task.hex(), task.actor_id().hex()) for task in tasks}


def _awaited_by_thread(thread: threading.Thread) -> list[Any]:
    frame = sys._current_frames().get(thread.ident or 0)
    return list(awaited_references(frame)) if frame else []


def _awaited_by_future(future: Any) -> Iterator[Any]:
    if isinstance(future, asyncio.Task):
        future = future._fut_waiter  # type: ignore[attr-defined]
    if future is None or future.done():
        return
    for part in getattr(future, "_children", ()):  # of `asyncio.gather`
        yield from _awaited_by_future(part)
    for callback, _ in future._callbacks or ():
        for cell in getattr(callback, "__closure__", None) or ():
            reference = future_reference(cell.cell_contents)
            if reference is not None:
                yield reference
