"""Where an overdue call hangs."""

import asyncio
import sys
from collections.abc import Sequence
from itertools import dropwhile
from traceback import walk_stack
from types import FrameType, TracebackType
from typing import Any

from raycons.runtime.serialization.origins import is_user_file

Frames = Sequence[tuple[FrameType, int]]  # with their lines, the outermost first

_BEFORE_THE_CALL = ("raycons", "asyncio", "concurrent", "contextlib", "threading", "uvloop")


def timeout_error(at_most_s: float, frames: Frames = ()) -> TimeoutError:
    """The error of an overdue call, whose traceback has the call's part of these frames."""
    words = f"the attempt took longer than at_most={at_most_s:g} s"
    first = next((at for at, each in enumerate(frames) if _package(each[0]) == "raycons"), 0)
    frames = [*dropwhile(lambda each: _package(each[0]) in _BEFORE_THE_CALL, frames[first:])]
    own = [
        (frame, line)
        for frame, line in frames
        if is_user_file(frame.f_code.co_filename) and _package(frame) != "raycons"
    ]
    for frame, line in (own or frames)[-1:]:
        words += f", in {frame.f_code.co_name} at {frame.f_code.co_filename}:{line}"
    traceback = None
    for frame, line in reversed(frames):
        traceback = TracebackType(traceback, frame, -1, line)
    return TimeoutError(words).with_traceback(traceback)


def _package(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def frames_of_thread(ident: int) -> Frames:
    """Where a thread is."""
    frame = sys._current_frames().get(ident)
    return [] if frame is None else [*walk_stack(frame)][::-1]


def frames_of_task(task: asyncio.Task[Any]) -> Frames:
    """Where a task waits, or blocks its event loop."""
    awaited: Any = task.get_coro()
    if awaited.cr_running:  # then its frames are on the stack of a thread
        for stack in map(frames_of_thread, sys._current_frames()):
            for at, (frame, _) in enumerate(stack):
                if frame is awaited.cr_frame:
                    return stack[at:]
    frames = []
    while waiting := getattr(awaited, "cr_frame", None):
        frames.append((waiting, waiting.f_lineno))
        awaited = awaited.cr_await
    return frames
