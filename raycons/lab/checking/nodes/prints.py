"""Captures what handlers print, but not the output of a debugger or of other threads."""

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from types import FrameType
from typing import Any


@contextmanager
def captured_prints() -> Iterator[list[str]]:
    """Collect this thread's standard output in a list."""
    with redirect_stdout(output := _Output()):
        try:
            yield output.texts
        finally:
            output.thread = None  # a logging handler may keep the stream


class _Output:
    def __init__(self) -> None:
        self.texts: list[str] = []
        self.thread: int | None = threading.get_ident()
        self._stream = sys.stdout

    def write(self, text: str) -> int:
        if threading.get_ident() != self.thread or _is_debugger(sys._getframe(1)):
            return self._stream.write(text)
        self.texts.append(text)
        return len(text)

    def flush(self) -> None:
        self._stream.flush()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def _is_debugger(frame: FrameType | None) -> bool:
    """Whether a debugger has stopped in the user's code. One that runs all of `check` has not."""
    while frame is not None:
        module = frame.f_globals.get("__name__") or ""
        if module in ("bdb", "pdb"):
            return True
        if module.startswith("raycons.lab.checking") and module != __name__:
            break
        frame = frame.f_back
    return False
