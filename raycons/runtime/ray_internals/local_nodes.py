"""The processes of `ray.cluster_utils.Cluster`, which runs several nodes on this host."""

from contextlib import ExitStack
from subprocess import Popen
from typing import Any

from raycons.runtime.ray_internals.guards import optional, required
from raycons.runtime.ray_internals.patches import skip_cloud_detection


@required
def start_head(system_config: dict[str, Any], **arguments: Any) -> Any:
    """A cluster with a head node."""
    from ray.cluster_utils import Cluster

    head = {"_system_config": system_config, **arguments}
    with ExitStack() as undo:
        skip_cloud_detection(undo)
        return Cluster(initialize_head=True, head_node_args=head)


@optional()
def skip_signal_handlers(cluster: Any) -> None:
    """Let any thread add nodes. These no longer end with this process."""
    cluster._shutdown_at_exit = False


@required
def node_process(node: Any, name: str) -> Popen[bytes]:
    """A node's "raylet" or "gcs_server"."""
    return node.all_processes[name][0].process


@required
def restart_gcs(head: Any) -> None:
    """Start the GCS again after its process has ended."""
    head.kill_gcs_server(check_alive=False)  # removes Ray's record of the old process
    head.start_gcs_server()
