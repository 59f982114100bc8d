"""Waits for enough hosts at a start, and warns if the loss of one would cost several members.

Ray's launchers return while most hosts are still being set up. A cluster that is created then has
all its members on the first host, and moves them only later.

By default, Ray's head keeps its state in memory. After a restart it does not know the other nodes,
and Ray ends on all of them.
"""

import asyncio
import contextlib
import os
import warnings

from raycons.errors import MembersMissing, RayconsError
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.eligibility import exclusion_notes
from raycons.runtime.cluster.hosts import (
    HostReport,
    ineligible,
    inspect_hosts,
    usable,
    why_unusable,
)
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.naming import running_members
from raycons.runtime.cluster.ray_connection.heads import joined_head
from raycons.runtime.cluster.ray_connection.nodes import excluded_nodes, find_autoscaler, ray_nodes
from raycons.runtime.cluster.ray_connection.ray_record import read_ray_record
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.start_notice import waits_for
from raycons.runtime.cluster.status import configuration_of, machine_count, shared_host_warning
from raycons.runtime.member.ray_support.lookup import call_in_thread, started_ray_here
from raycons.runtime.ray_internals import gcs
from raycons.runtime.ray_internals.host import started_address

POLL_S = 1.0  # between two checks
INSPECT_S = 1.0  # a start does not wait longer for a warning

NO_PERSISTENCE_WARNING = (
    "Ray's head keeps its state in memory: when it restarts, Ray and all members stop on every "
    "host. Start it with RAY_gcs_storage=rocksdb and RAY_gcs_storage_path, as in deploy/ray.env"
)
NO_ARCHIVE_WARNING = (
    "The data is lost with this host's disk, unless the cluster has an archive: start(..., "
    'archive="s3://bucket/path"), or RAYCONS_ARCHIVE'
)


async def wait_for_machines(
    name: str, settings: ClusterSettings, machines: int, timeout_s: float
) -> None:
    """Wait until Ray has enough hosts for the members of a new cluster.

    With one machine, it checks nothing. An existing cluster needs only the hosts with its data.
    Raises MembersMissing after `timeout_s`.
    """
    clock = asyncio.get_running_loop().time
    deadline = clock() + timeout_s
    while machines > 1 and not await call_in_thread(running_members, name):
        hosts = await inspect_hosts(name, settings)
        there = usable(hosts)
        if len(there) >= machines or any(it.stores or it.marker or it.elsewhere for it in hosts):
            return
        if clock() + POLL_S >= deadline:
            raise MembersMissing.timed_out(
                f"cluster {name!r} requires machines={machines}, but Ray has {len(there)} that "
                f"can hold a member{_unusable_hosts_note(hosts)}: add hosts, or give them more "
                "time with timeout=; nothing was created"
            )
        waits_for(name, f"{machines} hosts that can hold a member; Ray has {len(there)}")
        await asyncio.sleep(POLL_S)


def _unusable_hosts_note(hosts: list[HostReport]) -> str:
    why = why_unusable(hosts)
    remedy = "; hosts= chooses others" if ineligible(hosts) else ""
    return f" ({why}{remedy})" if why else ""


async def warn_of_shared_hosts(spec: ClusterSpec, client: AsyncClient) -> None:
    """Warn if the loss of one host would cost more than one member, and there is no archive."""
    if _is_single_host_ray():
        return
    with contextlib.suppress(RayconsError):
        configuration = configuration_of(await client.inspect(timeout_s=INSPECT_S))
        warning = shared_host_warning(spec.name, configuration)
        if warning and not client.has_archive:
            parts = [warning, *exclusion_notes(await excluded_nodes(spec.settings.hosts))]
            if machine_count(configuration) == 1:
                parts.append(NO_ARCHIVE_WARNING)
            warnings.warn(". ".join(parts), stacklevel=3)


async def head_warnings() -> tuple[str, ...]:
    """What to tell the user if Ray's head would not know the other hosts after a restart."""
    with contextlib.suppress(RayconsError, TimeoutError):
        if await asyncio.wait_for(call_in_thread(_head_needs_persistence), INSPECT_S):
            return (NO_PERSISTENCE_WARNING,)
    return ()


def _head_needs_persistence() -> bool:
    """Under autoscaler v2, the head must forget its nodes. See deploy/ray.env for the reason."""
    return _head_lacks_persistence() and not _has_autoscaler_v2()


def _has_autoscaler_v2() -> bool:
    """Only the supervisor can tell, because it has the head's environment."""
    flag = os.environ.get("RAY_enable_autoscaler_v2", "")  # noqa: SIM112 (Ray's spelling)
    is_v2 = flag.lower() in ("1", "true")  # as Ray reads it; KubeRay sets "true"
    if not (is_v2 and os.environ.get("RAY_CLOUD_INSTANCE_ID")):
        return False
    # On KubeRay, the head has both variables even without an autoscaler.
    return "RAY_USAGE_STATS_KUBERAY_IN_USE" not in os.environ or find_autoscaler() is not None


def _head_lacks_persistence() -> bool:
    """Whether Ray has several hosts, and its head keeps their names in memory."""
    return sum(node["Alive"] for node in ray_nodes()) > 1 and gcs.is_in_memory()


def _is_single_host_ray() -> bool:
    """Whether a program started this Ray for itself, or `raycons up` did for this host."""
    if not (head := joined_head()):
        return False  # this process uses Ray Client
    record = read_ray_record()
    if record is not None and record.address == head:
        return True
    return started_ray_here() or head != started_address()
