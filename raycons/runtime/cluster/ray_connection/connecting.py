"""Connects this process to a running Ray, or starts a local one. Also translates Ray's errors."""

import contextlib
import faulthandler
import logging
import os
import sys
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, wait
from functools import partial
from typing import Any

from raycons.errors import ClusterError, ClusterNotFound, InsideRayWorker, Unavailable
from raycons.runtime.cluster.naming import running_clusters, running_members
from raycons.runtime.cluster.ray_connection.addresses import (
    address_to_join,
    is_long_lived,
    is_node_gone,
)
from raycons.runtime.cluster.ray_connection.heads import is_responsive, joined_head, wait_for_exit
from raycons.runtime.cluster.ray_connection.private_ray import note_private_ray
from raycons.runtime.cluster.ray_connection.ray_client import (
    GAVE_UP,
    has_client_given_up,
    prepare_client,
    refuse_extra_client,
)
from raycons.runtime.cluster.ray_connection.sigterm import (
    handle_sigterm_by_default,
    native_handler_restored,
    sigterm_kept_from_init,
)
from raycons.runtime.cluster.ray_connection.tokens import (
    REMEDY,
    private_token,
    unwritable_token_error,
)
from raycons.runtime.cluster.start_notice import waits_for
from raycons.runtime.exit_hooks import (
    before_ray_ends,
    keep_excepthook_from_waiting,
    skip_ray_shutdown,
)
from raycons.runtime.forks import without_ray
from raycons.runtime.green_threads import refuse_green_threads
from raycons.runtime.member.ray_support.death_notices import is_own_death
from raycons.runtime.member.ray_support.lookup import ray_connection_id, started_ray_here
from raycons.runtime.ray_internals import gcs, patches
from raycons.runtime.ray_internals.objects import actor_state
from raycons.runtime.ray_internals.process import (
    is_pickling_message,
    is_worker,
    reload_ray_settings,
)
from raycons.runtime.transport.files import raise_file_limit
from raycons.util import thread_locks

log = logging.getLogger(__name__)

# The environment of a Ray that raycons starts, unless the user sets it otherwise. By default Ray
# gives its workers a lower priority than the user's other programs, and a member that waits behind
# them for the processor misses its heartbeats. Also, each Ray process times its own callbacks for
# statistics in Ray's debug logs, a hundred a second when idle: a fifth of an idle actor's cost.
ENVIRONMENT = {"RAY_worker_niceness": "0", "RAY_event_stats": "0"}


# The environment of a program that joins a Ray. By default, Ray ends the program when the head is
# down for a minute. But the program may have other work, and its handles serve again as soon as the
# cluster does. So it has eleven days.
DRIVER_ENVIRONMENT = {"RAY_gcs_rpc_server_reconnect_timeout_s": "1000000"}

CLIENT_RETRIES = 2
JOIN_S = 60.0  # for `ray.init`, which can wait for days if the head dies meanwhile
EXIT_S = 3.0  # how long a program that ends waits for an answer of Ray's head

_output: dict[str, Any] = {}  # arguments of `ray.init`

_connecting = thread_locks.Lock()  # `ray.init` fails if two threads call it at once
_started = b""  # the connection to the Ray that this process has started
_joined = b""  # and to one that it has joined
_joining: Future[None] | None = None  # the last join; it may outlast its caller
_uses = 0  # how many calls have used the started one


def _forget_after_fork() -> None:
    global _connecting, _joining
    _joining = None
    _connecting = thread_locks.Lock()  # another thread of the parent may have held it


os.register_at_fork(after_in_child=_forget_after_fork)


def hide_output() -> None:
    """Do not print here what tasks and actors print: for commands, whose output others read."""
    _output["log_to_driver"] = False


def check_not_in_worker(what: str) -> None:
    """Raise InsideRayWorker in a task or actor; `what` is the forbidden call."""
    if in_worker():
        raise InsideRayWorker(
            f"{what} must be called from a driver program, because a worker can be killed partway "
            "through; inside a task or actor use raycons.connect(name)"
        )


def in_worker() -> bool:
    """Whether this process runs a task or an actor."""
    import ray

    return bool(ray.is_initialized() and is_worker())


def is_ray_pickling() -> bool:
    """Whether this thread pickles a message of Ray, such as an argument, and nothing to store."""
    import ray

    return bool(ray.is_initialized() and is_pickling_message())


def is_actor_dead(actor: Any) -> bool:
    """Whether this process knows that a Ray actor has ended for good. Takes a few microseconds."""
    import ray

    # The handles of Ray Client have another class, and no state.
    return isinstance(actor, ray.actor.ActorHandle) and actor_state(actor) == "DEAD"


def join_or_start_ray(name: str = "", path: str | None = None) -> None:
    """Use the Ray that this process is connected to, or that runs here, or start a local one.

    Of those that run here, it prefers the one that runs the cluster `name`, whose data root is
    `path` (None: the recorded one). Raises ClusterError if Ray refuses this process.
    """
    global _started, _uses
    with _connecting:
        waits_for(name, "Ray's head to answer")
        if not _is_connected() and not _join(name, path):
            waits_for(name, "a local Ray to start")
            start_local_ray()
            _started, _uses = ray_connection_id(), 0
        _uses += 1
        _prepare_process()


def _prepare_process() -> None:
    """Let this program survive Ctrl-C inside Ray, and exit as usual while the head is down."""
    patches.guard_locks()
    prepare_client()
    keep_excepthook_from_waiting()
    before_ray_ends(_exit_if_head_down)


def _exit_if_head_down() -> None:
    if is_head_lost():
        skip_ray_shutdown()


def is_head_lost() -> bool:
    """Whether this program has joined a Ray whose head does not answer.

    `ray.shutdown` would wait for that head for a minute or longer, only to report that it leaves.
    """
    if _is_joining():
        return True
    if without_ray() or in_worker() or started_ray_here() or not ray_connection_id():
        return False
    return not is_responsive(joined_head(), EXIT_S)


def shutdown_unused_ray() -> None:
    """End the Ray that was started for a cluster which then did not start.

    It goes on if it has a member, which may only be late, or if other calls use it, too.
    """
    with _connecting, contextlib.suppress(Unavailable):
        ours = _started and _started == ray_connection_id() and _uses == 1
        if ours and not any(map(running_members, running_clusters())):
            _shutdown()


def _is_connected() -> bool:
    """Whether this process has a Ray. It leaves one that it joined by itself and that has ended.

    Raises ClusterError if it cannot leave, if an earlier join still hangs, or if the program's own
    connection through Ray Client is unusable.
    """
    import ray

    refuse_extra_client()
    if has_client_given_up():
        if "://" not in os.environ.get("RAY_ADDRESS", ""):  # a local Ray would lack the data
            raise ClusterError(GAVE_UP)
        ray.shutdown()  # Ray refuses a new connection while it has the broken one
    if _is_joining():
        _await_join()
    if _joined and _joined == ray_connection_id() and is_node_gone():
        if os.getppid() == 1:
            raise ClusterError(
                "the Ray instance that this program had joined has shut down. Restart the program "
                "or the notebook's kernel: its parent is process 1, and Ray kills such a program "
                "when it disconnects"
            )
        log.info("event=ray-left")
        head = joined_head()
        _shutdown()
        # Ray stops its node before its head, and `ray.init` hangs if the head exits meanwhile.
        wait_for_exit(head)
    return bool(ray.is_initialized())


def _shutdown() -> None:
    import ray

    with native_handler_restored():
        ray.shutdown()


def start_local_ray() -> None:
    """Start a private Ray for this process, which ends with it.

    Raises ClusterError if Ray does not start.
    """
    for name, value in ENVIRONMENT.items():
        os.environ.setdefault(name, value)
    log.info("event=ray-start address=local")
    try:
        with private_token(), contextlib.ExitStack() as undo:
            patches.skip_cloud_detection(undo)
            start = partial(_init, "local", include_dashboard=False)
            if threading.current_thread() is threading.main_thread():
                start()
            else:
                _start_daemon_thread(start).result()
    except Exception as error:  # Ray raises a plain Exception if one of its processes is late
        raise unwritable_token_error(error) or explain_refusal(error) from error
    _log_worker_deaths()


def _start_daemon_thread(start: Callable[[], object]) -> Future[None]:
    """Call `start` in a thread that ends with the process.

    The kernel ends Ray's processes with the thread that started them. If that were a thread of an
    event loop's executor, they would end with `asyncio.run`, and the program would then wait for
    its Ray for a minute before it ends.
    """
    started: Future[None] = thread_locks.Future()

    def run() -> None:
        try:
            start()
        except BaseException as error:  # noqa: BLE001  the caller gets it
            started.set_exception(error)
        else:
            started.set_result(None)
            threading.Event().wait()

    threading.Thread(target=run, name="raycons-ray", daemon=True).start()
    return started


def join_local_cluster(address: str) -> None:
    """Use the Ray whose head this process has just started, without Ray's output."""
    _init(address)
    _log_worker_deaths()


def join_ray(name: str, path: str | None = None, uuid: str = "") -> None:
    """As `join_or_start_ray`, but raises ClusterNotFound if no Ray runs here."""
    global _uses
    with _connecting:
        _uses += 1
        if not _is_connected() and not _join(name, path, uuid):
            raise ClusterNotFound(
                f"cluster {name!r} cannot be found: Ray is not running here; set RAY_ADDRESS, or "
                "call ray.init(address=...), or raycons.start(...)"
            )
        _prepare_process()


def _join(name: str, path: str | None, uuid: str = "") -> bool:
    """Join the Ray of RAY_ADDRESS, the one that runs the cluster `name` on this host, or a lasting
    one here; returns False if there is none.

    A Ray that another program started for itself ends with that program. So it is used only for the
    clusters that it runs.
    """
    global _joining
    refuse_green_threads("Ray", "connect before the patch, as with gunicorn --preload")
    address = address_to_join(name, path, uuid)
    if address is None:
        return False
    log.info("event=ray-join address=%s", address)
    for name, value in DRIVER_ENVIRONMENT.items():
        os.environ.setdefault(name, value)
    reload_ray_settings()
    if "://" in address:  # Ray Client has its own deadline
        _join_at(address)
        return True
    handle_sigterm_by_default()
    _prepare_process()
    _joining = _start_daemon_thread(lambda: _join_at(address))
    _await_join()
    return True


def _is_joining() -> bool:
    return _joining is not None and not _joining.done()


def _await_join() -> None:
    """Raises ClusterError if the join fails or is late. A late one cannot be cancelled."""
    assert _joining is not None
    if not wait([_joining], JOIN_S).done:
        raise ClusterError.timed_out(
            f"cannot connect to Ray: timed out after {JOIN_S:g} s. Its head answered at first, but "
            "may have died since: check it with `ray status`, and restart this program"
        )
    _joining.result()


def _join_at(address: str) -> None:
    global _joined
    try:
        _init_with_retries(address)
        if not _output:  # a command has no log thread
            gcs.cache_autoscaler_version()
    except Exception as error:  # Ray raises a plain Exception if one of its processes is late
        raise explain_refusal(error) from error
    _joined = ray_connection_id()
    if not is_long_lived(address):
        note_private_ray()
    _log_worker_deaths()


def _init_with_retries(address: str) -> None:
    """Ray Client starts a server on the head for each program, and that start sometimes fails."""
    for _ in range(CLIENT_RETRIES if address.startswith("ray://") else 0):
        try:
            return _init(address)
        except ConnectionAbortedError as error:
            log.info("event=ray-join-retry address=%s error=%r", address, error)
    return _init(address)


def _init(address: str, **settings: Any) -> None:
    """`ray.init` without its report that it has connected, and without its handler for SIGTERM.

    Everything else is as after the user's own `ray.init()`: what tasks print appears here.
    """
    import ray

    _make_command_line_valid_text()
    _ensure_stderr_fileno()
    raise_file_limit()  # Ray tries that, too, but gives up if a Mac refuses the number it asks for
    logger = logging.getLogger("ray")
    chosen = logger.level
    try:
        with sigterm_kept_from_init():
            ray.init(address=address, logging_level=logging.ERROR, **_output, **settings)
    finally:
        logger.setLevel(chosen or os.environ.get("RAY_LOGGER_LEVEL", "info").upper())


def _make_command_line_valid_text() -> None:
    """Escape bytes in this process's arguments that are not UTF-8.

    A driver sends its command line to Ray, and `ray.init` fails if that cannot be encoded.
    """
    line = " ".join(sys.orig_argv)
    valid = line.encode("utf-8", "backslashreplace").decode()
    if valid != line:
        patches.set_command_line(valid)


def _ensure_stderr_fileno() -> None:
    """Let `ray.init` succeed where `sys.stderr` has no file number, as in Celery's tasks.

    Ray enables `faulthandler`, if nobody has, and that writes into such a file.
    """
    try:
        sys.stderr.fileno()
    except AttributeError, OSError, ValueError:  # replaced, missing, or closed
        if not faulthandler.is_enabled():
            faulthandler.enable(os.open(os.devnull, os.O_WRONLY | os.O_CLOEXEC), all_threads=False)


def explain_refusal(error: BaseException) -> ClusterError:
    """Why Ray refused this process, and what to set if a token is missing."""
    import ray

    text = str(error)
    refused = isinstance(error, ray.exceptions.AuthenticationError)
    if refused or ("auth" in text.lower() and "token" in text.lower()):
        return ClusterError(f"{text.splitlines()[0]}: set RAY_AUTH_MODE=token and {REMEDY}")
    return ClusterError(f"cannot connect to Ray: {text}")


def _log_worker_deaths() -> None:
    """Log Ray's notices about raycons's dead workers, instead of printing them.

    This applies only if raycons connected this process to Ray; a user who called ray.init sees all
    of them.
    """

    def is_shown(notice: str) -> bool:
        if _output or is_own_death(notice):  # other programs read the output of commands
            log.debug("event=ray-notice text=%r", notice)
            return False
        return True

    patches.filter_notices(is_shown)


def unwrap_ray_error(error: BaseException) -> BaseException:
    """The exception that an actor raised, without Ray's wrapping and remote traceback."""
    import ray

    cause: object = error.cause if isinstance(error, ray.exceptions.RayTaskError) else None
    return cause if isinstance(cause, BaseException) else error


async def actor_result(call: Awaitable[Any], died: str) -> Any:
    """The result of a call. Raises the actor's own error, or a ClusterError that says `died`."""
    import ray

    try:
        return await call
    except ray.exceptions.RayTaskError as error:
        raise unwrap_ray_error(error) from None
    except ray.exceptions.RayError as error:
        raise ClusterError(f"{died}: {error}") from error
