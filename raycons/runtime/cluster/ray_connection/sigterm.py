"""Keeps a program's handler for SIGTERM while raycons connects it to Ray, or disconnects it.

`ray.init` replaces the handler twice: with a Python function that exits, and then with a native one
that first dumps the stack, as after a crash. `ray.shutdown` resets the signal to its default.
"""

import contextlib
import ctypes
import signal
import threading
from collections.abc import Iterator

from raycons.runtime.exit_hooks import exit_on_sigterm
from raycons.runtime.ray_internals import patches

# Unlike the module `signal`, these see native handlers, and work in every thread.
_Handler = ctypes.c_void_p
_get_native = ctypes.PYFUNCTYPE(_Handler, ctypes.c_int)(("PyOS_getsig", ctypes.pythonapi))
_set_native = ctypes.PYFUNCTYPE(_Handler, ctypes.c_int, _Handler)(("PyOS_setsig", ctypes.pythonapi))


def handle_sigterm_by_default() -> None:
    """Give a program without a handler one that exits in order; only the main thread can."""
    in_main_thread = threading.current_thread() is threading.main_thread()
    if in_main_thread and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, exit_on_sigterm)


@contextlib.contextmanager
def sigterm_kept_from_init() -> Iterator[None]:
    """Around `ray.init`. A program without a handler gets one that exits in order, as with Ray."""
    handle_sigterm_by_default()
    with contextlib.ExitStack() as undo:
        patches.skip_sigterm_handler(undo)
        patches.skip_crash_handler(undo)  # `faulthandler`, which Ray enables, still reports a crash
        yield


@contextlib.contextmanager
def native_handler_restored() -> Iterator[None]:
    """Undo what native code does to SIGTERM."""
    handler, native = signal.getsignal(signal.SIGTERM), _get_native(signal.SIGTERM)
    try:
        yield
    finally:
        # The main thread may have set another handler meanwhile.
        if signal.getsignal(signal.SIGTERM) is handler and _get_native(signal.SIGTERM) != native:
            _set_native(signal.SIGTERM, native)
