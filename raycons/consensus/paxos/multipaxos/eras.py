"""Eras: ranges of slots with the same acceptors.

A configuration that was chosen in slot i is in force from slot i + window on, until the next one
replaces it.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raycons.consensus.configuration import Configuration, Role
from raycons.consensus.quorum import Index, QuorumSystem, ReplicaId


class Era(NamedTuple):
    """The slots from `first` until the next era, and the acceptors that decide in them."""

    slot: Index  # the slot in which the configuration was chosen
    configuration: Configuration
    first: Index
    quorums: QuorumSystem | None  # None: not known yet, in a joining member

    def prepares(self, granted: Collection[ReplicaId]) -> bool:
        """Whether `granted` is a quorum of phase 1."""
        return self.quorums is not None and self.quorums.prepares(granted)

    def chooses(self, accepted: Collection[ReplicaId]) -> bool:
        """Whether `accepted` is a quorum of phase 2."""
        return self.quorums is not None and self.quorums.chooses(accepted)


def era_of(slot: Index, configuration: Configuration) -> Era:
    """The era that a configuration begins; the first configuration is in force from the first
    slot.
    """
    first = slot + configuration.window if slot else 0
    quorums = configuration.quorums if configuration.voters else None
    return Era(slot, configuration, first, quorums)


def joined(newest: Configuration, earlier: Sequence[Configuration]) -> Configuration:
    """`newest` as a joint configuration, with the voters of the `earlier` ones as leaving.

    >>> from raycons.consensus.configuration import Peer
    >>> voters = [Peer(id, 0, Role.VOTER) for id in (1, 2, 3)]
    >>> both = joined(Configuration((voters[0],), 4), [Configuration(tuple(voters), 4)])
    >>> sorted(both.voters), sorted(both.outgoing), both.joint
    ([1], [1, 2, 3], True)
    """
    before = {peer.id: peer for one in earlier for peer in one.peers}
    voting = {id for one in earlier for id in one.voters}
    gone = [peer for id, peer in before.items() if id not in newest.ids]
    return replace(
        newest,
        peers=(
            *(replace(peer, leaving=peer.id in voting) for peer in newest.peers),
            *(replace(peer, role=Role.LEARNER, leaving=peer.id in voting) for peer in gone),
        ),
        outgoing_shape=earlier[-1].shape,
    )
