"""The common state of Raft and MultiPaxos replicas: roles, leadership, and the queue of effects.

Both protocols have one leader at a time, a log, and messages that wait for the disk. `raft/core.py`
and `paxos/multipaxos/core.py` add the state of each protocol. `reads.py` and `changes.py` beside
this file share reads and membership changes in the same way.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from random import Random
from typing import Any, Literal

from raycons.backoff import doubled
from raycons.config import RaftSettings
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import (
    NEVER,
    Effect,
    Outdated,
    Refusal,
    Retired,
    RoleChanged,
    Send,
    Term,
)
from raycons.consensus.deferral import DeferredFollowers
from raycons.consensus.health import SyncTimes
from raycons.consensus.messages import Retire, SnapshotChunk
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.round_trips import PeerRoundTrips

RoleName = Literal["follower", "pre-candidate", "candidate", "leader"]
FIRST_FOLLOWER_TIMEOUTS = (1.05, 1.15)
UNMEASURED_SHARE = 0.3  # of the election timeout: the wait for an answer over an unknown distance


def _admit_any(chunk: SnapshotChunk, now: float) -> bool:
    return True


class ReplicaState:
    """State and methods that every duty of a replica uses.

    `start` is the state that the replica restores from its disk; each protocol has its own type.
    """

    # Slots, because CPython searches an object's dict before each method call if the dict has more
    # than 30 attributes.
    __slots__ = (
        "_effects",
        "_persist_at",
        "_sends",
        "admit_chunk",
        "beat_due",
        "beat_round",
        "deferral",
        "disk_lags",
        "durable_number",
        "election_deadline",
        "halted",
        "hand_back",
        "handover_term",
        "hard_state_dirty",
        "hard_state_write",
        "head_start_until",
        "heartbeat_due",
        "id",
        "leader",
        "leader_connection_lost",
        "leader_heard_at",
        "leases_ended",
        "led_from_us",
        "led_since",
        "lossy_leader",
        "lossy_round",
        "newest_version",
        "progress",
        "promised_until",
        "quick_after",
        "quick_retry_s",
        "random",
        "ranks_first",
        "retired",
        "role",
        "round",
        "round_trips",
        "settings",
        "syncs",
        "term",
        "term_start",
        "transfer_deadline",
        "transferee",
        "trials",
        "uncommitted_bytes",
        "write_number",
        "writes",
        "yielded",
    )  # fmt: skip

    def __init__(
        self, id: ReplicaId, start: Any, settings: RaftSettings, random: Random, now: float
    ) -> None:
        self.id = id
        self.settings = settings
        self.random = random
        self.newest_version = 1  # the newest format that this release handles
        self.round_trips = PeerRoundTrips(settings.election_timeout_s)

        self.term: Term = 0  # in Paxos, the highest ballot that this replica promised
        self.role: RoleName = "follower"
        self.leader: ReplicaId = 0
        self.retired = False
        self.halted = False  # retired or outdated: this replica ignores messages and sends none

        # Writes. The protocol gathers them, and makes one effect of them at each drain.
        self.write_number = 0  # of the newest write that was emitted
        self.durable_number = 0
        self.hard_state_write = 0  # the write that made the present term and vote durable
        self.hard_state_dirty = False
        self.writes: deque[Any] = deque()  # not durable yet; each has a `number` and a time `at`
        self.syncs = SyncTimes()
        self.admit_chunk: Callable[[SnapshotChunk, float], bool] = _admit_any  # see the contract

        # Followers and candidates.
        self.leader_heard_at = -NEVER
        self.leader_connection_lost = False
        self.ranks_first = False  # among the replicas that can succeed the leader
        self.quick_retry_s = 0.0  # how soon to campaign again after a quick campaign failed
        self.quick_after = 0.0  # no quick campaign before this time
        self.promised_until = 0.0  # no vote before this time: the leader's lease depends on it
        self.election_deadline = 0.0
        self.head_start_until = 0.0  # until then, a candidate should have no rival
        self.yielded = False  # during its own pre-vote, it granted one to a rival that ranks higher

        # Leaders.
        self.progress: dict[ReplicaId, Any] = {}
        self.deferral = DeferredFollowers(settings.thrift_s)
        self.term_start: Index = 0  # once this is committed, so is everything from earlier leaders
        self.led_since = 0.0
        self.led_from_us = 0  # the replicated time at `led_since`
        self.round = 0  # numbers this replica's heartbeat rounds, never reused
        self.heartbeat_due = 0.0
        self.beat_due = 0.0
        self.beat_round = 0  # the newest round at the last `beat`
        self.uncommitted_bytes = 0
        self.transferee: ReplicaId = 0
        self.transfer_deadline = 0.0
        self.disk_lags = False  # see the contract
        self.lossy_leader: ReplicaId = 0  # tried to hand over because of loss; see `degradation`
        self.lossy_round = 0  # the last round before this leader changed that
        self.hand_back: tuple[Term, ReplicaId] = 0, 0  # when its trial failed, and who began it
        self.handover_term = 0  # the last term in which it tried to make way
        self.trials = 0  # its attempts in that term
        self.leases_ended = False  # this leader asked another replica to campaign: no lease reads

        self._sends: list[Effect] = []  # need no write, so they come before `_effects`
        self._effects: list[Effect] = []
        self._persist_at = 0  # where in `_effects` the pending write belongs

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

    def not_leader(self) -> Refusal:
        """The refusal of a request that only a leader can serve."""
        return Refusal("not-leader", self.leader)

    def promised_not_to_vote(self, now: float) -> bool:
        """Whether a lease forbids this replica to vote for others, and to campaign."""
        return now < self.promised_until

    def reply_timeout_s(self, now: float) -> float:
        """How long a peer may take to answer: from a heartbeat interval to an election timeout."""
        settings = self.settings
        timeout_s = self.round_trips.timeout_s(now, UNMEASURED_SHARE * settings.election_timeout_s)
        return max(settings.heartbeat_interval_s, timeout_s)

    # --- the disk ---------------------------------------------------------------------------------

    def running_sync_s(self, now: float) -> float:
        """How long the current sync has taken so far; 0 without one."""
        return now - max(self.writes[0].at, self.syncs.finished_at) if self.writes else 0.0

    def disk_silent(self, now: float, for_s: float) -> bool:
        """Whether a write has waited for the disk for longer than `for_s`.

        Such a replica must not campaign: the write may be the vote that another candidate needs.
        """
        return bool(self.writes) and now - self.writes[0].at > for_s

    def sync_s(self, now: float) -> float:
        """The longest of the recent syncs, including the current one."""
        return max(self.running_sync_s(now), *self.syncs.recent_s)

    # --- effects ----------------------------------------------------------------------------------

    def emit(self, effect: Effect) -> None:
        """Return an effect with the next drain."""
        self._effects.append(effect)

    def send(self, to: ReplicaId, message: Any) -> None:
        """Send a message that depends on no write of this replica.

        A leader's messages are of this kind: its term is durable on the quorum that elected it.
        """
        self._sends.append(Send(to, message))

    def reply(self, to: ReplicaId, message: Any) -> None:
        """Send a message that states this replica's term or vote, once they are on disk."""
        self._effects.append(Send(to, message, self.after_hard_state()))

    def after_hard_state(self) -> int:
        """The write that a message about the term or vote must wait for; 0: none."""
        if self.hard_state_dirty:
            return self.write_number + 1
        return self.hard_state_write if self.hard_state_write > self.durable_number else 0

    # --- roles ------------------------------------------------------------------------------------

    def become_follower(self, leader: ReplicaId, now: float, reason: str) -> None:
        """Follow `leader` (0: unknown) in the current term."""
        if self.role == "leader":
            self.stop_leading(now)
        changed = self.role != "follower" or self.leader != leader
        self.role, self.leader = "follower", leader
        if changed:
            self.ranks_first = self.campaign_rank() == 0
            self.announce(reason)
            self.leader_changed()

    def announce(self, reason: str) -> None:
        """Report the current role to the driver, with the reason for the change."""
        self._effects.append(RoleChanged(self.role, self.term, self.leader, reason))

    def campaign_rank(self) -> int:
        """How many replicas should campaign before this one if the leader fails."""
        return sum(id < self.id for id in self.configuration.proposers if id != self.leader)

    def draw_election_timeouts(self, now: float) -> float:
        """How many election timeouts to wait: a random number from 1 to 2 (Raft paper, 5.2).

        Waiting for more than one only serves to keep candidates apart. So after a message from the
        leader, the first follower waits just long enough for the others to miss the leader too.
        """
        if self.ranks_first and now == self.leader_heard_at:
            return self.random.uniform(*FIRST_FOLLOWER_TIMEOUTS)
        return 1 + self.random.random()

    def schedule_quick_campaign(self, now: float) -> None:
        """Campaign soon after the connection to the leader dropped, later with a higher rank.

        The ranks keep the followers from campaigning at the same moment. At most one such campaign
        starts in each election timeout: a peer that keeps closing its connection must not cause an
        election storm.
        """
        stagger, rank = self.settings.reconnect_stagger_s, self.campaign_rank()
        self.quick_after = now + self.settings.election_timeout_s
        self.quick_retry_s = 2 * stagger
        self.election_deadline = min(
            self.election_deadline, now + stagger * (rank + 0.25 * self.random.random())
        )

    def retry_quick_campaign(self, now: float) -> None:
        """Campaign again soon: the others may notice the dropped connection some ms later."""
        if (
            self.leader_connection_lost
            and 0 < self.quick_retry_s < self.settings.election_timeout_s
        ):
            self.election_deadline = min(self.election_deadline, now + self.quick_retry_s)
            self.quick_retry_s = doubled(self.quick_retry_s, self.settings.election_timeout_s)

    def is_storing_vote(self) -> bool:
        """Whether a campaign may be waiting for this disk.

        A pre-vote granted now would leave with the vote, and let a rival depose the winner.
        """
        return bool(self.after_hard_state())

    def resume_campaign(self, now: float) -> None:
        """A vote arrived after the campaign had timed out: continue as if it had not."""
        self.role = "candidate"
        self.announce("campaigning, a late vote arrived")
        self.reset_election_timer(now)

    def begin_head_start(self, now: float, outranked: bool) -> None:
        """A candidate got this replica's pre-vote; `outranked`: it ranks above this replica."""
        self.head_start_until = now + self.settings.head_start * self.settings.election_timeout_s
        if outranked and self.settings.head_start:
            self.yielded = True

    def note_pre_vote_answer(self, sender: ReplicaId, asked_at: float | None, now: float) -> None:
        """Measure the round trip, and extend the head start of a rival by that time.

        The rival needs a round trip from this replica's grant until its vote request is here.
        """
        if asked_at is None or asked_at > now:
            return  # the sender runs an older release, or this host has restarted
        self.round_trips.add(sender, asked_at, now)
        if self.yielded:
            rtt_s = min(now - asked_at, self.settings.election_timeout_s)
            self.head_start_until = max(self.head_start_until, now + rtt_s)

    def reset_election_timer(self, now: float) -> None:
        """Wait a random time between one and two election timeouts."""
        raise NotImplementedError

    def stop_leading(self, now: float) -> None:
        """Discard the state of a leader, at the end of its leadership."""
        raise NotImplementedError

    def leader_changed(self) -> None:
        """There is another leader, or none: requests to the old one will not be answered."""

    # --- leaders ----------------------------------------------------------------------------------

    def replicated_time_us(self, now: float) -> int:
        """The group's clock: its time when this leader was elected, plus the time since then.

        It reads no wall clock, so a clock that jumps expires no session.
        """
        return self.led_from_us + int((now - self.led_since) * 1e6)

    def discount_own_pause(self, now: float) -> None:
        """If this process was paused, do not count that time as silence of the followers."""
        stood_still_s = now - self.beat_due
        if stood_still_s > self.settings.heartbeat_interval_s:
            for progress in self.progress.values():
                progress.heard_at = min(now, progress.heard_at + stood_still_s)

    # --- the end ----------------------------------------------------------------------------------

    def check_version(self, configuration: Configuration) -> None:
        """Halt if the group writes a format that only a newer release handles."""
        if configuration.version > self.newest_version and not self.halted:
            self.halted = True
            self.emit(Outdated(configuration.version, self.newest_version))

    def receive_retire(self, sender: ReplicaId, message: Retire, now: float) -> None:
        """The leader noticed that this replica's disk lost acknowledged entries: retire."""
        self.retire(now, message.reason)

    def retire(self, now: float, reason: str) -> None:
        """Never vote, campaign or acknowledge again under this identity."""
        self.become_follower(0, now, f"retired: {reason}")
        self.retired = self.halted = True
        self.emit(Retired(reason))
