"""Clients that also read at the levels between linearizable and stale, in some seeds.

What they draw comes from random streams of their own, so that the other seeds replay as they would
without them. `SessionExpectations` checks what a session promises: its revisions never fall, it
reads its own writes, and no result is older than `max_lag`, by the virtual clock.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any

import msgspec

from raycons.errors import OutcomeUnknown
from raycons.lab.simulation.world import Violation
from raycons.runtime.client.requests.core import StaleResult
from raycons.runtime.client.requests.follower_reads import SESSION, StalenessBound, newest_revision
from raycons.runtime.member.protocol import ReadLevel

SHARE_OF_SEEDS = 0.2


class ReadLevelShares(msgspec.Struct, frozen=True):
    """How often clients read at each level; the other reads are linearizable or stale."""

    session_share: float
    limited_share: float  # of reads with `max_lag`
    max_lag_s: float


def draw_levels(random: Random) -> ReadLevelShares | None:
    """Draw the levels of a seed; None for most seeds."""
    if random.random() >= SHARE_OF_SEEDS:
        return None
    return ReadLevelShares(
        session_share=random.choice([0.2, 0.5, 0.8]),
        limited_share=random.choice([0.0, 0.2, 0.2]),
        max_lag_s=random.choice([0.005, 0.05, 0.5]),
    )


def draw_level(levels: ReadLevelShares, random: Random) -> StalenessBound | None:
    """Draw the level of one read; None: linearizable or stale, as without these levels."""
    drawn = random.random()
    if drawn < levels.session_share:
        return SESSION
    if drawn < levels.session_share + levels.limited_share:
        return StalenessBound(levels.max_lag_s)
    return None


class RevisionTimeline:
    """The newest revision that any client knew of, at each moment."""

    def __init__(self) -> None:
        self._times = [0.0]
        self._revisions = [0]

    def record(self, time: float, revision: int) -> None:
        """At `time`, a client was told about `revision`."""
        if revision > self._revisions[-1]:
            self._times.append(time)
            self._revisions.append(revision)

    def known_at(self, time: float) -> int:
        """The newest revision that a client knew of at `time`."""
        return self._revisions[max(0, bisect_right(self._times, time) - 1)]


@dataclass(eq=False, repr=False)
class SessionExpectations:
    """What the session of one client must see."""

    _timeline: RevisionTimeline
    _committed: Callable[[], int]  # returns the store's newest revision
    _slowest: float  # the least rate of a clock
    _counts: Counter[str]

    def __post_init__(self) -> None:
        self._revision = 0  # what later session reads must include

    def min_revision(self, level: ReadLevel | StalenessBound, now: float) -> int:
        """The revision that a read which begins now must include; 0: none, or it is not ours."""
        if not isinstance(level, StalenessBound):
            return 0
        if level.max_lag_s is None:
            return self._revision
        # A clock that runs slowly makes a state look younger than it is. The members' margin covers
        # clocks that differ by as much as leases allow.
        oldest_s = max(level.max_lag_s, 0.9 * level.max_lag_s / self._slowest)
        return max(self._revision, self._timeline.known_at(now - oldest_s))

    def on_done(self, result: Any, least: int, now: float) -> None:
        """An operation ended, whose result must include revision `least`."""
        if isinstance(result, OutcomeUnknown):
            # The next session read must show whether the write took effect.
            self._revision = max(self._revision, self._committed())
            return
        if isinstance(result, Exception):
            return
        lagging = isinstance(result, StaleResult)
        revision = newest_revision((result.result if lagging else result,))
        if revision < least:
            raise Violation(
                "sessions", f"a read saw revision {revision}, but had to include {least}"
            )
        if least and lagging:
            behind = revision < self._committed()
            self._counts[f"session read {'behind' if behind else 'current'}"] += 1
        self._revision = max(self._revision, revision)
        self._timeline.record(now, revision)
