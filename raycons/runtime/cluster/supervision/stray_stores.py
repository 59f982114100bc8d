"""Finds the stores of replicas that were replaced or removed, so that the status can name them.

They are never deleted automatically: a removed member's data stays, and a damaged store is
evidence. A store counts as stray only once the configuration no longer lists its replica, which is
after its successor has caught up and votes.

A look at a node is a task, which keeps an autoscaler from finding the node idle. So each node is
asked once when it joins, and once after a replica has left the configuration.
"""

import logging
import math
from collections.abc import Collection, Set

from raycons.consensus.configuration import Configuration
from raycons.errors import RayconsError
from raycons.runtime.cluster.hosts import look_here, on_nodes
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.transport.contract import PeerId

log = logging.getLogger(__name__)

# Before a node is asked again that has a stray store, or did not answer. One with a member is never
# idle, and is asked about its stray stores at every check.
RECHECK_S = 3600.0


class StrayStores:
    """The stray stores on the living nodes."""

    def __init__(self) -> None:
        self._former: Set[PeerId] = frozenset()  # the replicas that have left the configuration
        self._due: dict[str, float] = {}  # when to ask each node again
        self._notes: dict[str, list[str]] = {}  # by node

    @property
    def notes(self) -> tuple[str, ...]:
        """One for each store; several nodes may share a host."""
        return tuple(sorted({note for notes in self._notes.values() for note in notes}))

    async def update(
        self,
        cluster_spec: ClusterSpec,
        configuration: Configuration,
        alive: Collection[str],
        homes: Collection[str],
        now: float,
    ) -> None:
        """Ask the `alive` nodes that are due. Call it only while all members serve, on `homes`."""
        former = {*range(1, configuration.next_id)} - configuration.ids
        if former != self._former:
            self._former, self._due = former, {}
        known = self.notes
        self._due = {node: due for node, due in self._due.items() if node in alive}
        self._notes = {node: notes for node, notes in self._notes.items() if node in alive}
        asked = [
            node
            for node in alive
            if now >= self._due.get(node, now) or (node in homes and self._notes.get(node))
        ]
        if former and asked and cluster_spec.settings.storage != "memory":
            await self._ask(cluster_spec, asked, now)
        for note in sorted({*self.notes} - {*known}):
            log.warning("event=stray-store cluster=%s note=%r", cluster_spec.name, note)

    async def _ask(self, cluster_spec: ClusterSpec, nodes: list[str], now: float) -> None:
        self._due |= dict.fromkeys(nodes, now + RECHECK_S)
        arguments = cluster_spec.name, cluster_spec.settings.path
        try:
            hosts = await on_nodes(look_here, arguments, nodes)
        except RayconsError as error:  # this must not delay a repair
            log.warning("event=stores-not-checked cluster=%s error=%s", cluster_spec.name, error)
            return
        for node, host in hosts.items():
            if host is None:
                continue
            self._notes[node] = [
                f"{store.path} on {host.hostname} belongs to replica {store.id}, which is no "
                f"longer a member{store.retired and f' ({store.retired})'}; it is kept: delete it "
                "to free its space"
                for store in host.stores
                if store.uuid == cluster_spec.uuid and store.id in self._former
            ]
            if not self._notes[node]:
                self._due[node] = math.inf
