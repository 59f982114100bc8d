"""Decides which links to peers stay open, for the real transports and for the simulator.

A member keeps a link to each peer in its configuration. But a configuration can take effect before
the peers that it removes have played their part: a removed leader must commit the change and hand
over, and any other removed member must be told. So such a link stays open for as long as the engine
needs the peer, which ends with that leadership or that message. `admission` refuses new connections
of the peer, so the link never opens again.
"""

from collections.abc import Mapping

from raycons.consensus.configuration import Configuration
from raycons.runtime.member.contract import Addresses, GroupEngine
from raycons.runtime.transport.contract import Address, PeerId


class PeerLinks:
    """The peers that member `id` stays connected to."""

    def __init__(self, id: PeerId) -> None:
        self.ids: frozenset[PeerId] = frozenset()
        self._id = id
        self._configuration: Configuration | None = None
        self._removed: frozenset[PeerId] = frozenset()  # those of `ids` that are still needed

    def are_outdated(self, engine: GroupEngine) -> bool:
        """Whether `update` is due; ask after each turn."""
        if engine.configuration is not self._configuration:
            return True
        return bool(self._removed) and not self._removed.issubset(engine.needed_peers)

    def update(self, engine: GroupEngine, known: Mapping[PeerId, Address]) -> None:
        """Choose the peers. A member that joins has no configuration yet, and keeps all `known`."""
        self._configuration = engine.configuration
        members = self._members(known)
        self._removed = (self.ids - members).intersection(engine.needed_peers)
        self.ids = members | self._removed

    def for_clients(self, known: Mapping[PeerId, Address], own: Address) -> Addresses:
        """The addresses that this member announces: its own, and those of the other members."""
        listed = {id: known[id] for id in self._members(known) if id in known} | {self._id: own}
        return tuple((id, at.host, at.port) for id, at in sorted(listed.items()))

    def _members(self, known: Mapping[PeerId, Address]) -> frozenset[PeerId]:
        assert self._configuration is not None
        return frozenset(self._configuration.ids or known) - {self._id}
