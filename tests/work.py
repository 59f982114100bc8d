"""Counts the work of a piece of code in calls of functions.

Unlike seconds, their number does not depend on the machine and its other programs. It differs by a
few percent between versions of Python.
"""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType


class Calls:
    """The number of calls so far: of Python's functions and generators, and of functions in C."""

    count = 0

    def __call__(self, frame: FrameType, event: str, argument: object) -> None:
        """See `sys.setprofile`."""
        if event in ("call", "c_call"):
            self.count += 1


@contextmanager
def counted_calls() -> Iterator[Calls]:
    """Count the calls of this thread until the context ends.

    The garbage collector waits, because it would run the callbacks and finalizers of other tests.
    """
    calls, before, was_collecting = Calls(), sys.getprofile(), gc.isenabled()
    gc.disable()
    sys.setprofile(calls)
    try:
        yield calls
    finally:
        sys.setprofile(before)
        if was_collecting:
            gc.enable()
