"""Reads that any member may answer: what they must include, and which member is asked.

A client's session is everything that it was told so far. Its store's revision stands for all of it,
because every member applies the same changes in the same order. A session read carries the newest
revision that the client has seen, and any member whose state includes it may answer. So the client
reads what it wrote, and never goes back in time (Terry and others, "Session Guarantees for Weakly
Consistent Replicated Data", 1994).

A write with an unknown outcome has no revision, and neither has a refusal or the length of a queue,
which show something of the state, too. The next session read is therefore linearizable.

The client asks one member, on its own host if there is one there, and rather a follower than the
leader. If that member is behind or silent, it asks the leader and then the others. Right after a
write it asks the leader first, which has the write already.
"""

from collections.abc import Sequence
from random import Random
from typing import Any, NamedTuple

from raycons.errors import OutcomeUnknown
from raycons.runtime.client.requests.calls import PendingOperation, ReadBatch, RequestId
from raycons.runtime.client.requests.routing import NO_MEMBER, Router
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import BOUNDED, Read
from raycons.runtime.state_machines.kv.commands import Failed
from raycons.runtime.state_machines.kv.coordination import (
    ClaimsListed,
    ClaimState,
    DeadLetters,
    LeasesRenewed,
    QueueLengths,
)
from raycons.runtime.state_machines.kv.stats.messages import StatsReply
from raycons.runtime.transport.contract import PeerId
from raycons.util.backoff import doubled
from raycons.util.latency import LatencyEstimator

# How long to avoid a member that was behind or silent; doubles until it answers.
FIRST_AVOIDANCE_S = 1.0
LAST_AVOIDANCE_S = 30.0
TRIAL_S = 1.0  # then one read tries it, and others wait so long for its answer


# How long followers may take to learn of a write; then the leader answers faster than they do.
# If writes take longer than this, their latency counts instead.
CATCH_UP_S = 0.1


class AvoidedMember:
    """A member that is avoided until it answers a read."""

    __slots__ = ("on_trial", "pause_s", "until")

    def __init__(self, now: float) -> None:
        self.pause_s = FIRST_AVOIDANCE_S
        self.until = now + self.pause_s
        self.on_trial = False

    def extend_backoff(self, now: float) -> None:
        """It did not answer; reads that were sent to it together count once."""
        if self.on_trial or now >= self.until:
            self.pause_s = doubled(self.pause_s, LAST_AVOIDANCE_S)
            self.until = now + self.pause_s
            self.on_trial = False


class StalenessBound(NamedTuple):
    """How recent the result of a session read must be, besides what the client has seen."""

    max_lag_s: float | None = None  # include everything acknowledged before that time; None: any


SESSION = StalenessBound()


class SessionPosition(NamedTuple):
    """How far a session is, for a client in another process that continues it."""

    revision: int = 0
    in_doubt: bool = False  # it includes more, of which the revision is unknown


class ReadWatermark:
    """What the client has seen or written.

    Threads that send by themselves change it, too. CPython switches threads only at calls and
    loops, so no method has one between reading a field and writing it.
    """

    __slots__ = ("at", "doubts", "resolved", "revision")

    def __init__(self) -> None:
        self.revision = 0  # the newest one in any answer,
        self.at = 0.0  # and when the client learned it
        self.doubts = 0  # writes with an unknown outcome, and answers without a revision
        self.resolved = 0  # how many of them had ended before the newest linearizable read

    @property
    def needs_linearizable(self) -> bool:
        """Whether the next session read must be linearizable."""
        return self.doubts > self.resolved

    @property
    def position(self) -> SessionPosition:
        """How far the session is."""
        return SessionPosition(self.revision, self.needs_linearizable)

    def merge(self, mark: SessionPosition, now: float) -> None:
        """Continue another session, too."""
        self.observe_revision(mark.revision, now)
        self.doubts += mark.in_doubt

    def observe_revision(self, revision: int, now: float) -> None:
        """The client was told about `revision`."""
        if revision > self.revision:
            self.revision, self.at = revision, now

    def observe_read(self, results: Sequence[Any], doubts: int, now: float) -> None:
        """A linearizable read, which began after so many `doubts`, had these results."""
        revision = newest_revision(results)
        self.observe_revision(revision, now)
        # A read that failed does not tell which revision the doubtful writes have.
        resolves = revision or Failed not in map(type, results)
        if resolves and doubts > self.resolved:
            self.resolved = doubts

    def note_error(self, error: object) -> None:
        """If `error` leaves the outcome of a write open, the next session read is linearizable."""
        if isinstance(error, OutcomeUnknown):
            self.doubts += 1

    def observe_results(self, results: Sequence[Any], now: float) -> None:
        """The leader answered one frame or question with these results."""
        for result in reversed(results):
            revision = getattr(result, "revision", 0) or newest_revision((result,))
            if revision:
                self.observe_revision(revision, now)
                return
            if _shows_state(result):
                self.doubts += 1


def _shows_state(result: Any) -> bool:
    """Whether a result without a revision says something about the newest state."""
    match result:
        case LeasesRenewed(ended):
            return bool(ended)  # the keys of these leases are gone
        case ClaimState(_, waits):
            return not waits  # somebody else has it, or the claim has ended
        case _:
            return isinstance(
                result, Failed | ClaimsListed | QueueLengths | DeadLetters | StatsReply
            )


def newest_revision(results: Sequence[Any]) -> int:
    """The store's revision after these results of one frame; 0 if none of them has one."""
    for result in reversed(results):
        # The token of a granted claim is a revision, too.
        revision: int = getattr(result, "revision", 0) or getattr(result, "token", 0)
        if revision:
            return revision
    return 0


class SessionReadBatch(ReadBatch):
    """Several session reads in one request."""

    __slots__ = ("asked", "bound", "revision", "shortfalls")

    def __init__(
        self,
        operations: list[PendingOperation],
        bound: StalenessBound,
        revision: int,
        settings: ClientSettings,
    ) -> None:
        super().__init__(operations, BOUNDED, settings)
        self.bound = bound
        self.revision = revision  # the answer must include it
        self.wait_s = min(self.wait_s, settings.silence_s)
        self.asked: dict[PeerId, int] = {}  # the last attempt at each member, as a number
        self.shortfalls: dict[PeerId, str] = {}  # why each member refused

    def message(self, request: RequestId) -> Read:
        max_lag_s = self.bound.max_lag_s
        return Read(request, self._machine, self.level, self.payload, self.revision, max_lag_s)

    def after(self, answered: int, settings: ClientSettings) -> ReadBatch:
        rest = [pending for pending in self.operations[answered:] if pending.done is not None]
        return SessionReadBatch(rest, self.bound, self.revision, settings)


class ReadRouter:
    """Selects the member for session reads.

    `home` is the host of this client, as in the members' addresses; None: unknown.
    """

    def __init__(
        self, routing: Router, random: Random, settings: ClientSettings, home: str | None
    ) -> None:
        self.seen = ReadWatermark()
        self._settings = settings
        self._slow_until = 0.0  # until then, members get more time before they count as silent
        self._routing = routing
        self._random = random
        self._home = home
        self._salt = 0  # drawn at the first read, so that the members share the clients evenly
        self._avoided: dict[PeerId, AvoidedMember] = {}
        self._included: dict[PeerId, int] = {}  # the newest revision in a member's answers
        self._latencies: dict[PeerId, LatencyEstimator] = {}

    def destination(self, call: SessionReadBatch, now: float) -> PeerId:
        """The member for the next attempt; NO_MEMBER if none is connected."""
        if not self._routing.connected:
            return NO_MEMBER
        leader = self._routing.reachable_leader
        if not call.attempts:
            nearest = self._nearest(now)
            behind = call.revision > self._included.get(nearest, 0)
            catch_up_s = max(CATCH_UP_S, self._routing.latency.smoothed_s)
            return leader if behind and leader and now < self.seen.at + catch_up_s else nearest
        # The leader, then the others, then all of them again in the same order.
        asked = call.asked
        return min(self._routing.connected, key=lambda id: (asked.get(id, 0), id != leader, id))

    def any_member(self, attempts: int, now: float) -> PeerId:
        """The member for a stale read, the same until it fails; NO_MEMBER: none is connected."""
        members = [member for member in self._routing.connected if not self._avoids(member, now)]
        # Without a log, every read needs a quorum, and the member in use reaches one soonest.
        nearest = self._routing.nearest if self._routing.has_log else self._routing.leader
        if not attempts and nearest in members:
            return nearest
        members = members or [*self._routing.connected]
        return members[attempts % len(members)] if members else NO_MEMBER

    def avoid(self, member: PeerId, now: float) -> None:
        """`member` was behind, or did not answer."""
        if member in self._avoided:
            self._avoided[member].extend_backoff(now)
        else:
            self._avoided[member] = AvoidedMember(now)

    def asked(self, call: ReadBatch, member: PeerId, now: float) -> None:
        """`call` was sent to `member`; if it was avoided, other reads wait for the outcome."""
        if type(call) is SessionReadBatch:
            call.asked[member] = call.attempts
        avoided = self._avoided.get(member)
        if avoided is not None and now >= avoided.until:
            avoided.until, avoided.on_trial = now + TRIAL_S, True

    def timeout_at(self, call: ReadBatch) -> float:
        """When the member that `call` was sent to last counts as silent, so another one is asked.

        A member that sends anything is only busy, and repeated reads would add to its load. But on
        an open connection, too, a request can be lost.
        """
        settings, routing = self._settings, self._routing
        member = call.requests[call.latest]
        usual_s = self._latencies[member].timeout_s(0.0) if member in self._latencies else 0.0
        lost_at = call.sent_at + routing.attempt_timeout_s
        if len(routing.connected) == 1:
            return lost_at
        heard_at = max(call.sent_at, routing.heard_at.get(member, 0.0))
        slow = call.sent_at < self._slow_until
        silence_s = settings.silence_s if slow else settings.read_silence_s
        return min(lost_at, max(heard_at + silence_s, call.sent_at + usual_s))

    def note_latency(self, member: PeerId, sent_at: float, now: float) -> None:
        """`member` answered a read of single keys."""
        if member not in self._latencies:
            self._latencies[member] = LatencyEstimator(self._settings.read_silence_s)
        self._latencies[member].observe(sent_at, now)

    def extend_timeout(self, now: float) -> None:
        """A member that counted as silent was only slow, as all of them may be for a while."""
        self._slow_until = now + LAST_AVOIDANCE_S

    def answered(self, member: PeerId, revision: int) -> None:
        self._avoided.pop(member, None)
        self._included[member] = revision

    def _avoids(self, member: PeerId, now: float) -> bool:
        return member in self._avoided and now < self._avoided[member].until

    def _nearest(self, now: float) -> PeerId:
        routing = self._routing
        if not self._salt:
            self._salt = self._random.getrandbits(32) | 1

        def preference(member: PeerId) -> tuple[int, ...]:
            at = routing.addresses.get(member)
            return (
                self._avoids(member, now),
                member != routing.nearest,
                at is None or at.host != self._home,
                member == routing.leader,
                member * self._salt % 2**32,
            )

        return min(routing.connected, key=preference)
