"""Membership changes, as pure functions from one configuration to the next.

Every change of voters uses a joint configuration (Raft paper, section 6), in which each decision
needs a quorum of the old voters and a quorum of the new ones. A new member starts as a learner and
becomes a voter once it has caught up. If it `replaces` a voter, one joint change does both, so
repair never makes the quorum smaller. The quorum system changes with the voters.
"""

import msgspec

from raycons.consensus.configuration import Configuration, Duty, Peer, Role
from raycons.consensus.quorum import ReplicaId
from raycons.consensus.shapes import Majorities, Shape


class BadChange(Exception):
    """The change does not fit; `code` is no-such-member, last-voter or invalid."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


def reserve(configuration: Configuration) -> Configuration:
    """Reserve the next id for a store that is about to be created; it is the last of `reserved`."""
    return msgspec.structs.replace(
        configuration,
        next_id=configuration.next_id + 1,
        reserved=(*configuration.reserved, configuration.next_id)[-8:],
    )


def add(configuration: Configuration, joiner: Peer) -> Configuration:
    """Add a reserved replica as a learner; a JOINING one becomes a voter without another
    request.
    """
    if joiner.id not in configuration.reserved:
        raise BadChange("invalid", f"replica {joiner.id} was not reserved; reserve an id first")
    if joiner.role == Role.VOTER or joiner.leaving:
        raise BadChange("invalid", f"replica {joiner.id} must join as a learner, to catch up first")
    if configuration.has_separate_roles:
        return _succeed(configuration, joiner)
    if joiner.replaces and joiner.replaces not in configuration.voters:
        raise BadChange("no-such-member", f"replica {joiner.replaces} is not a voter to replace")
    if joiner.role == Role.JOINING:
        taken = {peer.replaces for peer in configuration.peers if peer.role == Role.JOINING}
        if joiner.replaces in {0, *taken}:
            grown(configuration, joiner.id)
    return _with(configuration, configuration.peers, joiner)


def _succeed(configuration: Configuration, joiner: Peer) -> Configuration:
    """With separate roles, a new member takes over the duty of the member that it replaces.

    It catches up first. A proxy leader has no state, so its successor takes over at once.
    """
    before = configuration.peer(joiner.replaces)
    if before is None or before.role == Role.JOINING:
        raise BadChange(
            "invalid",
            f"replica {joiner.id} must replace a member: this group has separate roles, and the "
            "number of members in each is fixed",
        )
    if before.duty != Duty.PROXY:
        joiner = msgspec.structs.replace(joiner, duty=before.duty, role=Role.JOINING)
        return _with(configuration, configuration.peers, joiner)
    rest = tuple(peer for peer in configuration.peers if peer.id != before.id)
    joiner = msgspec.structs.replace(joiner, duty=before.duty, role=Role.LEARNER, replaces=0)
    return _with(configuration, rest, joiner)


def _with(configuration: Configuration, peers: tuple[Peer, ...], joiner: Peer) -> Configuration:
    return msgspec.structs.replace(
        configuration,
        peers=(*peers, joiner),
        reserved=tuple(id for id in configuration.reserved if id != joiner.id),
    )


def remove(configuration: Configuration, id: ReplicaId) -> Configuration:
    """Remove a replica: a learner at once, a voter through a joint configuration."""
    peer = configuration.peer(id)
    if peer is None:
        raise BadChange(
            "no-such-member", f"replica {id} is not a member: {sorted(configuration.ids)}"
        )
    if configuration.has_separate_roles and peer.role != Role.JOINING:
        raise BadChange(
            "invalid",
            f"replica {id} can be replaced, not removed: this group has separate roles, and "
            "the number of members in each is fixed",
        )
    if peer.role != Role.VOTER:
        rest = tuple(other for other in configuration.peers if other.id != id)
        return msgspec.structs.replace(configuration, peers=rest)
    if len(configuration.voters) == 1:
        raise BadChange("last-voter", f"replica {id} is the last voter; add another one first")
    left = configuration.voters - {id}
    shape = _fitting(configuration, configuration.shape.removing(id, len(left)))
    return _joint(configuration, left, shape)


def promote(configuration: Configuration, id: ReplicaId) -> Configuration:
    """Make a joining replica a voter, in place of the one that it replaces, if any.

    With separate roles only acceptors vote. Any other member just takes its predecessor's place.
    """
    peer = configuration.peer(id)
    assert peer is not None and peer.role == Role.JOINING
    if configuration.has_separate_roles and peer.duty != Duty.ACCEPTOR:
        promoted = msgspec.structs.replace(peer, role=Role.LEARNER, replaces=0)
        rest = tuple(each for each in configuration.peers if each.id not in (id, peer.replaces))
        return msgspec.structs.replace(configuration, peers=(*rest, promoted))
    voters, shape = configuration.voters, configuration.shape
    if peer.replaces in voters:
        shape = shape.replacing(peer.replaces, id)
    else:
        shape = grown(configuration, id)
    return _joint(configuration, (voters | {id}) - {peer.replaces}, shape)


def grown(configuration: Configuration, id: ReplicaId) -> Shape:
    """The quorum system with `id` as an additional voter. Raises BadChange if there is none."""
    return _fitting(configuration, configuration.shape.adding(id))


def leave_joint(configuration: Configuration) -> Configuration:
    """The second half of a change: only the incoming voters remain."""
    assert configuration.joint
    return msgspec.structs.replace(
        configuration,
        peers=tuple(
            msgspec.structs.replace(peer, leaving=False, replaces=0)
            if peer.role == Role.VOTER
            else peer
            for peer in configuration.peers
            if peer.role == Role.VOTER or not peer.leaving
        ),
        outgoing_shape=Majorities(),
    )


def raise_version(configuration: Configuration, version: int) -> Configuration:
    """Allow the group to write a newer format, which every member can read."""
    assert version > configuration.version
    return msgspec.structs.replace(configuration, version=version)


def _fitting(configuration: Configuration, shape: Shape | None) -> Shape:
    """The quorum system after one voter was added or removed. Raises BadChange if there is none."""
    if shape is None:
        raise BadChange(
            "invalid",
            f"the quorums are a {configuration.shape}, in which each voter has a fixed place: lost "
            "ones are replaced, but none is added or removed; for another number of voters start "
            "another cluster",
        )
    return shape


def _joint(
    configuration: Configuration, voters: frozenset[ReplicaId], shape: Shape
) -> Configuration:
    assert not configuration.joint and voters
    outgoing = configuration.voters
    return msgspec.structs.replace(
        configuration,
        peers=tuple(
            msgspec.structs.replace(
                peer,
                role=Role.VOTER
                if peer.id in voters
                else (Role.LEARNER if peer.role == Role.VOTER else peer.role),
                leaving=peer.id in outgoing,
            )
            for peer in configuration.peers
        ),
        shape=shape,
        outgoing_shape=configuration.shape,
    )
