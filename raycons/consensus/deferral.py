"""Deferred followers: the leader sends first to the followers that a commit needs.

A commit waits for a quorum, but messages to the other followers also cost processor time, on the
leader's host and on theirs. EPaxos (Moraru, Andersen and Kaminsky, 2013) calls a leader that
contacts only a quorum thrifty. This leader also sends to the others, but up to one interval later,
with several entries at once.

At the end of each interval the leader sends to everyone, and the newest entry becomes a sample.
From then on it sends at once to the followers that had the sample on disk when it committed, and
defers the slow ones. If a fast follower dies or becomes slow, commits wait for up to one interval,
until the next sample.

The heartbeat rounds that confirm reads work the same way: most of them go only to the followers
that answered first when everyone was last asked.

This module decides only what is sent and when, never what counts as committed or confirmed.
"""

from collections.abc import Collection

from raycons.consensus.contract import NEVER
from raycons.consensus.quorum import Index, ReplicaId


class DeferredFollowers:
    """The followers that get entries later than the others, and when."""

    __slots__ = (
        "deadline",
        "interval_s",
        "next_to_all",
        "sample_index",
        "sent_to_all",
        "slow_followers",
        "waiting",
    )

    def __init__(self, interval_s: float) -> None:
        self.interval_s = interval_s
        self.reset()

    def reset(self) -> None:
        """Forget which followers are slow."""
        self.sent_to_all: Index = 0  # the newest entry when the leader last sent to everyone
        self.next_to_all = 0.0  # when it may do so again
        self.sample_index: Index = 0  # once this entry commits, it shows which followers are slow
        self.slow_followers: Collection[ReplicaId] = ()  # did not have the sample when it committed
        self.waiting: Collection[ReplicaId] = ()  # the slow ones, while entries for them wait
        self.deadline = NEVER  # when the leader must send those entries

    def deferred_followers(self, last: Index, commit: Index, now: float) -> Collection[ReplicaId]:
        """The followers to send nothing to for now; `last` is the newest entry of the log."""
        if last > self.sent_to_all:
            if self.slow_followers and now < self.next_to_all:
                self.waiting, self.deadline = self.slow_followers, self.next_to_all
            else:
                self.sent_to_all, self.next_to_all = last, now + self.interval_s
                self.waiting, self.deadline = (), NEVER
                if self.sample_index <= commit:
                    self.sample_index = last
        return self.waiting

    def note_slow(self, followers: Collection[ReplicaId]) -> None:
        """The sample has committed without these followers."""
        self.slow_followers = followers

    def include_all(self) -> None:
        """Send to all followers with the next drain, because a request depends on a slow one."""
        self.next_to_all, self.waiting = 0.0, ()


class ConfirmationQuorum:
    """The followers that a leader asks to confirm reads, and when it must ask the others too."""

    __slots__ = ("due", "interval_s", "next_to_all", "sample_round", "slow_followers")

    def __init__(self, interval_s: float) -> None:
        self.interval_s = interval_s
        self.next_to_all = 0.0  # when the next round may go to everyone
        self.sample_round = 0  # the last round to everyone, which shows which followers are slow
        self.slow_followers: Collection[ReplicaId] = ()  # confirmed that round later than a quorum
        self.due = NEVER  # when to ask everyone if a quorum is still missing

    def skipped(self, round: int, now: float) -> Collection[ReplicaId]:
        """The followers to leave out of this round, which begins now."""
        if self.slow_followers and now < self.next_to_all:
            self.due = now + self.interval_s
            return self.slow_followers
        self.sample_round, self.next_to_all, self.due = round, now + self.interval_s, NEVER
        return ()

    def confirmed(self, round: int, others: Collection[ReplicaId]) -> None:
        """A quorum confirmed this round, and `others` have not yet."""
        self.due = NEVER
        if round == self.sample_round:
            self.slow_followers = others

    def include_all(self) -> None:
        """Ask everyone in the next round."""
        self.next_to_all = 0.0

    def fall_back(self) -> None:
        """The leader asks everyone now."""
        self.next_to_all, self.due = 0.0, NEVER
