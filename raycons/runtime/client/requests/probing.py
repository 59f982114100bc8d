"""Measures the members, to use the nearest and to tell slow from down.

Clients have this choice among the members of CASPaxos, and among the replicas of separate roles.

A member replies to a probe once it has heard from a quorum, so a probe takes as long as a write
without the disks. It proposes nothing. An idle client sends none.

**The nearest member.** A survey probes all members: every few seconds, and sooner if operations get
slower. The client moves to a member that is clearly faster in several surveys in a row.

In CASPaxos, it first lets its calls end, or two proposers would compete for their keys. Clients
that write the same keys through one member share its rounds, and would duel if each moved to its
own nearest member. So their probes name the faster members, and they move only if all agree.

**Equally near replicas.** Clients leave a replica that fails, so after a rolling restart all would
use the same one. Each client therefore ranks the replicas: those on its own host first, and
otherwise at random. After it has changed its replica, or one has returned, it also moves to a
replica of a higher rank that is just as fast. It skips one that it has left before, until that one
reconnects: a replica with a lossy link answers most probes in time.

**Slow or down.** A CASPaxos client also probes when an answer is late. If its member reaches a
quorum that has a slow disk, the client keeps waiting. If only other members reply, it leaves soon,
even if a slow spell has made its timeouts long.
"""

import math
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from random import Random

import msgspec

from raycons.runtime.client.requests.attempts import InFlightAttempts
from raycons.runtime.client.requests.outbox import Outbox
from raycons.runtime.client.requests.routing import NO_MEMBER, Router
from raycons.runtime.member.protocol import GetStatus, ProbeReply, StatusReply
from raycons.runtime.transport.contract import PeerId

SURVEY_INTERVAL_S = 5.0
RECHECK_INTERVAL_S = 1.0  # between surveys while the client may not move to a faster member
MIN_SURVEY_S = 0.25  # how long a survey collects replies
SURVEYS_TO_WIN = 3
CLEAR_GAIN = 1.25  # the ratio of two times
MIN_GAIN_S = 0.002
# A time counts as equal within either margin. Both are below a gain, or clients would oscillate.
EQUAL_RATIO = 1.1
EQUAL_S = 0.001
MIN_SHARED_GAIN_S = 0.02  # more, because the member with a hot key is also the busiest
AVOIDANCE_S = 3.0  # before a member that the client has left can win a survey
MAX_CHECK_INTERVAL_S = 0.5  # between probes while an answer is late

_decode_reply = msgspec.msgpack.Decoder(ProbeReply).decode


@dataclass(eq=False, repr=False)
class Prober:
    """Sends probes, and passes its conclusions to the router."""

    _routing: Router
    _attempts: InFlightAttempts
    _outbox: Outbox
    _random: Random
    _on_move: Callable[[], None]
    _home: str | None  # this host, as in the members' addresses; None: unknown

    def __post_init__(self) -> None:
        self._lots: dict[PeerId, float] = defaultdict(self._random.random)  # break ties of replicas
        self._may_be_displaced = False  # whether a replica of a higher rank may be available
        self._left: set[PeerId] = set()  # since they last connected
        self._member = NO_MEMBER  # in use at the last turn
        self._avoided_until: dict[PeerId, float] = {}
        # The latest probe. Its request id is negative, unlike those of calls.
        self._request = 0
        self._sent_at = -math.inf
        self._replies: dict[PeerId, tuple[float, ProbeReply]] = {}  # with the time that each took
        self._is_survey = False
        self._survey_at = math.inf  # when the next one is due
        self._usual_s = 0.0  # the lowest latency of operations since the last survey
        self._faster: tuple[PeerId, ...] = ()  # in the last survey
        self._winners: list[PeerId] = []  # of all the last `_wins` surveys; the best first
        self._wins = 0
        self._move_by = 0.0  # until when new calls wait for the move to the winner

    def next_deadline(self) -> float:
        """When to probe because an answer is late; infinity: never."""
        routing = self._routing
        if routing.waiting_since == math.inf or routing.has_log or not routing.reachable_leader:
            return math.inf
        if self._sent_at > routing.waiting_since and self._member not in self._replies:
            return math.inf  # a new probe would replace the one in progress
        interval_s = min(routing.silence_s / 2, MAX_CHECK_INTERVAL_S)
        return max(routing.waiting_since, self._sent_at) + interval_s

    def end_of_turn(self, now: float) -> None:
        """Operations are in progress, and their calls are about to be sent."""
        routing = self._routing
        if routing.reachable_leader == NO_MEMBER:
            return
        if routing.leader != self._member:
            if routing.latency.smoothed_s:  # otherwise, the cluster may just have been starting
                self._avoided_until[self._member] = now + AVOIDANCE_S
                self._left.add(self._member)
                self._may_be_displaced = True
            self._member, self._wins, self._is_survey = routing.leader, 0, False
            self._survey_at = now + MIN_SURVEY_S
            self._faster = ()
        if self._is_survey and self._is_survey_complete(now):
            self._end_survey(now)
        if self._wins == SURVEYS_TO_WIN:
            self._move(now)
        self._usual_s = min(self._usual_s, routing.latency.smoothed_s)
        if now >= self.next_deadline() or self._is_survey_due(now):
            self._probe(now)

    def connected(self, member: PeerId) -> None:
        """A connection has opened. If the client was working without it, that member returns."""
        self._left.discard(member)
        if self._routing.latency.smoothed_s:
            self._may_be_displaced = True

    def received(self, member: PeerId, message: StatusReply, now: float) -> None:
        if message.request != self._request:
            return
        try:
            reply = _decode_reply(message.status)
        except msgspec.DecodeError:
            return  # a Raft member, probed before it had a term, replies with its status
        self._replies[member] = now - self._sent_at, reply
        if self._routing.has_log:
            return
        if member == self._routing.leader:
            self._routing.note_sync(reply.sync_s, now)
        else:
            self._routing.note_alternative(self._sent_at, now)

    def _probe(self, now: float) -> None:
        self._request -= 1
        self._sent_at, self._replies, self._is_survey = now, {}, True
        self._survey_at = now + SURVEY_INTERVAL_S
        self._usual_s = self._routing.latency.smoothed_s
        # With the member in use, so that the clients that have not moved yet can follow.
        probe = GetStatus(self._request, probe=True, preferred=(*self._faster, self._member))
        for member in self._routing.connected:
            self._outbox.report(member, probe)

    def _is_survey_due(self, now: float) -> bool:
        if self._may_be_displaced and now >= self._survey_at:
            self._may_be_displaced = bool(self._higher_ranks())
            if self._may_be_displaced:
                return True
        latency_s = self._routing.latency.smoothed_s
        if 0 < latency_s < MIN_GAIN_S:
            return False
        is_slower = _is_gain(latency_s, self._usual_s, MIN_GAIN_S)
        return now >= self._survey_at or (is_slower and now >= self._sent_at + 1.0 + latency_s)

    def _is_survey_complete(self, now: float) -> bool:
        return self._member in self._replies and now >= self._sent_at + MIN_SURVEY_S

    def _end_survey(self, now: float) -> None:
        self._is_survey = False
        agreed = self._replies[self._member][1].agreed
        measured = self._faster_members(MIN_GAIN_S if agreed is None else MIN_SHARED_GAIN_S)
        if self._may_be_displaced and not measured:
            measured = self._equally_fast(self._higher_ranks())
        faster = [id for id in measured if now >= self._avoided_until.get(id, now)]
        reported, self._faster = self._faster, tuple(faster)
        if agreed is not None:
            faster = sorted(agreed.intersection(faster))  # in the same order for all clients
        self._winners = [id for id in faster if not self._wins or id in self._winners]
        self._wins = min(self._wins + 1, SURVEYS_TO_WIN) if self._winners else 0
        if self._wins == SURVEYS_TO_WIN:
            self._move_by = now + self._routing.silence_s
        elif faster or not set(self._faster) <= set(reported):
            self._survey_at = now
        elif measured:
            self._survey_at = now + RECHECK_INTERVAL_S

    def _faster_members(self, min_gain_s: float) -> list[PeerId]:
        """The members that were clearly faster than the one in use; the best first."""
        times_s = {id: took_s for id, (took_s, _) in self._replies.items()}
        present_s, best_s = times_s[self._member], min(times_s.values())
        faster = [id for id in times_s if _is_gain(present_s, times_s[id], min_gain_s)]
        # Among equals, the clients of CASPaxos choose the same one, and those of a log spread out.
        faster.sort()
        if self._routing.has_log:
            self._random.shuffle(faster)
        return sorted(faster, key=lambda id: _is_gain(times_s[id], best_s, min_gain_s))

    def _higher_ranks(self) -> list[PeerId]:
        """The connected replicas that rank above the one in use; the best first."""
        routing = self._routing
        if not routing.has_log:
            return []  # the clients of CASPaxos do better together

        def rank(id: PeerId) -> tuple[bool, float]:
            at = routing.addresses.get(id)
            return at is None or at.host != self._home, self._lots[id]

        ranked = sorted(routing.connected, key=rank)
        return [id for id in ranked[: ranked.index(self._member)] if id not in self._left]

    def _equally_fast(self, members: list[PeerId]) -> list[PeerId]:
        """Those of `members` that were about as fast as the one in use."""
        present_s = self._replies[self._member][0]
        limit_s = max(EQUAL_RATIO * present_s, present_s + EQUAL_S)
        return [id for id in members if id in self._replies and self._replies[id][0] <= limit_s]

    def _move(self, now: float) -> None:
        """Move to the winner. Without a log, hold back new calls until the others have ended."""
        routing, winner = self._routing, self._winners[0]
        if now >= self._move_by or winner not in routing.connected:
            self._wins = 0
        elif not routing.has_log and any(call.member is None for call in self._attempts.all()):
            routing.held_until = self._move_by
        else:
            self._wins = 0
            routing.move_to(winner)
            self._on_move()


def _is_gain(before_s: float, after_s: float, min_gain_s: float) -> bool:
    return before_s > max(CLEAR_GAIN * after_s, after_s + min_gain_s)
