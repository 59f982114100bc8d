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

from collections.abc import Iterable

from raycons.config import RaftSettings
from raycons.consensus.common.election_timer import leader_timeout_s
from raycons.consensus.contract import NEVER
from raycons.consensus.raft.progress import Progress


class Idleness:
    """The pace of a leader's heartbeats."""

    __slots__ = ("_announced", "_asked_at", "_settings", "_woken_at", "pace")

    def __init__(self, settings: RaftSettings, now: float) -> None:
        self._settings = settings
        self.pace = 1  # the number of intervals between two heartbeats
        self._asked_at = now  # the time of the last request to this leader
        self._woken_at = -NEVER  # when it last returned to the usual pace
        self._announced = 0  # the round that first announced the current pace

    def wake(self, now: float) -> bool:
        """A request arrived; return whether the group was idle."""
        self._asked_at = now
        if self.pace == 1:
            return False
        self.pace, self._woken_at = 1, now
        return True

    def has_recent_request(self, now: float) -> bool:
        """Whether the last request is too recent for the group to be idle."""
        return now - self._asked_at < self._settings.idle_after_s

    def choose_pace(self, is_idle: bool, round: int, now: float) -> int:
        """Choose the pace that a round of heartbeats announces."""
        pace = self._settings.idle_pace if is_idle else 1
        if pace > self.pace:
            self._announced = round
        elif pace < self.pace:
            self._woken_at = now
        self.pace = pace
        return pace

    def interval_s(self, followers: Iterable[Progress]) -> float:
        """The time until the next heartbeat; it grows once all followers have confirmed that."""
        usual_s = self._settings.heartbeat_interval_s
        if self.pace > 1 and all(each.acked_round >= self._announced for each in followers):
            return usual_s * self.pace
        return usual_s

    def timeout_s(self) -> float:
        """How long the followers wait for this leader."""
        return leader_timeout_s(self._settings, self.pace)

    def was_idle_near(self, time: float) -> bool:
        """Whether the group last woke up after `time`, or at most one slow interval before it."""
        settings = self._settings
        return self._woken_at > time - settings.heartbeat_interval_s * settings.idle_pace
