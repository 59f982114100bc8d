"""Idle groups: without requests the leader sends fewer heartbeats, and followers wait longer.

An idle group costs little but its heartbeats, and no client is waiting for it to replace a hung
leader. A group is idle if there were no requests for a while, and every follower answers and has
the whole log. Its leader then announces in each heartbeat (`pace`) that the next one may come that
many intervals later, and sends them that rarely once all followers have confirmed the announcement.

A follower extends its election timeout, and the time for which it trusts its leader, by the
additional time between heartbeats. It returns to the usual timeout with any other message from the
leader, with a new leader, or when it sends the leader a request itself. The leader returns to the
usual pace with the first request.

A dead leader is replaced as quickly as ever, because its connections drop. Followers notice a hung
or disconnected leader later, by the additional time between heartbeats.

Safety does not depend on the pace. Leases depend on heartbeats, so a group with leases is never
idle.
"""

from __future__ import annotations

from random import Random

from raycons.config import RaftSettings
from raycons.consensus.contract import NEVER
from raycons.consensus.quorum import ReplicaId
from raycons.consensus.raft.core import Start
from raycons.consensus.raft.election import Election
from raycons.consensus.raft.messages import PreVote


class Idleness(Election):
    """Sends no more heartbeats than needed."""

    def __init__(
        self, id: ReplicaId, start: Start, settings: RaftSettings, random: Random, now: float
    ) -> None:
        super().__init__(id, start, settings, random, now)
        self.asked_at = now  # the time of the last request to this leader
        self.woken_at = -NEVER  # since when followers must answer at the usual pace again
        self.announced = 0  # the round that first announced the current pace

    def wake(self, now: float) -> None:
        """A request arrived: return to the usual pace."""
        self.asked_at = now
        if self.pace > 1:
            self.pace, self.woken_at = 1, now
            soon = now + self.settings.heartbeat_interval_s
            self.heartbeat_due = min(self.heartbeat_due, soon)
            self.beat_due = min(self.beat_due, soon)

    def choose_pace(self, round: int, now: float) -> None:
        """Choose the pace that a round of heartbeats announces."""
        pace = self.settings.idle_pace if self._is_idle(now) else 1
        if pace > self.pace:
            self.announced = round
        elif pace < self.pace:
            self.woken_at = now
        self.pace = pace

    def interval_s(self) -> float:
        """The time until the next heartbeat: the usual interval until all followers have confirmed
        the slower pace.
        """
        usual_s = self.settings.heartbeat_interval_s
        if self.pace == 1:
            return usual_s
        acknowledged = all(each.acked_round >= self.announced for each in self.progress.values())
        return usual_s * self.pace if acknowledged else usual_s

    def receive_pre_vote(self, sender: ReplicaId, message: PreVote, now: float) -> None:
        """Return to the usual pace, so that the sender hears from this leader soon."""
        if self.role == "leader":
            self.wake(now)
        super().receive_pre_vote(sender, message, now)

    def _is_idle(self, now: float) -> bool:
        heard_since = now - self.leader_timeout_s()
        return (
            now - self.asked_at >= self.settings.idle_after_s
            and not self.configuration.lease_s
            and not self.transferee
            and self.commit == self.log.last_index
            and all(
                progress.match == self.commit and progress.heard_at >= heard_since
                for progress in self.progress.values()
            )
        )
