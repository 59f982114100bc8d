"""What a call of the user's function has returned, or where it hangs."""

from __future__ import annotations

import asyncio
import inspect
import sys
from collections.abc import Sequence
from functools import partial
from types import FrameType, TracebackType
from typing import Any

from raycons.batches.code.functions import is_user_file
from raycons.errors import GiveUp


def is_coroutine_function(function: Any) -> bool:
    """Whether this is an `async def`, also as a partial or as the `__call__` of an instance."""
    while isinstance(function, partial):
        function = function.func
    return any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))


def results_of(returned: Any, count: int) -> Sequence[Any]:
    """The results of a call with `count` inputs; raises GiveUp unless there is one for each.

    >>> results_of([1, 2], 3)
    Traceback (most recent call last):
    raycons.errors.GiveUp: with batch_size, the function must return one result for each input, \
in their order; it returned 2 for 3
    """
    # A tuple is mostly `labels, scores`, which would pass for the results of two inputs.
    is_sequence = isinstance(returned, Sequence) and not isinstance(returned, str | bytes | tuple)
    # A loop over a table gets its columns.
    is_array = bool(getattr(returned, "shape", ())) and not hasattr(returned, "columns")
    if not (is_sequence or is_array):
        raise GiveUp(
            "with batch_size, the function must return a list or an array with one result for "
            f"each input; it returned a {type(returned).__name__}. For several lists, return "
            'list(zip(a, b)); for a table, its rows, as from to_dict("records")'
        )
    results = [*returned]
    if len(results) != count:
        raise GiveUp(
            "with batch_size, the function must return one result for each input, in their order; "
            f"it returned {len(results)} for {count}"
        )
    # The pickle of a tensor's row would contain the whole tensor.
    return [row.clone() for row in results] if hasattr(returned, "untyped_storage") else results


def timeout_error(at_most_s: float, frames: Sequence[tuple[FrameType, int]] = ()) -> TimeoutError:
    """The error of an overdue call, whose traceback has these frames with their lines."""
    words = f"the attempt took longer than at_most={at_most_s:g} s"
    ours = [at for at, (frame, _) in enumerate(frames) if _is_worker_frame(frame)]
    frames = frames[max(ours, default=-1) + 1 :]
    own = [each for each in frames if is_user_file(each[0].f_code.co_filename)]
    for frame, line in (own or frames)[-1:]:
        words += f", in {frame.f_code.co_name} at {frame.f_code.co_filename}:{line}"
    traceback = None
    for frame, line in reversed(frames):
        traceback = TracebackType(traceback, frame, -1, line)
    return TimeoutError(words).with_traceback(traceback)


def _is_worker_frame(frame: FrameType) -> bool:
    return frame.f_globals.get("__name__") in (f"{__package__}.lanes", f"{__package__}.time_limit")


def frames_of_thread(ident: int) -> list[tuple[FrameType, int]]:
    """Where a thread is, the outermost frame first."""
    frame, frames = sys._current_frames().get(ident), []
    while frame is not None:
        frames.append((frame, frame.f_lineno))
        frame = frame.f_back
    return frames[::-1]


def frames_of_task(task: asyncio.Task[Any]) -> list[tuple[FrameType, int]]:
    """Where a task waits, or blocks its event loop; the outermost frame first."""
    awaited: Any = task.get_coro()
    if awaited.cr_running:  # then its frames are on the stack of a thread
        for frames in map(frames_of_thread, sys._current_frames()):
            if any(frame is awaited.cr_frame for frame, _ in frames):
                return frames
    frames = []
    while frame := getattr(awaited, "cr_frame", None):
        frames.append((frame, frame.f_lineno))
        awaited = awaited.cr_await
    return frames
