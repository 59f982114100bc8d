"""Finds and starts the Ray instances on this host."""

from importlib.util import find_spec

from raycons.runtime.ray_internals import command
from raycons.runtime.ray_internals.guards import optional, required
from raycons.runtime.system.python import PYTHON


@required  # or a program would start a private Ray next to the cluster that it should join
def started_address() -> str | None:
    """The address that the last `ray start` on this host has recorded."""
    from ray._private.services import find_bootstrap_address

    return find_bootstrap_address(None)


@required
def address_file() -> str:
    """The file in which `ray start` records that address."""
    from ray._common.utils import get_ray_address_file

    return get_ray_address_file(None)


@required
def running_addresses() -> list[str]:
    """The heads of all nodes that run on this host."""
    from ray._private.services import find_gcs_addresses

    return list(find_gcs_addresses())


@optional(True)
def has_node() -> bool:
    """Whether a node runs on this host."""
    from ray._private.services import find_node_ids

    return bool(find_node_ids())


@required
def ray_command() -> tuple[str, ...]:
    """The `ray` command of this Python, whose scripts may not be on the PATH."""
    if find_spec(module := "ray.scripts.scripts") is None:
        raise ModuleNotFoundError(f"No module named {module!r}")
    return *PYTHON, command.__file__
