"""Delegation: phase 2 through proxy leaders, with separate roles.

The leader assigns a slot to each command and forwards it. A proxy leader sends it to the acceptors,
and reports when a quorum has accepted it (`proxy`). The leader's work therefore does not grow with
the number of acceptors and replicas (Whittaker and others, "Scaling Replicated State Machines with
Compartmentalization", VLDB 2021, section 3.1).

A proxy leader's state is expendable. If it does not settle its slots in time, or its connection
drops, another proxy gets the same values in the same ballot. A proxy that answers may still reach
too few acceptors, so a late one gets no slots for a while. Neither does one that is clearly slower
than another, or whose values do not reach the replicas.

If the group has no proxies, or none answers, the leader does their work. So does a new leader,
until a proxy has answered its first heartbeat. It contacts the acceptors as with shared roles, and
sends the chosen values to the replicas and the other proposers. Like a proxy, it defers the members
that no client waits for.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from raycons.consensus.configuration import Duty
from raycons.consensus.contract import NEVER
from raycons.consensus.paxos.multipaxos.eras import Era
from raycons.consensus.paxos.multipaxos.messages import Chosen, Relay
from raycons.consensus.paxos.multipaxos.proxy import Backlog
from raycons.consensus.quorum import Index, ReplicaId, chosen_index, committed_index

if TYPE_CHECKING:
    from raycons.consensus.paxos.multipaxos.leader import Leader

PATIENCE = 2  # round trips to settle a slot; after that, another proxy gets it
RECENT_RELAYS = 1024  # the leader remembers which proxy got each of these
FETCH_TIMEOUTS = 3  # two fetches within this many election timeouts count against a proxy
SLOW_RATIO = 1.25  # to the fastest proxy
NOISE_S = 0.002  # a smaller difference says nothing about the proxies
VALID_TIMEOUTS = 20  # election timeouts after which a slow proxy gets another try
_GAIN = 1 / 4  # the weight of a new sample


class ProxyTimes:
    """How long each proxy takes to settle a slot. It times one slot per proxy at a time.

    >>> times = ProxyTimes(election_timeout_s=0.2)
    >>> for proxy, took_s in [(3, 0.1), (4, 0.02)]:
    ...     times.handed(proxy, slot=proxy, now=0.0)
    ...     times.settled(proxy, slot=proxy, now=took_s)
    >>> times.fast([3, 4], now=1.0), times.fast([3], now=1.0), times.fast([3, 4], now=5.0)
    ([4], [3], [3, 4])
    """

    def __init__(self, election_timeout_s: float) -> None:
        self._valid_s = VALID_TIMEOUTS * election_timeout_s
        self._timed: dict[ReplicaId, tuple[Index, float]] = {}  # a slot, and when the proxy got it
        self._means: dict[ReplicaId, tuple[float, float]] = {}  # seconds, and when they expire

    def handed(self, proxy: ReplicaId, slot: Index, now: float) -> None:
        if proxy not in self._timed:
            self._timed[proxy] = slot, now

    def settled(self, proxy: ReplicaId, slot: Index, now: float) -> None:
        if proxy in self._timed and slot >= self._timed[proxy][0]:
            self._add(proxy, now - self._timed.pop(proxy)[1], now)

    def missed(self, proxy: ReplicaId, handed_at: float, now: float) -> None:
        """The leader no longer waits for the proxy to settle a slot."""
        self._timed.pop(proxy, None)
        self._add(proxy, now - handed_at, now)

    def forget(self, proxy: ReplicaId) -> None:
        """The proxy is lost, and may return as another process."""
        self._timed.pop(proxy, None)
        self._means.pop(proxy, None)

    def fastest_s(self, now: float) -> float:
        """The time that the fastest proxy needs; infinite without a measurement."""
        return min([self._mean_s(id, now, NEVER) for id in self._means], default=NEVER)

    def fast(self, proxies: Sequence[ReplicaId], now: float) -> list[ReplicaId]:
        """These proxies, without those that are clearly slower than another of them."""
        best_s = min([self._mean_s(id, now, NEVER) for id in proxies], default=NEVER)
        return [id for id in proxies if self._mean_s(id, now, 0.0) <= SLOW_RATIO * best_s + NOISE_S]

    def _mean_s(self, proxy: ReplicaId, now: float, unknown_s: float) -> float:
        mean_s, until = self._means.get(proxy, (0.0, -NEVER))
        return mean_s if now < until else unknown_s

    def _add(self, proxy: ReplicaId, sample_s: float, now: float) -> None:
        mean_s = self._mean_s(proxy, now, sample_s)
        self._means[proxy] = mean_s + _GAIN * (sample_s - mean_s), now + self._valid_s


class Handed(NamedTuple):
    """Slots that a proxy leader must get accepted."""

    first: Index
    last: Index
    proxy: ReplicaId
    at: float

    @property
    def slots(self) -> range:
        """All slots, settled or not."""
        return range(self.first, self.last + 1)


class ProxyRouting:
    """Whose turn it is among the proxies, and where clients wait; this outlasts a term."""

    def __init__(self) -> None:
        self.turn = 0
        self.serving_until: dict[ReplicaId, float] = {}

    def next_turn(self) -> None:
        self.turn += 1

    def note_serving(self, replica: ReplicaId, until: float) -> None:
        """Clients wait at `replica`, so its entries must not be deferred before `until`."""
        self.serving_until[replica] = max(until, self.serving_until.get(replica, until))

    def serving(self, now: float) -> tuple[ReplicaId, ...]:
        """The replicas at which clients wait."""
        return tuple([id for id, until in self.serving_until.items() if now < until])


class Delegation:
    """A leader's use of proxies, or its work in their place."""

    def __init__(self, leader: Leader, routing: ProxyRouting) -> None:
        self._leader = leader
        self._state = state = leader.state
        self.routing = routing
        self.proxies: list[ReplicaId] = []  # those that answer; they take turns
        self.handed: list[Handed] = []
        self._recent: deque[Handed] = deque(maxlen=RECENT_RELAYS)  # settled or not
        self._last_handed: Index = state.commit
        self._late: dict[ReplicaId, float] = {}  # until when a late proxy gets no slots
        self._fetched_at: dict[ReplicaId, float] = {}  # when a replica last fetched a proxy's slot
        self._blamed: dict[ReplicaId, ReplicaId] = {}  # the proxy last avoided for each replica
        self._times = ProxyTimes(state.settings.election_timeout_s)
        self._encoded: tuple[Era | None, bytes] = None, b""
        # Without proxies:
        self._last_direct: Index = 0  # the last slot that the leader proposed without one
        self._announced: Index = state.commit  # chosen values up to here are sent, or deferred
        self._awaited: dict[ReplicaId, Index] = {}  # the last slot that each replica may wait for
        self.for_learners = Backlog()

    def has_unsent(self) -> bool:
        """Whether a proxy must get new slots, or the learners chosen values."""
        if self._announced < self._last_direct and self._announced < self._state.commit:
            return True
        return bool(self.proxies) and self._last_handed < self._leader.last_proposed

    def relay_new_slots(self, now: float) -> None:
        """Send all new slots to one proxy."""
        last = self._leader.last_proposed
        if self._last_handed < last:
            self._hand_on(self._last_handed + 1, last, now)
            self._last_handed = last

    def beat(self, now: float) -> None:
        """Once a heartbeat: find what members may discard, and reassign unsettled slots."""
        self._note_kept()
        self._leader.deferral.include_all()  # the next drain discards what a quorum has
        self.routing.next_turn()
        self._hand_on_again(now)

    def flush(self, now: float) -> None:
        """The term ends: send the deferred values, which learners would have to fetch."""
        self._send_chosen(self._leader.progress, now)

    # --- with proxies -----------------------------------------------------------------------------

    def _hand_on(self, first: Index, last: Index, now: float) -> None:
        """Assign these slots to some proxy, except those already chosen."""
        state = self._state
        first = max(first, state.commit + 1)
        serving = self.routing.serving(now)
        while first <= last:
            era = state.era_at(first)
            ends = [other.first - 1 for other in state.eras if other.first > first]
            entries = state.log.run(first, min([last, *ends]), state.settings.max_append_bytes)
            # A proxy can combine deferred entries only if they are consecutive. So it keeps its
            # turn until the next heartbeat, unless there is work for several.
            if first > state.commit + 1:
                self.routing.next_turn()
            proxy = self.proxies[self.routing.turn % len(self.proxies)]
            relay = Relay(
                state.term,
                tuple(entries),
                state.commit,
                era.slot,
                self._encode(era),
                state.settings.thrift_s,
                serving,
            )
            state.outbox.send(proxy, relay)
            self.handed.append(Handed(first, entries[-1].index, proxy, now))
            self._recent.append(self.handed[-1])
            self._times.handed(proxy, first, now)
            first = entries[-1].index + 1

    def choose_proxies(self, now: float) -> None:
        """Choose the proxies that answer, and are neither late nor slow."""
        state = self._state
        since = now - state.settings.election_timeout_s
        # `heard_at` starts at the election, also for a proxy that died with the previous leader.
        answering = [
            id
            for id in sorted(state.configuration.proxies)
            if (progress := self._leader.progress.get(id)) is not None
            and progress.acked_round
            and progress.heard_at > since
            and self._late.get(id, -NEVER) <= now
        ]
        self.proxies = self._times.fast(answering, now)
        if self.proxies:
            self._leader.deferral.reset()  # cancels its deadline

    def _avoid(self, proxy: ReplicaId, timeouts: int, now: float) -> None:
        until = now + timeouts * self._state.settings.election_timeout_s
        self._late[proxy] = max(until, self._late.get(proxy, until))

    def _encode(self, era: Era) -> bytes:
        if self._encoded[0] is not era:
            self._encoded = era, msgspec.msgpack.encode(era.configuration)
        return self._encoded[1]

    def _hand_on_again(self, now: float, lost: ReplicaId = 0) -> None:
        """Reassign the slots of proxy `lost`, and those that no proxy has settled for a while."""
        state = self._state
        # The reply timeout follows the slowest peer, so a slow proxy would extend its own deadline.
        fastest_s = max(self._times.fastest_s(now), state.settings.heartbeat_interval_s)
        since = now - PATIENCE * min(state.reply_timeout_s(now), fastest_s)
        for each in self.handed:
            if each.at <= since and any(slot in self._leader.votes for slot in each.slots):
                self._avoid(each.proxy, 1, now)
                self._times.missed(each.proxy, each.at, now)
        self.choose_proxies(now)
        if not self.proxies:
            # Everything that is not chosen goes to the acceptors at once, and to the next proxy
            # that answers.
            self.handed, self._last_handed = [], state.commit
            return
        handed, self.handed = self.handed, []
        for each in handed:
            if each.proxy == lost or each.at <= since:
                self._hand_on(each.first, each.last, now)
            elif each.last > state.commit:
                self.handed.append(each)

    def proxy_lost(self, proxy: ReplicaId, now: float) -> None:
        """The connection to a proxy closed: reassign its slots."""
        self._times.forget(proxy)
        self._hand_on_again(now, proxy)

    def note_settled(self, proxy: ReplicaId, last: Index, now: float) -> None:
        self._times.settled(proxy, last, now)

    def note_fetched(self, asker: ReplicaId, slot: Index, now: float) -> None:
        """A member asks for a chosen slot. Avoid its proxy if clients keep waiting for fetches."""
        state = self._state
        handed = next((each for each in reversed(self._recent) if slot in each.slots), None)
        if handed is None or handed.at >= self.routing.serving_until.get(asker, -NEVER):
            return
        if now < handed.at + state.settings.heartbeat_interval_s:
            return  # the value may still be on its way
        if now < self._late.get(self._blamed.get(asker, 0), -NEVER):
            return  # another proxy does no better, so the replica itself loses messages
        # One fetch proves little: a replica that has stalled may read its heartbeats first.
        since = now - FETCH_TIMEOUTS * state.settings.election_timeout_s
        earlier = self._fetched_at.get(handed.proxy, -NEVER)
        if earlier < since:
            self._fetched_at[handed.proxy] = now
        elif earlier < handed.at:
            self._blamed[asker] = handed.proxy
            self._avoid(handed.proxy, VALID_TIMEOUTS, now)

    # --- without proxies --------------------------------------------------------------------------

    def inform_learners(self, now: float) -> None:
        """Send the chosen values that no proxy sends; at once only where clients wait."""
        serving = self.routing.serving(now)
        if not self.proxies:
            self._last_direct = self._leader.last_proposed
            # A round trip to the acceptors may outlast `serving_until`.
            self._awaited.update(dict.fromkeys(serving, self._leader.last_proposed))
        waiting = [id for id, slot in self._awaited.items() if slot > self._announced]
        self._send_chosen([*serving, *waiting], now)

    def _send_chosen(self, urgent: Collection[ReplicaId], now: float) -> None:
        state = self._state
        first, last = self._announced + 1, min(state.commit, self._last_direct)
        self._announced = state.commit
        if first <= last:
            leader = self._leader
            learners = leader.progress.keys() - leader.accepting.keys() - state.listed.proxies
            self.for_learners.add(sorted(learners), state.log.slice(first, last, sys.maxsize))
        for learner, entries in self.for_learners.take(urgent, state.settings.thrift_s, now):
            # With `decided` 0, a learner that once asked this leader would wait for more.
            state.outbox.send(learner, Chosen(entries, entries[-1].index))

    # --- truncating logs --------------------------------------------------------------------------

    def _note_kept(self) -> None:
        """Find the slots up to which most replicas, and a quorum of acceptors, have everything.

        They do not rise during a membership change, because a successor may have less than the
        member that it replaces.
        """
        state = self._state
        if not self._leader.settled():
            return
        replicas = state.configuration.playing(Duty.REPLICA)
        known = {id: progress.known for id, progress in self._leader.progress.items()}
        state.note_kept(
            committed_index([replicas], known), chosen_index(state.configuration.quorums, known)
        )
