"""The events that Raft and MultiPaxos replicas handle in the same way: proposals and timers."""

# ruff: noqa: D102 - each protocol has the docstrings of the methods that are only declared here

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Any

from raycons.config import RaftSettings
from raycons.consensus.contract import NEVER, EntryId, EntryKind, Refusal
from raycons.consensus.degradation import Degradation
from raycons.consensus.quorum import ReplicaId


class ReplicaEvents(Degradation):
    """The first base of each protocol's replica; the other bases provide the methods it calls."""

    def __init__(
        self,
        id: ReplicaId,
        start: Any,
        settings: RaftSettings,
        random: Random,
        now: float,
        version: int = 1,
    ) -> None:
        """`version` is the newest format that this release handles."""
        super().__init__(id, start, settings, random, now)
        self.newest_version = version
        self.reset_election_timer(now)
        self.check_version(self.configuration)

    def propose(self, data: bytes, machine: int, version: int, now: float) -> EntryId | Refusal:
        """Propose a command; see the contract."""
        if self.role != "leader":
            return self.not_leader()
        if self.transferee:
            return Refusal("transferring", self.transferee)
        waiting = self.uncommitted_bytes
        if waiting and waiting + len(data) > self.settings.max_uncommitted_bytes:
            return Refusal("overloaded", self.id)
        if self.is_congested(now):
            return Refusal("congested", self.id)
        return self.append_as_leader(EntryKind.COMMAND, data, now, machine, version)

    def is_congested(self, now: float) -> bool:
        """Whether the leader's backlog is too old for another command."""
        return False

    def all_connected(self, now: float) -> None:
        """A new group has no leader to wait for, so one of its proposers asks for pre-votes now.

        Nonces are random, so the leaders of many groups do not gather on one host.
        """
        if self.term or self.promised_not_to_vote(now):
            return
        proposers = (it for it in self.configuration.peers if it.id in self.configuration.proposers)
        _, first = min(((peer.nonce, peer.id) for peer in proposers), default=(0, 0))
        if first == self.id:
            self.election_deadline = min(self.election_deadline, now)

    def tick(self, now: float) -> None:
        """A deadline may have passed."""
        if self.role == "leader":
            # The followers' disks still commit entries, so a short stall of this disk is no reason
            # for an election.
            if self.disk_is_stalled(now):
                self.become_follower(0, now, "our disk does not answer")
            elif now >= min(self.heartbeat_due, self.beat_due):
                self.discount_own_pause(now)
                if self.quorum_is_silent(now):
                    self.become_follower(0, now, "a quorum is silent")
                    return
                self.check_transfer(now)
                self.check_disk(now)
                self.check_links(now)
                self.check_upgrade(now)
                self.beat(now)
            elif now >= self.confirmations.due:
                self.ask_all_followers(now)
        elif now >= self.election_deadline:
            self.election_timer_due(now)
        if self.asked_reads:
            self.expire_asked_reads(now)

    def next_deadline(self) -> float:
        """When `tick` should be called next, if nothing else happens before."""
        if self.halted:
            return NEVER
        if self.role == "leader":
            late = min(self.deferral.deadline, self.confirmations.due, self.read_round_due)
            deadline = min(self.heartbeat_due, self.beat_due, late)
        else:
            deadline = self.election_deadline
        if self.asked_reads:
            deadline = min(deadline, *(asked.deadline for asked in self.asked_reads.values()))
        return deadline

    if TYPE_CHECKING:

        def append_as_leader(
            self, kind: EntryKind, data: bytes, now: float, machine: int = 0, version: int = 1
        ) -> EntryId: ...
        def quorum_is_silent(self, now: float) -> bool: ...
        def beat(self, now: float) -> None: ...
        def ask_all_followers(self, now: float) -> None: ...
        def election_timer_due(self, now: float) -> None: ...
