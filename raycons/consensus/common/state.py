"""What a replica of Raft or MultiPaxos has in every role, and the operations that both share."""

from __future__ import annotations

from collections.abc import Callable, Collection
from random import Random
from typing import TYPE_CHECKING, Any, Literal

from raycons.config import RaftSettings
from raycons.consensus.common.election_timer import ElectionTimer, leader_timeout_s
from raycons.consensus.common.outbox import Outbox
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import (
    NEVER,
    EntryId,
    FormatVersions,
    Outdated,
    Refusal,
    Retired,
    RoleChanged,
    Term,
    WriteNumber,
)
from raycons.consensus.messages import SnapshotChunk
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.round_trips import PeerRoundTrips
from raycons.util.buggify import buggify

if TYPE_CHECKING:
    from raycons.consensus.common.changes import Change
    from raycons.consensus.common.leader import LeaderState

RoleName = Literal["follower", "pre-candidate", "candidate", "leader"]
UNMEASURED_SHARE = 0.3  # of the election timeout: the wait for an answer over an unknown distance


def _admit_any(chunk: SnapshotChunk, now: float) -> bool:
    return True


class ReplicaState:
    """A replica's identity, term, role, and knowledge of the leader."""

    # Slots, because CPython searches an object's dict before each method call if the dict has more
    # than 30 attributes.
    __slots__ = (
        "admit_chunk", "disk_lags", "halted", "id", "leader", "leader_connection_lost",
        "leader_heard_at", "lossy_leader", "outbox", "promised_until", "retired", "role",
        "round_trips", "settings", "term", "timer", "versions",
    )  # fmt: skip

    leadership: LeaderState | None  # only while this replica leads
    avoids_lossy_links = True  # whether a leader hands over because of them; see `degradation`

    def __init__(self, id: ReplicaId, settings: RaftSettings, random: Random, version: int) -> None:
        self.id = id
        self.settings = settings
        self.versions = FormatVersions(version, version)
        self.admit_chunk: Callable[[SnapshotChunk, float], bool] = _admit_any  # see the contract
        self.outbox: Outbox[Any] = Outbox()
        self.timer = self.new_timer(random)
        self.round_trips = PeerRoundTrips(settings.election_timeout_s)

        self.term: Term = 0  # in Paxos, the highest ballot that this replica promised
        self.role: RoleName = "follower"
        self.retired = False
        self.halted = False  # retired or outdated: this replica ignores messages and sends none

        self.leader: ReplicaId = 0
        self.leader_heard_at = -NEVER
        self.leader_connection_lost = False
        self.promised_until = 0.0  # no vote before this time: the leader's lease depends on it

        # These findings of `degradation` are about disks and links, so they outlast a term.
        self.disk_lags = False  # see the contract
        self.lossy_leader: ReplicaId = 0  # the leader that tried to hand over because of loss

    # --- provided by each protocol ----------------------------------------------------------------

    @property
    def configuration(self) -> Configuration:
        """The newest configuration that this replica acts on."""
        raise NotImplementedError

    @property
    def configuration_index(self) -> Index:
        """The index of the newest configuration's entry."""
        raise NotImplementedError

    @property
    def lease_s(self) -> float:
        """How long a promise to a leader lasts; 0 without leases."""
        raise NotImplementedError

    def can_commit_with(self, members: Collection[ReplicaId]) -> bool:
        """Whether these members are enough to commit an entry."""
        raise NotImplementedError

    def could_serve(self, granted: Collection[ReplicaId]) -> bool:
        """Whether these members are enough to elect a leader, and to commit its entries."""
        raise NotImplementedError

    def become_follower(self, leader: ReplicaId, now: float, reason: str) -> None:
        """Follow `leader` (0: unknown) in the current term."""
        raise NotImplementedError

    def become_pre_candidate(self, now: float, reason: str) -> None:
        raise NotImplementedError

    def become_candidate(self, now: float, release: bool) -> None:
        """Campaign in a new term or ballot; `release`: the leader requested this."""
        raise NotImplementedError

    def resume_campaign(self, now: float) -> None:
        """Become a candidate again in the same term or ballot."""
        raise NotImplementedError

    def become_leader(self, now: float) -> None:
        raise NotImplementedError

    # --- what only a leader does or knows; see the contract ---------------------------------------

    def propose_change(self, change: Change, based_on: Index, now: float) -> EntryId | Refusal:
        if self.leadership is None:
            return self.not_leader()
        return self.leadership.changes.propose(change, based_on, now)

    def transfer(self, to: ReplicaId, now: float) -> Refusal | None:
        if self.leadership is None:
            return self.not_leader()
        return self.leadership.transfer(to, now)

    @property
    def term_start(self) -> Index:
        return 0 if self.leadership is None else self.leadership.term_start

    @property
    def transferee(self) -> ReplicaId:
        return 0 if self.leadership is None else self.leadership.transferee

    @property
    def uncommitted_bytes(self) -> int:
        return 0 if self.leadership is None else self.leadership.uncommitted_bytes

    # --- the leader, as others see it -------------------------------------------------------------

    def follow(self, sender: ReplicaId, now: float) -> None:
        """A message from the leader of the current term arrived."""
        assert self.role != "leader", f"two leaders in term {self.term}: {self.id} and {sender}"
        if self.leader != sender or self.role != "follower":
            self.become_follower(sender, now, f"replica {sender} leads")
        self.leader_heard_at, self.leader_connection_lost = now, False

    def hears_leader(self, now: float) -> bool:
        """Whether a live leader is known, in which case this replica supports no other."""
        if self.role == "leader":
            return True
        return (
            self.leader != 0
            and not self.leader_connection_lost
            and now < self.leader_heard_at + leader_timeout_s(self.settings, self.timer.pace)
        )

    def promise_lease(self, now: float) -> float:
        """With leases, support no candidate for a while; return for how long."""
        lease_s = self.lease_s
        if lease_s:
            self.promised_until = max(self.promised_until, now + lease_s)
        return lease_s

    def promised_not_to_vote(self, now: float) -> bool:
        """Whether a lease forbids this replica to vote for others, and to campaign."""
        return now < self.promised_until

    @property
    def needed_peers(self) -> Collection[ReplicaId]:
        """See the contract: a leader that removes itself leads until it has handed over."""
        return (self.leader,)

    def not_leader(self) -> Refusal:
        """The refusal of a request that only a leader can serve."""
        return Refusal("not-leader", self.leader)

    def announce(self, reason: str) -> None:
        """Report the current role to the driver, with the reason for the change."""
        self.outbox.emit(RoleChanged(self.role, self.term, self.leader, reason))

    # --- campaigns --------------------------------------------------------------------------------

    def new_timer(self, random: Random) -> ElectionTimer:
        """The election timer; an experiment may give it other timeouts."""
        return ElectionTimer(self.settings, random)

    @buggify("impatient-election")
    def reset_election_timer(self, now: float) -> None:
        """Wait a random time between one and two election timeouts (Raft paper, section 5.2)."""
        self.timer.reset(self.leader_heard_at, now)

    def campaign_rank(self) -> int:
        """How many replicas should campaign before this one if the leader fails."""
        return sum(id < self.id for id in self.configuration.proposers if id != self.leader)

    def all_connected(self, now: float) -> None:
        """A new group has no leader to wait for, so one of its proposers asks for pre-votes now.

        Nonces are random, so the leaders of many groups do not gather on one host.
        """
        if self.term or self.promised_not_to_vote(now):
            return
        proposers = (it for it in self.configuration.peers if it.id in self.configuration.proposers)
        _, first = min(((peer.nonce, peer.id) for peer in proposers), default=(0, 0))
        if first == self.id:
            self.timer.schedule_first_campaign(now)

    def note_pre_vote_answer(self, sender: ReplicaId, asked_at: float | None, now: float) -> None:
        """Measure the round trip, and extend a rival's head start by that time."""
        if asked_at is None or asked_at > now:
            return  # the sender runs an older release, or this host has restarted
        self.round_trips.add(sender, asked_at, now)
        self.timer.extend_head_start(now - asked_at, now)

    # --- disks and links --------------------------------------------------------------------------

    @property
    def durable_number(self) -> WriteNumber:
        """The newest write that is on disk."""
        return self.outbox.durable_number

    def disk_is_silent(self, now: float) -> bool:
        """Whether a write has waited for the disk for longer than an election timeout.

        Such a replica must not campaign: the write may be the vote that another candidate needs.
        """
        writes = self.outbox.writes
        return bool(writes) and now - writes[0].at > self.settings.election_timeout_s

    def reply_timeout_s(self, now: float) -> float:
        """How long a peer may take to answer: from a heartbeat interval to an election timeout."""
        settings = self.settings
        timeout_s = self.round_trips.timeout_s(now, UNMEASURED_SHARE * settings.election_timeout_s)
        return max(settings.heartbeat_interval_s, timeout_s)

    def note_disk_lag(self, lags: bool) -> None:
        """Record whether the followers commit without this replica's disk."""
        self.disk_lags = lags

    def note_lossy_leader(self, id: ReplicaId) -> None:
        """Record the leader that tried to hand over because of loss; 0: none."""
        self.lossy_leader = id

    # --- halting ----------------------------------------------------------------------------------

    def check_version(self, configuration: Configuration) -> None:
        """Halt if the group writes a format that only a newer release handles; see `changes`."""
        if configuration.version > self.versions.newest and not self.halted:
            self.halted = True
            self.outbox.emit(Outdated(configuration.version, self.versions.newest))

    def retire(self, now: float, reason: str) -> None:
        """Never vote, campaign or acknowledge again under this identity."""
        self.become_follower(0, now, f"retired: {reason}")
        self.retired = self.halted = True
        self.outbox.emit(Retired(reason))
