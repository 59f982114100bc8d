"""The actions of the head's autoscaler for each worker that need no running Ray.

`Machines.run` runs this program on the simulated head, where it reads the files of `ray up`.
"""

from pathlib import Path

from ray.autoscaler._private.local.node_provider import record_local_head_state_if_needed
from ray.autoscaler._private.providers import _get_node_provider
from ray.autoscaler.tags import (
    TAG_RAY_LAUNCH_CONFIG,
    TAG_RAY_NODE_KIND,
    TAG_RAY_USER_NODE_TYPE,
)
from ray.autoscaler.v2.instance_manager.config import FileConfigReader, Provider
from ray.autoscaler.v2.instance_manager.ray_installer import RayInstaller
from ray.core.generated.instance_manager_pb2 import Instance


def main() -> None:
    """Set up every worker that the configuration wants."""
    reader = FileConfigReader(str(Path("~/ray_bootstrap_config.yaml").expanduser()))
    config = reader.get_cached_autoscaling_config()
    provider = _get_node_provider(config.get_config("provider"), config.get_config("cluster_name"))
    if config.provider is Provider.LOCAL:
        record_local_head_state_if_needed(provider)
    types = config.get_node_type_configs()
    [(kind, workers)] = [each for each in types.items() if each[1].min_worker_nodes]
    tags = {
        TAG_RAY_NODE_KIND: "worker",
        TAG_RAY_USER_NODE_TYPE: kind,
        TAG_RAY_LAUNCH_CONFIG: workers.launch_config_hash,
    }
    for _ in range(workers.min_worker_nodes):
        provider.create_node(config.get_cloud_node_config(kind), tags, 1)
    [head] = provider.non_terminated_nodes({TAG_RAY_NODE_KIND: "head"})
    for worker in provider.non_terminated_nodes({TAG_RAY_NODE_KIND: "worker"}):
        instance = Instance(cloud_instance_id=worker, instance_type=kind)
        RayInstaller(provider, config).install_ray(instance, provider.internal_ip(head))


if __name__ == "__main__":
    main()
