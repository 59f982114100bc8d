"""Keeps a program's handler for SIGTERM while raycons connects it to Ray, or disconnects it.

`ray.init` replaces the handler twice: with a Python function that exits, and then with a native one
that first dumps the stack, as after a crash. `ray.shutdown` resets the signal to its default.
"""

from __future__ import annotations

import contextlib
import ctypes
import signal
import threading
from collections.abc import Iterator
from typing import Any

from raycons.exit_hooks import exit_on_sigterm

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
    from ray._private import ray_constants, utils

    handle_sigterm_by_default()
    with (
        _replaced(utils, "set_sigterm_handler", lambda handler: None),
        # Python's `faulthandler`, which Ray enables, still reports a crash.
        _replaced(ray_constants, "RAY_DISABLE_FAILURE_SIGNAL_HANDLER", True),
        native_handler_restored(),
    ):
        yield


@contextlib.contextmanager
def native_handler_restored() -> Iterator[None]:
    """Undo what native code does to SIGTERM; older versions of Ray cannot be told to leave it."""
    handler, native = signal.getsignal(signal.SIGTERM), _get_native(signal.SIGTERM)
    try:
        yield
    finally:
        # The main thread may have set another handler meanwhile.
        if signal.getsignal(signal.SIGTERM) is handler and _get_native(signal.SIGTERM) != native:
            _set_native(signal.SIGTERM, native)


@contextlib.contextmanager
def _replaced(module: Any, name: str, value: object) -> Iterator[None]:
    former = getattr(module, name, False)
    setattr(module, name, value)
    try:
        yield
    finally:
        setattr(module, name, former)
