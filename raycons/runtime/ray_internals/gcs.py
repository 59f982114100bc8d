"""Queries to Ray's control plane, the GCS. They block.

The public `ray.util.state` answers some of them, but only if Ray runs with its dashboard.
"""

from raycons.runtime.ray_internals.guards import optional, required

FLAG_TIMEOUT_S = 2.0

_FLAGS = b"raycons-flags"  # a namespace of the key-value store


@optional(frozenset())
def draining_nodes() -> frozenset[str]:
    """The ids of the nodes that Ray is about to remove."""
    from ray._private.state import state

    return frozenset(state.get_draining_nodes())


@required
def node_types() -> dict[str, str]:
    """The autoscaler's type of each node that has one, by node id."""
    from ray._private.worker import global_worker

    nodes = global_worker.gcs_client.get_all_node_info().values()
    return {node.node_id.hex(): node.node_type_name for node in nodes if node.node_type_name}


@required
def has_autoscaler() -> bool:
    """Whether an autoscaler has started: each one stores this key."""
    from ray._private.worker import global_worker

    return bool(global_worker.gcs_client.internal_kv_get(b"AutoscalerMetricsAddress", None))


@optional()
def cache_autoscaler_version() -> None:
    """Ask now what Ray's log thread would otherwise ask at the autoscaler's first event.

    If the head has ended by then, the thread waits for it without a timeout, and `ray.shutdown`
    waits for the thread.
    """
    from ray._private.worker import global_worker
    from ray.autoscaler.v2.utils import is_autoscaler_v2

    if global_worker.connected:  # not with Ray Client
        is_autoscaler_v2()


@required
def implicit_resource(name: str) -> str:
    """A resource of which every node has one unit."""
    from ray._raylet import IMPLICIT_RESOURCE_PREFIX

    return f"{IMPLICIT_RESOURCE_PREFIX}{name}"


@optional(False)  # also with Ray Client
def is_in_memory() -> bool:
    """Whether the GCS loses its tables when it restarts."""
    from ray._common.usage.usage_lib import get_extra_usage_tags_to_report
    from ray._private.worker import global_worker

    return get_extra_usage_tags_to_report(global_worker.gcs_client).get("gcs_storage") == "memory"


@optional("")
def actor_name(id: str) -> str:
    """The name of the actor with this id; empty if it has none."""
    from ray._private.state import actors

    return actors(actor_id=id).get("Name") or ""


@required
def kv_get(namespace: bytes, key: str | bytes) -> bytes:
    """A value from Ray's key-value store; empty if there is none."""
    from ray.experimental.internal_kv import _internal_kv_get

    return _internal_kv_get(key, namespace=namespace) or b""


@required
def kv_put_if_absent(namespace: bytes, key: str | bytes, value: bytes) -> None:
    """Store a value for as long as Ray runs, unless the key has one."""
    from ray.experimental.internal_kv import _internal_kv_put

    _internal_kv_put(key, value, overwrite=False, namespace=namespace)


@optional()
def set_flag(name: str) -> None:
    """Set a flag for as long as Ray runs. Raises RayError after `FLAG_TIMEOUT_S`."""
    from ray._private.worker import global_worker

    global_worker.gcs_client.internal_kv_put(name.encode(), b"1", True, _FLAGS, FLAG_TIMEOUT_S)


@optional(False)
def has_flag(name: str) -> bool:
    """Whether any process has set the flag. Raises RayError after `FLAG_TIMEOUT_S`."""
    from ray._private.worker import global_worker

    return bool(global_worker.gcs_client.internal_kv_get(name.encode(), _FLAGS, FLAG_TIMEOUT_S))


@required
def upload_package(digest: str, content: bytes) -> str:
    """Upload a zip file for runtime environments, and return its URI."""
    from ray._private.runtime_env.packaging import pin_runtime_env_uri, upload_package_to_gcs

    uri = f"gcs://_ray_pkg_{digest}.zip"
    upload_package_to_gcs(uri, content)
    pin_runtime_env_uri(uri)
    return uri


@optional(True)
def has_package(uri: str) -> bool:
    """Whether Ray still has an uploaded file."""
    from ray._private.runtime_env.packaging import package_exists

    return package_exists(uri)
