"""Work for the normal end of a program, while it is still connected to Ray.

Python calls the handler first that was registered last, and Ray registers its own when it is
imported. So `raycons` always imports this module: if the program has imported Ray before, its own
handlers come first, then this work, and then Ray's end.
"""

import atexit
import signal
import sys
import threading
import weakref
from collections.abc import Callable
from functools import partial
from types import FrameType

from raycons.runtime.ray_internals import patches
from raycons.runtime.ray_internals.process import WORKER_MODULE
from raycons.runtime.system.own import skip_destructors

_work: list[Callable[[], None]] = []
_last_work: list[Callable[[], None]] = []
# The handler that `atexit` holds. In each child that it forks, `multiprocessing` drops them all.
_handlers: weakref.WeakSet[Callable[[], None]] = weakref.WeakSet()
_is_hooked = False
_got_sigterm = False


def before_ray_ends(work: Callable[[], None]) -> None:
    """Call `work` at the end of this program; Ray must have been imported."""
    if work not in _work:
        _work.append(work)
    _wait_for_the_end()


def after_all_other_work(work: Callable[[], None]) -> None:
    """As `before_ray_ends`, but after all the work that this was given."""
    if work not in _last_work:
        _last_work.append(work)
    _wait_for_the_end()


def is_ending() -> bool:
    """Whether the program has ended, and thread pools accept no more work.

    >>> is_ending()
    False
    """
    return not threading.main_thread().is_alive()


def others_run() -> bool:
    """Whether a thread may still do the program's work: daemon threads run until Python is gone."""
    ours = ("raycons", "ray_", "PythonGCThread")  # and Ray's
    return any(
        each is not threading.main_thread() and not each.name.startswith(ours)
        for each in threading.enumerate()
    )


def exit_on_sigterm(number: int, frame: FrameType | None) -> None:
    """The handler for a program without one: its `finally` blocks and exit handlers run."""
    global _got_sigterm
    _got_sigterm = True
    sys.exit(number)


def was_stopped() -> bool:
    """Whether Ctrl-C, or SIGTERM with raycons' handler, has ended this program."""
    return _got_sigterm or isinstance(getattr(sys, "last_value", None), KeyboardInterrupt)


def has_sigterm_handler() -> bool:
    """Whether the program itself handles or ignores SIGTERM, and not raycons or Ray for it."""
    handler = signal.getsignal(signal.SIGTERM)
    is_rays = getattr(handler, "__module__", "") == WORKER_MODULE
    return not is_rays and handler not in (signal.SIG_DFL, exit_on_sigterm)


def keep_excepthook_from_waiting() -> None:
    """Let an uncaught exception end this program, also if Ray's head is down; Ray is imported.

    Ray's `sys.excepthook` reports the exception of a driver to the head before it prints it, and
    waits for the head as long as every other call: for days, in a program that raycons connected.
    """
    global _is_hooked
    if not _is_hooked:
        _is_hooked = True
        patches.skip_exception_report()


def skip_ray_shutdown() -> None:
    """Let this process end without what Ray does at its end; Ray is imported.

    Ray works three times then: in its handler for the end of Python, in the destructors of its
    Python objects, and in those of its C++ library. So the handler is removed, the objects get a
    reference that stays, and the process ends without waiting for the library's destructors.
    """
    atexit.unregister(sys.modules["ray"].shutdown)
    if is_ending():  # `atexit` has already copied its list of handlers
        patches.disable_shutdown()
    patches.keep_connections()
    skip_destructors()


def _wait_for_the_end() -> None:
    if not _handlers and "ray" in sys.modules:
        _handlers.add(atexit.register(partial(_end)))


def _end() -> None:
    for work in (*_work, *_last_work):
        work()


_wait_for_the_end()
