"""When a replica campaigns: after a random timeout, or sooner if the leader's connection drops.

Replicas that lose their leader at the same moment would each vote for themselves, and then wait for
another timeout. Two rules keep them apart. Followers are ranked by id, and the first one has the
shortest timer. And a candidate that was granted a pre-vote gets a head start, during which the
replica that granted it does not campaign.

The leader of an idle Raft group sends heartbeats at a slower pace, which extends the timeout.
"""

from random import Random

from raycons.config import RaftSettings
from raycons.util.backoff import doubled

FIRST_FOLLOWER_TIMEOUTS = (1.05, 1.15)


def leader_timeout_s(settings: RaftSettings, pace: int) -> float:
    """The silence after which a leader with this pace, or its quorum, counts as lost."""
    extra_s = (pace - 1) * settings.heartbeat_interval_s if pace > 1 else 0.0
    return settings.election_timeout_s + extra_s


class ElectionTimer:
    """The time of a replica's next campaign."""

    __slots__ = (
        "_quick_after", "_quick_retry_s", "_ranks_first", "deadline", "head_start_until", "pace",
        "random", "settings", "yielded",
    )  # fmt: skip

    def __init__(self, settings: RaftSettings, random: Random) -> None:
        self.settings = settings
        self.random = random
        self.deadline = 0.0
        self.pace = 1  # the intervals between the leader's heartbeats; see `raft.idleness`
        self.head_start_until = 0.0  # until then, a candidate should have no rival
        self.yielded = False  # during its own pre-vote, it granted one to a rival that ranks higher
        self._ranks_first = False  # among the replicas that can succeed the leader
        self._quick_after = 0.0  # no quick campaign before this time
        self._quick_retry_s = 0.0  # how soon to campaign again after a quick campaign failed

    def set_rank(self, rank: int) -> None:
        """This many replicas should campaign before this one."""
        self._ranks_first = rank == 0

    def set_pace(self, pace: int) -> None:
        """Expect a heartbeat every `pace` intervals; the deadline changes at the next reset."""
        self.pace = pace

    def reset(self, leader_heard_at: float, now: float) -> None:
        """Start a new timeout."""
        is_first = self._ranks_first and now == leader_heard_at
        timeout_s = leader_timeout_s(self.settings, self.pace)
        self.deadline = now + timeout_s * self.draw_timeouts(is_first)

    def draw_timeouts(self, is_first: bool) -> float:
        """How many election timeouts to wait: a random number from 1 to 2 (Raft paper, 5.2).

        Waiting for more than one only serves to keep candidates apart. So after a message from the
        leader, the first follower waits just long enough for the others to miss the leader too.
        """
        if is_first:
            return self.random.uniform(*FIRST_FOLLOWER_TIMEOUTS)
        return 1 + self.random.random()

    def expire_by(self, at: float) -> None:
        """Campaign no later than `at`."""
        self.deadline = min(self.deadline, at)

    def postpone_to(self, at: float) -> None:
        """Campaign no sooner than `at`."""
        self.deadline = max(self.deadline, at)

    # --- quick campaigns --------------------------------------------------------------------------

    def schedule_first_campaign(self, now: float) -> None:
        """Campaign at once, because a new group has no leader to wait for."""
        self.expire_by(now)

    def schedule_quick_campaign(self, rank: int, now: float) -> None:
        """Campaign soon after the connection to the leader dropped, later with a higher rank.

        At most one such campaign starts in each election timeout, so that a peer that keeps closing
        its connection cannot cause an election storm.
        """
        if now < self._quick_after:
            return
        stagger = self.settings.reconnect_stagger_s
        self._quick_after = now + self.settings.election_timeout_s
        self._quick_retry_s = 2 * stagger
        self.expire_by(now + stagger * (rank + 0.25 * self.random.random()))

    def retry_quick_campaign(self, now: float) -> None:
        """Campaign again soon, because the others may notice the dropped connection later."""
        if 0 < self._quick_retry_s < self.settings.election_timeout_s:
            self.expire_by(now + self._quick_retry_s)
            self._quick_retry_s = doubled(self._quick_retry_s, self.settings.election_timeout_s)

    # --- head starts ------------------------------------------------------------------------------

    def begin_pre_vote(self) -> None:
        """This replica asks for pre-votes, and has yielded to no rival yet."""
        self.yielded = False

    def begin_head_start(self, now: float, outranked: bool) -> None:
        """A candidate got this replica's pre-vote; `outranked`: it ranks above this replica."""
        self.head_start_until = now + self.settings.head_start * self.settings.election_timeout_s
        if outranked and self.settings.head_start:
            self.yielded = True

    def extend_head_start(self, rtt_s: float, now: float) -> None:
        """Give the rival that this replica yielded to a round trip for its vote request."""
        if self.yielded:
            until = now + min(rtt_s, self.settings.election_timeout_s)
            self.head_start_until = max(self.head_start_until, until)

    def end_head_start(self) -> None:
        """Let every candidate campaign again."""
        self.head_start_until = 0.0

    def wait_for_head_start(self) -> None:
        """Campaign when the head start ends."""
        self.deadline = self.head_start_until
