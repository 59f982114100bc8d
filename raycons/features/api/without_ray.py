"""Observes a cluster from a host with a member while Ray's head is away.

No program can join Ray then. But the directory of the member's store has what a client needs: the
cluster's settings and secret, and the address at which the member listens. A member in memory shows
them in a notice (`member.ray_support.local_endpoints`). That member names the others.
"""

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from raycons.features.etcd.hosting.gateway_config import gateway_urls
from raycons.runtime.client.background import background
from raycons.runtime.cluster.connection import client_settings, reopen_client
from raycons.runtime.cluster.hosts import decode_settings
from raycons.runtime.cluster.markers import read_marker
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.member_statuses import collect_statuses
from raycons.runtime.cluster.naming import is_valid_name
from raycons.runtime.cluster.ray_connection.heads import (
    accepts_connections,
    is_alive,
    unreachable_head,
)
from raycons.runtime.cluster.status import ClusterStatus, head_down_note, summarize
from raycons.runtime.cluster.store_holders import holding_ray_address
from raycons.runtime.member.ray_support.local_endpoints import LocalEndpoint, local_endpoints
from raycons.runtime.store import directory
from raycons.runtime.transport.contract import Address, PeerId

REPLY_TIMEOUT_S = 1.0  # for a member on this host to answer


class LocalCluster(NamedTuple):
    """A cluster with a living member on this host."""

    cluster_spec: ClusterSpec
    members: dict[PeerId, Address]  # those on this host
    head: str  # of Ray; it does not answer

    def status(self, *, timeout: float = 10.0) -> ClusterStatus:
        """The cluster's status. Raises Unavailable if no member on this host answers."""
        return background().run(self._status(timeout))

    async def _status(self, timeout_s: float) -> ClusterStatus:
        far_s = self.cluster_spec.settings.raft.election_timeout_s
        longest_s = min(max(REPLY_TIMEOUT_S, 2 * far_s), timeout_s)
        settings = client_settings(self.cluster_spec.settings.member)
        client = await reopen_client(self.cluster_spec, self.members, settings)
        try:
            await client.inspect(0, timeout_s=longest_s)  # any member, which names the others
            answers = await collect_statuses(client, None, (), longest_s, far_s)
        finally:
            await client.close()
        return summarize(
            self.cluster_spec, answers, (head_down_note(self.head),), gateway_urls=gateway_urls
        )


def running_local_clusters() -> dict[str, LocalCluster]:
    """The clusters with a living member on this host, by name, but for those whose Ray's head
    answers.
    """
    head = unreachable_head()
    if head is None:
        return {}
    try:
        names = sorted(filter(is_valid_name, os.listdir(directory.default_root())))
    except OSError:  # there is none, or it is another user's
        names = []
    found = {name: _local_cluster(name, head) for name in names if not _has_another(name, head)}
    on_disk = {name: each for name, each in found.items() if each is not None}
    return _in_memory(local_endpoints()) | on_disk


def _in_memory(posted: Sequence[LocalEndpoint]) -> dict[str, LocalCluster]:
    away = {head for head in {notice.head for notice in posted} if not is_alive(head)}
    found: dict[str, LocalCluster] = {}
    for each in posted:
        if each.head in away and accepts_connections(*each.address):
            with contextlib.suppress(msgspec.MsgspecError):  # another release
                cluster_spec = ClusterSpec(
                    name=each.cluster,
                    uuid=each.uuid,
                    secret=each.secret,
                    settings=decode_settings(each.settings),
                )
                first = found.setdefault(each.cluster, LocalCluster(cluster_spec, {}, each.head))
                if first.cluster_spec.uuid == each.uuid:  # each Ray may have a cluster of the name
                    first.members[each.id] = each.address
    return found


def _has_another(name: str, silent: str) -> bool:
    """Whether the cluster runs in a Ray on this host with another head, which answers.

    Such as the Ray that a notebook has started, beside the address of one that was killed.
    """
    head = holding_ray_address(name)
    return head not in ("", silent) and is_alive(head)


def _local_cluster(name: str, head: str) -> LocalCluster | None:
    marker = read_marker(name)
    root = Path(marker.path) if marker is not None and marker.path else directory.default_root()
    members: dict[PeerId, Address] = {}
    cluster_spec = None
    for path, identity, _ in directory.find(root, name):
        # Another release, or a cluster with transport="actor", may have left no address.
        with contextlib.suppress(OSError, msgspec.MsgspecError):
            address = msgspec.json.decode((path / directory.ADDRESS).read_bytes(), type=Address)
            if identity is not None and accepts_connections(*address):
                members[identity.replica] = address
                cluster_spec = ClusterSpec(
                    name=name,
                    uuid=identity.cluster_id,
                    secret=(path / directory.SECRET).read_bytes(),
                    settings=decode_settings((path / directory.SETTINGS).read_bytes()),
                )
    return LocalCluster(cluster_spec, members, head) if cluster_spec is not None else None
