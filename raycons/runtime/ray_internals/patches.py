"""Changes to Ray's behavior in a driver. docs/reference/side-effects.md lists them for users.

A patch reads all names that it needs before it changes anything, so it applies fully or not at all.
"""

import ctypes
import sys
from collections.abc import Callable
from concurrent.futures import InvalidStateError
from contextlib import ExitStack
from types import TracebackType
from typing import Any

from raycons.runtime.ray_internals.command import _wrap_api_server
from raycons.runtime.ray_internals.guards import optional


@optional()
def skip_sigterm_handler(undo: ExitStack) -> None:
    """Keep `ray.init` from installing its Python handler for SIGTERM."""
    from ray._private import utils

    undo.callback(setattr, utils, "set_sigterm_handler", utils.set_sigterm_handler)
    utils.set_sigterm_handler = lambda handler: None


@optional()
def skip_crash_handler(undo: ExitStack) -> None:
    """Keep `ray.init` from installing its native handler, which treats SIGTERM as a crash."""
    from ray._private import ray_constants

    former = ray_constants.RAY_DISABLE_FAILURE_SIGNAL_HANDLER
    undo.callback(setattr, ray_constants, "RAY_DISABLE_FAILURE_SIGNAL_HANDLER", former)
    ray_constants.RAY_DISABLE_FAILURE_SIGNAL_HANDLER = True


@optional()
def leave_process_group(undo: ExitStack, groups: list[int]) -> None:
    """Start each process of Ray in a new process group, and add its id to `groups`.

    This has no effect unless the kernel kills them with this process. On macOS, Ray does so
    itself, through the common group.
    """
    from ray._private import services, utils

    popen = services.ConsolePopen

    def start(*arguments: Any, **named: Any) -> Any:
        process = popen(*arguments, **named, process_group=0)
        groups.append(process.pid)
        return process

    if utils.detect_fate_sharing_support():
        undo.callback(setattr, services, "ConsolePopen", popen)
        vars(services)["ConsolePopen"] = start


@optional()
def skip_cloud_detection(undo: ExitStack) -> None:
    """Keep a head node that this process starts from querying the clouds' metadata services."""
    undo.callback(_wrap_api_server())


@optional()
def guard_locks() -> None:
    """Keep Ctrl-C from leaving the locks held that Ray takes for each call and each result."""
    from ray._private.worker import global_worker

    from raycons.util import thread_locks

    owners: tuple[Any, ...] = global_worker, global_worker.function_actor_manager
    for owner in owners:
        if not isinstance(owner.lock, thread_locks.Lock):
            owner.lock = thread_locks.Lock(owner.lock)  # the same lock, which a thread may hold now


@optional()
def ignore_late_replies() -> None:
    """Let Ray Client drop the reply for a cancelled future, as a driver does.

    Otherwise it logs a traceback, or, when its connection ends, never fails the remaining calls.
    """
    from ray.util.client.common import ClientObjectRef

    register = ClientObjectRef._on_completed

    def on_completed(reference: Any, callback: Callable[[Any], None]) -> None:
        def deliver(reply: Any) -> None:
            try:
                callback(reply)
            except InvalidStateError:
                return

        register(reference, deliver)

    ClientObjectRef._on_completed = on_completed  # type: ignore[assignment]


@optional()
def await_named_actors(namespace: str) -> None:
    """Make `get_if_exists` safe from races in this namespace, also through Ray Client.

    Ray Client reports a taken name only when the handle is used, too late for that option.
    """
    from ray import actor

    convert = actor.client_mode_convert_actor

    def create(*arguments: Any, **options: Any) -> Any:
        handle = convert(*arguments, **options)
        if options.get("namespace") == namespace:
            hash(handle)  # waits for the actor's id
        return handle

    vars(actor)["client_mode_convert_actor"] = create


@optional()
def set_command_line(line: str) -> None:
    """Make `ray.init` report this as the program's command line."""
    from ray._private import utils

    utils.get_entrypoint_name = lambda: line


@optional()
def filter_notices(is_shown: Callable[[str], bool]) -> None:
    """Let `is_shown` decide on each message that Ray itself prints here, on a thread of Ray."""
    from ray._private import worker

    show = getattr(worker.print_to_stdstream, "unfiltered", worker.print_to_stdstream)

    def show_if_wanted(data: dict[str, Any], *arguments: Any, **named: Any) -> None:
        if data.get("pid") != "raylet" or is_shown("\n".join(data.get("lines") or ())):
            show(data, *arguments, **named)

    vars(show_if_wanted)["unfiltered"] = show
    worker.print_to_stdstream = show_if_wanted


@optional()
def show_other_jobs(is_shown: Callable[[str], bool]) -> None:
    """Also print the output of other jobs' tasks and actors, if `is_shown` accepts their name.

    Ray sends the output of all workers to every driver, which drops that of other jobs. Only the
    first call has an effect.
    """
    from ray._private.worker import global_worker as worker
    from ray._private.worker import global_worker_stdstream_dispatcher as dispatcher

    if not worker._filter_logs_by_job:
        return
    emit, _ = dispatcher.emit, worker.current_job_id.hex()

    def emit_if_wanted(output: dict[str, Any]) -> None:
        name = output.get("actor_name") or output.get("task_name") or ""
        job = output.get("job")
        if not job or job == worker.current_job_id.hex() or is_shown(name):
            emit(output)

    dispatcher.emit, worker._filter_logs_by_job = emit_if_wanted, False


@optional()
def skip_exception_report() -> None:
    """Keep Ray's `sys.excepthook` from reporting an uncaught exception to the head."""
    from ray._private.worker import global_worker as worker

    former, _ = sys.excepthook, worker.mode

    def hook(kind: type[BaseException], error: BaseException, at: TracebackType | None) -> None:
        # Ray's hook cannot be taken out, because that of another library may call it.
        mode, worker.mode = worker.mode, None
        try:
            former(kind, error, at)
        finally:
            worker.mode = mode

    sys.excepthook = hook


@optional()
def disable_shutdown() -> None:
    """Make `ray.shutdown` do nothing, also for `atexit`, which holds the function itself."""
    wrapper = sys.modules["ray"].shutdown
    for cell in wrapper.__closure__ or ():
        if cell.cell_contents is wrapper.__wrapped__:
            cell.cell_contents = lambda *_, **__: None


@optional()
def keep_connections() -> None:
    """Keep Python from destroying the objects that hold Ray's connections when it exits."""
    from ray._private.state import state
    from ray._private.worker import global_worker

    for kept in (global_worker, state):
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(kept))
