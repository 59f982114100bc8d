"""This process's connection to Ray, and its settings. With Ray Client, a process has no node."""

import inspect
import json
import os
from typing import Any

from raycons.runtime.ray_internals.guards import optional, required

TASK_LOGGER = "ray._raylet"  # logs the exceptions of actors' constructors
WORKER_MODULE = "ray._private.worker"  # defines `ray.get`, and the handler for SIGTERM


@required
def is_worker() -> bool:
    """Whether Ray has started this process for tasks or an actor."""
    import ray

    return bool(ray._private.worker.global_worker.mode == ray.WORKER_MODE)


@required
def ray_connection_id() -> bytes:
    """Identifies this process's connection to its node, which actor handles belong to; or empty.

    `ray.get_runtime_context` would start a new Ray if another thread has just disconnected.
    """
    import ray

    worker = ray._private.worker.global_worker
    if (node := worker.node) is None:
        return b""
    was_connected = worker.connected
    try:  # both ids, because a later connection may reuse either
        return bytes(node.cluster_id.binary() + worker.worker_id)
    except AttributeError:
        if was_connected and worker.node is node:
            raise
        return b""  # another thread is joining or leaving Ray


@optional()
def client_connection() -> object:
    """Identifies this process's connection through Ray Client; None without one."""
    from ray.util.client import ray

    # For a missing attribute, these objects would raise a plain Exception, which no guard catches.
    return inspect.getattr_static(type(ray).get_context(ray), "client_worker")


@optional(False)
def is_client_broken(connection: Any) -> bool:
    """Whether an error has ended a `client_connection` for good."""
    return connection.data_client._last_exception is not None


@optional(False)
def uses_extra_client() -> bool:
    """Whether this thread has chosen a connection with `allow_multiple`, or there is no other."""
    from ray.util.client import num_connected_contexts, ray

    has_only_extra = num_connected_contexts() and client_connection() is None
    return bool(has_only_extra or not type(ray).is_default(ray))


@required
def cluster_id() -> str:
    """The id of this process's Ray instance; empty without a node."""
    from ray._private.worker import _global_node

    return _global_node.cluster_id.hex() if _global_node else ""


@required
def started_ray_here() -> bool:
    """Whether this process has started its Ray, which then ends when the process leaves it."""
    from ray._private.worker import _global_node

    return bool(_global_node and _global_node.head)


@required
def session_directory() -> str | None:
    """The directory of Ray's temporary files on this node."""
    from ray._private.worker import _global_node

    return _global_node.get_session_dir_path() if _global_node else None


@optional()
def log_directory() -> str | None:
    """The directory of Ray's logs on this node."""
    from ray._private.worker import global_worker

    return node.get_logs_dir_path() if (node := global_worker.node) else None


@optional()
def raylet_socket() -> str | None:
    """The path at which this node's raylet listens."""
    from ray._private.worker import global_worker

    return node.raylet_socket_name if (node := global_worker.node) else None


@optional()
def head_address() -> str | None:
    """The address of the head; empty during `ray.shutdown`, and None without a connection."""
    from ray._private.worker import global_worker

    if not hasattr(global_worker, "core_worker"):
        return None
    return node.gcs_address if (node := global_worker.node) else ""


@optional(False)
def is_pickling_message() -> bool:
    """Whether this thread is pickling an argument or a result for Ray."""
    from ray._private.worker import global_worker

    return bool(global_worker.get_serialization_context().is_in_band_serialization())


@optional(False)
def is_task_retry() -> bool:
    """Whether Ray has started the current task before."""
    from ray._private.worker import global_worker

    return bool(global_worker.core_worker.get_current_task_attempt_number() > 0)


@optional()
def reload_ray_settings() -> None:
    """Make a process that is not connected read its RAY_ variables again."""
    from ray._raylet import Config

    Config.initialize("")


@required
def reload_worker_settings() -> None:
    """Make a connected process read its RAY_ variables again."""
    from ray._private.state import state
    from ray._raylet import Config

    # Reloading resets all settings, so it needs the cluster's `_system_config` again.
    Config.initialize(json.dumps(state.get_system_config()))


@optional(0.95)
def memory_threshold() -> float:
    """The share of the memory at which Ray kills workers."""
    import ray
    from ray._private.state import state

    settings = state.get_system_config() if ray.is_initialized() else {}
    name = "memory_usage_threshold"
    return min(1.0, float(settings.get(name) or os.environ.get(f"RAY_{name}") or 0.95))


@optional()
def sends_token() -> bool | None:
    """Whether this process sends a token to Ray; None if Ray has changed."""
    from ray._raylet import AuthenticationMode, get_authentication_mode

    return bool(get_authentication_mode() == AuthenticationMode.TOKEN)


@required
def reload_token() -> None:
    """Make Ray read RAY_AUTH_MODE and the token again."""
    from ray._raylet import AuthenticationTokenLoader, Config

    Config.initialize("")
    AuthenticationTokenLoader.instance().reset_cache()
