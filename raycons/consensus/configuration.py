"""The members of a group: voters, learners, and the two halves of a joint change.

A configuration is a value in the log. It takes effect when it is appended, not when it commits
(Raft paper, section 6). Ids come from `next_id` and are never reused. Each is paired with the nonce
of its store, so a new store under an old id is not accepted.
"""

import enum
from functools import cached_property

import msgspec

from raycons.config import Roles
from raycons.consensus.quorum import Joint, QuorumSystem, ReplicaId
from raycons.consensus.shapes import Majorities, Shape


class Role(enum.IntEnum):
    """The role of a replica in the group.

    The numbers are part of the log's format; 3 is reserved for a witness.
    """

    LEARNER = 0  # receives the log, counts in no quorum
    JOINING = 1  # a learner that becomes a voter once it has caught up
    VOTER = 2


class Duty(enum.IntEnum):
    """Which of MultiPaxos' roles a replica plays, if each role has its own members.

    The numbers are part of the log's format.
    """

    ALL = 0  # all roles
    PROPOSER = 1  # can be the leader, which assigns slots to commands
    PROXY = 2  # sends the leader's proposals to the acceptors
    ACCEPTOR = 3  # accepts proposals, and so decides
    REPLICA = 4  # applies decided commands, and serves clients

    @cached_property
    def accepts(self) -> bool:
        """Whether the replica is an acceptor, whose acceptances count towards choosing a value."""
        return self in (Duty.ALL, Duty.ACCEPTOR)

    @cached_property
    def logs(self) -> bool:
        """Whether the replica has the log on disk; a proposer keeps only its end, in memory."""
        return self != Duty.PROPOSER

    @cached_property
    def vouches(self) -> bool:
        """Whether the replica must keep chosen entries, because others discard their copies once it
        reports that it has them.
        """
        return self in (Duty.ACCEPTOR, Duty.REPLICA)

    @cached_property
    def applies(self) -> bool:
        """Whether the replica has a state machine with the group's state."""
        return self in (Duty.ALL, Duty.REPLICA)


def duties(roles: Roles | None, together: int) -> list[Duty]:
    """The duty of each initial member, in the order of their ids.

    Without `roles` there are `together` members, each with all roles.

    >>> [duty.name for duty in duties(Roles(proposers=1, proxies=1, acceptors=1, replicas=1), 3)]
    ['PROPOSER', 'PROXY', 'ACCEPTOR', 'REPLICA']
    >>> [duty.name for duty in duties(None, 3)]
    ['ALL', 'ALL', 'ALL']
    """
    if roles is None:
        return [Duty.ALL] * together
    return [
        *[Duty.PROPOSER] * roles.proposers,
        *[Duty.PROXY] * roles.proxies,
        *[Duty.ACCEPTOR] * roles.acceptors,
        *[Duty.REPLICA] * roles.replicas,
    ]


class Peer(msgspec.Struct, frozen=True, array_like=True):
    """One replica of the group, as the configuration lists it."""

    id: ReplicaId
    nonce: int  # created with the store; the pair (id, nonce) is the identity
    role: Role
    leaving: bool = False  # a voter of the outgoing half of a joint configuration
    replaces: ReplicaId = 0  # the voter that leaves when this joining replica becomes a voter
    host: str = ""  # the host that holds the store, by its own id (not Ray's)
    duty: Duty = Duty.ALL


class Configuration(msgspec.Struct, frozen=True, array_like=True, dict=True):
    """The members of a group at one point of its log."""

    peers: tuple[Peer, ...]
    next_id: ReplicaId
    reserved: tuple[ReplicaId, ...] = ()  # ids assigned to stores that are being created
    version: int = 1  # the newest format that members may write; see `common.changes`
    lease_s: float = 0.0  # how long a promise not to vote lasts; 0: no leases
    window: int = 0  # MultiPaxos: slots from this configuration's entry to its effect; 0: at once
    shape: Shape = Majorities()  # the quorums of the voters (Paxos)
    outgoing_shape: Shape = Majorities()  # the quorums of the outgoing voters

    @cached_property
    def voters(self) -> frozenset[ReplicaId]:
        """The voters of the incoming half, or all voters if the configuration is not joint."""
        return frozenset(peer.id for peer in self.peers if peer.role == Role.VOTER)

    @cached_property
    def outgoing(self) -> frozenset[ReplicaId]:
        """The voters of the outgoing half; empty when the configuration is not joint."""
        return frozenset(peer.id for peer in self.peers if peer.leaving)

    @cached_property
    def halves(self) -> tuple[frozenset[ReplicaId], ...]:
        """The sets of voters; a decision needs a majority of each."""
        return (self.voters, self.outgoing) if self.outgoing else (self.voters,)

    @cached_property
    def quorums(self) -> QuorumSystem:
        """The quorums of the voters; in a joint configuration, of both halves.

        Raises BadArgument if there is no voter, as in a joining member that has no configuration
        yet.
        """
        incoming = self.shape.system(self.voters)
        if not self.outgoing:
            return incoming
        return Joint([incoming, self.outgoing_shape.system(self.outgoing)])

    @property
    def joint(self) -> bool:
        """Whether a change of voters is in progress."""
        return bool(self.outgoing)

    @cached_property
    def electors(self) -> frozenset[ReplicaId]:
        """All replicas whose vote counts in some half."""
        return self.voters | self.outgoing

    @cached_property
    def ids(self) -> frozenset[ReplicaId]:
        """All replicas that receive the log."""
        return frozenset(peer.id for peer in self.peers)

    @cached_property
    def joining(self) -> frozenset[ReplicaId]:
        """The replicas that become voters once they have caught up."""
        return frozenset(peer.id for peer in self.peers if peer.role == Role.JOINING)

    @cached_property
    def has_separate_roles(self) -> bool:
        """Whether each role has its own members (MultiPaxos)."""
        return any(peer.duty != Duty.ALL for peer in self.peers)

    @cached_property
    def proposers(self) -> frozenset[ReplicaId]:
        """The replicas that may lead: the voters, or the members that only propose.

        This includes joining proposers: one of them may be the only proposer left, before it learns
        that it has caught up.
        """
        if not self.has_separate_roles:
            return self.voters
        return frozenset(peer.id for peer in self.peers if peer.duty == Duty.PROPOSER)

    @cached_property
    def proxies(self) -> frozenset[ReplicaId]:
        """The members that send the leader's proposals to the acceptors; if there are none, the
        leader does so itself.
        """
        return self.playing(Duty.PROXY)

    def playing(self, duty: Duty) -> frozenset[ReplicaId]:
        """The members with this duty, except those that are still catching up."""
        return frozenset(
            peer.id for peer in self.peers if peer.duty == duty and peer.role != Role.JOINING
        )

    def peer(self, id: ReplicaId) -> Peer | None:
        """The entry of replica `id`, or None."""
        return self._by_id.get(id)

    def on_host_of(self, id: ReplicaId) -> int:
        """The number of replicas on the host of replica `id`, which counts itself.

        >>> peers = [Peer(id, 0, Role.VOTER, host=host) for id, host in enumerate("aab", 1)]
        >>> [Configuration(tuple(peers), next_id=4).on_host_of(id) for id in (1, 3, 9)]
        [2, 1, 0]
        """
        peer = self.peer(id)
        return 0 if peer is None else sum(each.host == peer.host for each in self.peers)

    @cached_property
    def _by_id(self) -> dict[ReplicaId, Peer]:
        return {peer.id: peer for peer in self.peers}


decode_configuration = msgspec.msgpack.Decoder(Configuration).decode
