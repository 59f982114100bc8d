"""The loop in the background ends with its program, and does it no harm."""

import subprocess
import sys

import pytest

# Ray's library takes its time to end after Python has; here the C library sleeps instead.
ENDS_SLOWLY = """
import ctypes
from raycons.runtime.client.background import background

loop = background().loop
loop.call_soon_threadsafe(loop.call_later, 0.7, int)
kept = [[] for _ in range(300_000)]  # so that Python's end takes as long as with Ray's modules
libc = ctypes.CDLL(None)
libc.__cxa_atexit(libc.sleep, ctypes.c_void_p(1), None)
"""


@pytest.mark.usefixtures("processes")
def test_an_event_after_the_end_of_python_does_not_crash_the_program() -> None:
    done = subprocess.run([sys.executable, "-c", ENDS_SLOWLY], timeout=120, check=False)
    assert done.returncode == 0
