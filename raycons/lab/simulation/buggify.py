"""Buggify: unusual choices at the marked points of the product's code (`raycons.util.buggify`).

To bend a point is to replace the code's own choice there with a legal one that it makes rarely or
never, like BUGGIFY in FoundationDB. A seed draws which points it bends, and how often; `counts`
counts the bends at each point.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from random import Random
from typing import Any

from raycons.consensus.common.leader import LeaderState
from raycons.consensus.common.state import ReplicaState
from raycons.consensus.paxos.multipaxos.election import Election
from raycons.consensus.paxos.multipaxos.learner import Learner
from raycons.consensus.paxos.multipaxos.messages import Ask
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.quorum import ReplicaId, majority
from raycons.consensus.raft.leader import Leader
from raycons.consensus.raft.progress import Mode, Progress
from raycons.consensus.shapes import Majorities
from raycons.runtime.member.engine import Engine
from raycons.runtime.member.serving.applier import Applier
from raycons.runtime.member.storage.log_size import LogSize, LogTruncation, NeededLog
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.state_machines.contract import Command
from raycons.util.buggify import buggify_points

# The points, with the highest probability of a bend at each call.
POINTS: dict[str, float] = {
    "smallest-batch": 0.5,
    "early-compaction": 0.5,
    "early-snapshot": 0.01,
    "minimal-quorum": 0.02,
    "late-apply": 0.3,
    "impatient-election": 0.01,
    "smallest-chunk": 0.3,
    "late-sync": 0.2,
    "early-answer": 0.5,
}
MULTIPAXOS_POINTS: dict[str, float] = {"needless-snapshot": 0.1}  # of MultiPaxos alone
# In every seed of MultiPaxos, or candidates would rarely have to catch up.
MULTIPAXOS_BENDS: dict[str, float] = {"lagging-candidate": 0.7}
SHARE_OF_POINTS = 0.25  # the probability that a seed bends a given point, as in FoundationDB
LATE_SYNC_S = 0.05
# Before the first strike of "minimal-quorum": when it ends, and the followers that it favours.
NO_FAVOURED_QUORUM: tuple[float, frozenset[ReplicaId]] = (0.0, frozenset())


class Buggifier:
    """Bends the members of one run, while `active`: until the faults end."""

    def __init__(self, random: Random, rates: dict[str, float]) -> None:
        self._random = random
        self._rates = rates
        self.active = True
        self.counts: Counter[str] = Counter()
        self._marks: dict[type, list[tuple[str, str]]] = {}  # class -> its points to bend

    def instrument(self, engine: Engine) -> None:
        """Wrap the marked methods of a newly opened member with the bends."""
        for part in instrumented_parts(engine):
            self._wrap(part)
        replica: Any = engine.replica
        replica.become_leader = partial(self._become_leader, replica, replica.become_leader)

    def _become_leader(self, replica: Any, elect: Callable[[float], None], now: float) -> None:
        elect(now)
        self._wrap(replica.leadership)

    def _wrap(self, part: object) -> None:
        for point, name in self._enabled_points(type(part)):
            setattr(part, name, partial(WRAPPERS[point], self, part, getattr(part, name)))

    def _enabled_points(self, kind: type) -> list[tuple[str, str]]:
        """The points that this run bends in a class, each with the name of its method."""
        if kind not in self._marks:
            self._marks[kind] = [mark for mark in buggify_points(kind) if mark[0] in self._rates]
        return self._marks[kind]

    def should_fire(self, point: str) -> bool:
        """Whether to bend `point` this time."""
        struck = self.active and self._random.random() < self._rates[point]
        if struck:
            self.counts[point] += 1
        return struck

    def sync_lateness_s(self) -> float:
        """Draw an additional delay for a sync."""
        if "late-sync" not in self._rates or not self.should_fire("late-sync"):
            return 0.0
        return self._random.uniform(0.0, LATE_SYNC_S)

    # --- bends: each gets an object, its original method, and the method's arguments --------------

    def smallest_batch(
        self, log: Any, slice: Callable[..., Any], first: int, last: int, max_bytes: int
    ) -> Any:
        """Return one entry at a time, even if more would fit."""
        return slice(first, last, 1 if self.should_fire("smallest-batch") else max_bytes)

    def early_compaction(
        self,
        size: LogSize,
        cut: Callable[..., LogTruncation | None],
        durable_state: int,
        needed: NeededLog,
    ) -> LogTruncation | None:
        """Cut all entries that the state holds, even if a follower needs them."""
        if not self.should_fire("early-compaction"):
            return cut(durable_state, needed)
        limit, size._limit = size._limit, 0
        try:
            return cut(durable_state, needed)
        finally:
            size._limit = limit

    def early_snapshot(
        self,
        leader: Leader,
        send: Callable[..., bool],
        peer: ReplicaId,
        progress: Progress,
        now: float,
    ) -> bool:
        """Send a snapshot to a follower that the log could still bring up to date."""
        behind = progress.next <= leader.state.log.last_index and progress.mode is not Mode.SNAPSHOT
        if behind and self.should_fire("early-snapshot"):
            leader.snapshots.begin(peer, progress, now)
            return False
        return send(peer, progress, now)

    def minimal_quorum(
        self,
        leader: LeaderState,
        send: Callable[..., bool],
        peer: ReplicaId,
        progress: Any,
        now: float,
    ) -> bool:
        """For a while, send entries only to the smallest quorum."""
        replica = leader.state
        until, favoured = getattr(replica, "_favoured", NO_FAVOURED_QUORUM)
        if now < until:
            return peer in favoured and send(peer, progress, now)
        if self.should_fire("minimal-quorum"):
            favoured = self._smallest_quorum(replica)
            until = now + self._random.uniform(0.05, 1.0)
            setattr(replica, "_favoured", (until, favoured))  # noqa: B010  the simulator's own
        return send(peer, progress, now)

    def needless_snapshot(
        self,
        learner: Learner,
        tell: Callable[[ReplicaId, int, float], None],
        to: ReplicaId,
        first: int,
        now: float,
    ) -> None:
        """Send a snapshot to a replica that the log could still bring up to date."""
        if self.should_fire("needless-snapshot"):
            learner.outgoing.begin(to, now)
        else:
            tell(to, first, now)

    def lagging_candidate(
        self,
        election: Election,
        is_far_ahead: Callable[[Ask, float], bool],
        ask: Ask,
        now: float,
    ) -> bool:
        """Let a replica campaign though it is far behind, as earlier releases do."""
        return is_far_ahead(ask, now) and not self.should_fire("lagging-candidate")

    def _smallest_quorum(self, replica: ReplicaState) -> frozenset[ReplicaId]:
        configuration = replica.configuration
        if configuration.shape != Majorities():
            fewest = set(configuration.voters)
            for id in self._random.sample(sorted(fewest), len(fewest)):
                if id != replica.id and configuration.quorums.chooses(fewest - {id}):
                    fewest.remove(id)
            return frozenset(fewest - {replica.id})
        chosen: set[ReplicaId] = set()
        for half in configuration.halves:
            others = sorted(half - {replica.id})
            needed = majority(len(half)) - (replica.id in half)
            chosen.update(self._random.sample(others, min(needed, len(others))))
        return frozenset(chosen)

    def late_apply(self, applier: Applier, apply: Callable[[float], None], now: float) -> None:
        """Apply committed entries, and answer their clients, in a later turn."""
        if not self.should_fire("late-apply"):
            apply(now)

    def early_answer(
        self, applier: Applier, goes_ahead: Callable[[Command], bool], command: Command
    ) -> bool:
        """Answer a short command as soon as its answer is certain, before the others."""
        return self.should_fire("early-answer") or goes_ahead(command)

    def early_election(self, replica: Any, reset: Callable[[float], None], now: float) -> None:
        """Make a follower's election timeout much too short."""
        reset(now)
        if self.should_fire("impatient-election"):
            longest_s = replica.settings.election_timeout_s / 4
            replica.timer.deadline = now + self._random.random() * longest_s

    def smallest_chunk(
        self,
        state: WriteBehindState,
        end: Callable[[int, int, int], None],
        index: int,
        term: int,
        time_us: int,
    ) -> None:
        """Write the state of a single entry to the store."""
        end(index, term, time_us)
        if len(state._open) and self.should_fire("smallest-chunk"):
            state._seal()


def instrumented_parts(engine: Engine) -> tuple[object, ...]:
    """The objects of a member that have marked methods, except its leader; some are private."""
    replica, storage = engine.replica, engine._storage
    parts = replica, replica.log, storage._size, storage.state, engine._applier
    if isinstance(replica, MultiPaxosReplica):
        return *parts, replica.election, replica.learner
    return parts


def draw_rates(random: Random, points: Mapping[str, float] = POINTS) -> dict[str, float]:
    """The points that a seed bends, and how often."""
    return {
        point: highest * 10 ** random.uniform(-1.0, 0.0)
        for point, highest in points.items()
        if random.random() < SHARE_OF_POINTS
    }


WRAPPERS: dict[str, Callable[..., Any]] = {
    "smallest-batch": Buggifier.smallest_batch,
    "early-compaction": Buggifier.early_compaction,
    "early-snapshot": Buggifier.early_snapshot,
    "minimal-quorum": Buggifier.minimal_quorum,
    "late-apply": Buggifier.late_apply,
    "impatient-election": Buggifier.early_election,
    "smallest-chunk": Buggifier.smallest_chunk,
    "early-answer": Buggifier.early_answer,
    "needless-snapshot": Buggifier.needless_snapshot,
    "lagging-candidate": Buggifier.lagging_candidate,
}
