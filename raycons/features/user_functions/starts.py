"""Learns which call has started a process, also through a thread.

Calls share their process, and the system does not record which of them has started a child. Python
has no hook for it either: its audit events come before the child has an id, and uvloop sends none.
So the first time limit of a process wraps the functions by which libraries start processes and
threads. Outside a call with a time limit, the wrappers change nothing.

Not noticed: `os.fork`, `os.spawn*`, code in C, and an `os.system` that was imported by name before.
"""

from __future__ import annotations

import asyncio.subprocess
import functools
import os
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from multiprocessing.process import BaseProcess
from subprocess import Popen
from threading import Thread
from typing import TYPE_CHECKING, Any

from raycons.features.user_functions.children import CALL_VARIABLE
from raycons.runtime.system import own

if TYPE_CHECKING:
    from raycons.features.user_functions.deadlines import Deadline

# These start their workers for whichever call comes first, and break for all if one is killed.
_SHARED = ("concurrent.futures.", "multiprocessing.", "joblib.", "loky.", "ray.", "raycons.")
_ENV_POSITION = 10  # among the arguments of `Popen`

# That of the call which runs. Its tasks and threads inherit it.
current_deadline: ContextVar[Deadline | None] = ContextVar("raycons-deadline", default=None)
# The worker of a pool outlives the call that has forked it, and works for others.
os.register_at_fork(after_in_child=lambda: current_deadline.set(None))


@functools.cache
def follow_starts() -> None:
    """From now on, add each new process to the children of its call."""
    _wrap(Popen, "__init__", _noted)
    _wrap(Popen, "__init__", _marked)
    _wrap(BaseProcess, "start", _noted)
    _wrap(Thread, "start", _start_thread)
    _wrap(ThreadPoolExecutor, "submit", _submit)
    _wrap(os, "system", _system)
    os.system.__module__ = "os"  # where pickle finds it, as for `pool.map(os.system, commands)`
    _wrap(asyncio.subprocess.Process, "__init__", _noted)  # uvloop does not use `Popen`
    if (uvloop := sys.modules.get("uvloop")) is not None:
        _wrap(uvloop.Loop, "subprocess_exec", _marked)
        _wrap(uvloop.Loop, "subprocess_shell", _marked)


def _wrap(holder: Any, name: str, replacement: Callable[..., Any]) -> None:
    """In a call, `replacement` runs instead, with the deadline and the original first."""
    original = getattr(holder, name)

    @functools.wraps(original)
    def wrapper(*arguments: Any, **named: Any) -> Any:
        deadline = current_deadline.get()
        if deadline is None or not deadline.children.would_own():
            return original(*arguments, **named)
        return replacement(deadline, original, *arguments, **named)

    setattr(holder, name, wrapper)


def _is_shared(started: Any) -> bool:
    code = getattr(started, "_target", None) or type(started)
    return (getattr(code, "__module__", None) or "").startswith(_SHARED)


def _noted(deadline: Deadline, start: Any, process: Any, /, *arguments: Any, **named: Any) -> None:
    is_shared = _is_shared(process)  # `start` deletes the target
    start(process, *arguments, **named)
    if process.pid and not is_shared:
        deadline.children.add(process.pid)


def _marked(deadline: Deadline, start: Any, starter: Any, /, *arguments: Any, **named: Any) -> Any:
    has_positional_env = isinstance(starter, Popen) and len(arguments) > _ENV_POSITION
    if not (_is_shared(starter) or has_positional_env):
        given = own.environment() if named.get("env") is None else named["env"]
        named["env"] = {**given, CALL_VARIABLE: deadline.children.mark}
    return start(starter, *arguments, **named)


def _system(_: Deadline, __: Any, /, command: Any) -> int:
    """`os.system` does not reveal the id of its shell."""
    shell = Popen(os.fsdecode(command), shell=True, close_fds=False, restore_signals=False)
    code = shell.wait()
    return -code if code < 0 else code << 8


def _start_thread(deadline: Deadline, start: Any, thread: Thread, /) -> None:
    run = thread.run

    def run_in_call() -> None:
        vars(thread).pop("run", None)  # a cycle would keep the thread's arguments alive
        current_deadline.set(deadline)
        run()

    if not _is_shared(thread):
        vars(thread)["run"] = run_in_call
    start(thread)


def _submit(
    deadline: Deadline, submit: Any, pool: Any, job: Any, /, *more: Any, **named: Any
) -> Any:
    def run_in_call() -> Any:
        token = current_deadline.set(deadline)
        try:
            with deadline.children.own_thread():
                return job(*more, **named)
        finally:
            current_deadline.reset(token)

    if type(pool).__module__ == "concurrent.futures.interpreter":  # it pickles its jobs
        return submit(pool, job, *more, **named)
    return submit(pool, run_in_call)
