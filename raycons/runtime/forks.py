"""What a process needs that was forked from one with a connection to Ray.

It inherits Ray's memory but not its threads, so calls to Ray would wait forever. Functions that
need Ray raise an exception instead. SIGTERM ends it, as it would without Ray and raycons.
`raycons` always imports this module, to notice every fork.
"""

import os
import signal
import sys
import threading
from typing import Any

from raycons.errors import InsideForkedProcess
from raycons.runtime.exit_hooks import exit_on_sigterm, skip_ray_shutdown
from raycons.runtime.ray_internals.process import WORKER_MODULE

_without_ray = False
_forking = threading.local()  # `mask`: the signals that this thread had blocked before its fork


def without_ray() -> bool:
    """Whether Ray does not work in this process."""
    return _without_ray


def refuse_fork(what: str) -> None:
    """Raise InsideForkedProcess if Ray does not work here; `what` is the function that needs it."""
    if _without_ray:
        raise forked(what)


def forked(what: str) -> InsideForkedProcess:
    """The error for `what`, which needs Ray."""
    return InsideForkedProcess(
        f"{what} needs Ray, which does not work in a process that was forked from one that is "
        "connected to it: start this one with multiprocessing.get_context('spawn'), or as a "
        "Ray task. The key-value store of a handle made before the fork works here"
    )


def _look() -> None:
    """Runs in each forked child."""
    global _without_ray
    ray = sys.modules.get("ray")
    if ray is not None and ray.is_initialized():
        _without_ray = True
        skip_ray_shutdown()  # it would wait forever for threads that a fork does not copy


def _hold_sigterm() -> None:
    """Keep SIGTERM from a Python handler in the new child, which would lose it.

    Python forgets the signals that arrive before it has prepared the child, and ignores the
    SystemExit of a handler that runs inside a hook for forks.
    """
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})


def _release_sigterm() -> None:
    if signal.SIGTERM not in vars(_forking).pop("mask", ()):
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})


def _restore_sigterm() -> None:
    """Give the child the program's own handler, or else none."""
    found: Any = signal.getsignal(signal.SIGTERM)
    handler = getattr(found, "replaced_handler", found)  # while `queue.work` runs
    if handler is exit_on_sigterm or getattr(handler, "__module__", "") == WORKER_MODULE:
        handler = signal.SIG_DFL
    if handler is not found:
        signal.signal(signal.SIGTERM, handler)
    _release_sigterm()


os.register_at_fork(
    before=_hold_sigterm, after_in_parent=_release_sigterm, after_in_child=_restore_sigterm
)
os.register_at_fork(after_in_child=_look)
