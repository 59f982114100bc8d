"""Delegating: phase 2 through proxy leaders, with separate roles.

The leader assigns a slot to each command and forwards it. A proxy leader sends it to the acceptors,
and reports when a quorum has accepted it (`proxy`). The leader's work therefore does not grow with
the number of acceptors and replicas (Whittaker and others, "Scaling Replicated State Machines with
Compartmentalization", VLDB 2021, section 3.1).

A proxy leader's state is expendable. If it does not settle its slots in time, or its connection
drops, another proxy gets the same values in the same ballot. A proxy that answers may still reach
too few acceptors, so a late one gets no slots for a while. Neither does one that is clearly slower
than another, or whose values do not reach the replicas.

If the group has no proxies, or none is left, the leader does their work. It contacts the acceptors
as with shared roles, and sends the chosen values to the replicas and the other proposers. Like a
proxy, it defers the members that no client waits for.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Collection
from random import Random
from typing import NamedTuple

import msgspec

from raycons.config import RaftSettings
from raycons.consensus.configuration import Duty
from raycons.consensus.contract import NEVER
from raycons.consensus.deferral import DeferredFollowers
from raycons.consensus.paxos.multipaxos.core import Start
from raycons.consensus.paxos.multipaxos.deciding import Deciding
from raycons.consensus.paxos.multipaxos.eras import Era
from raycons.consensus.paxos.multipaxos.messages import Chosen, Relay, Settled
from raycons.consensus.paxos.multipaxos.proxy import Backlog
from raycons.consensus.paxos.multipaxos.proxy_times import VALID_TIMEOUTS, ProxyTimes
from raycons.consensus.quorum import Index, ReplicaId, committed_index

PATIENCE = 2  # round trips to settle a slot; after that, another proxy gets it
RECENT_RELAYS = 1024  # the leader remembers which proxy got each of these
FETCH_TIMEOUTS = 3  # two fetches within this many election timeouts count against a proxy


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


class Delegating(Deciding):
    """Delegates phase 2 to proxy leaders."""

    # See `Core`.
    __slots__ = (
        "_announced", "_answering", "_awaited", "_blamed", "_encoded", "_fetched_at",
        "_last_direct", "_late", "_recent", "_serving_until", "_times", "for_learners", "handed",
        "last_handed", "turn",
    )  # fmt: skip

    def __init__(
        self, id: ReplicaId, start: Start, settings: RaftSettings, random: Random, now: float
    ) -> None:
        super().__init__(id, start, settings, random, now)
        self.handed: list[Handed] = []
        self._recent: deque[Handed] = deque(maxlen=RECENT_RELAYS)  # settled or not
        self.last_handed: Index = 0
        self._answering: list[ReplicaId] = []  # the proxies that answer; they take turns
        self._late: dict[ReplicaId, float] = {}  # until when a late proxy gets no slots
        self._fetched_at: dict[ReplicaId, float] = {}  # when a replica last fetched a proxy's slot
        self._blamed: dict[ReplicaId, ReplicaId] = {}  # the proxy last avoided for each replica
        self._times = ProxyTimes(settings.election_timeout_s)
        self.turn = 0
        self._serving_until: dict[ReplicaId, float] = {}
        self._encoded: tuple[Era | None, bytes] = None, b""
        # Without proxies:
        self._last_direct: Index = 0  # the last slot that the leader proposed without one
        self._announced: Index = 0  # chosen values up to here are sent, or in `for_learners`
        self._awaited: dict[ReplicaId, Index] = {}  # the last slot that each replica may wait for
        self.for_learners = Backlog()

    # --- handing on -------------------------------------------------------------------------------

    def note_serving(self, replica: ReplicaId, until: float) -> None:
        """Clients wait at `replica`, so its entries must not be deferred before `until`."""
        self._serving_until[replica] = max(until, self._serving_until.get(replica, until))

    def _serving(self, now: float) -> tuple[ReplicaId, ...]:
        return tuple([id for id, until in self._serving_until.items() if now < until])

    def unsent(self) -> bool:
        """See Deciding. This includes chosen values that no proxy sends."""
        if self._announced < self._last_direct and self._announced < self.commit:
            return True
        if self._answering:
            return self.last_handed < self.last_proposed
        return super().unsent()

    def broadcast_accepts(self, now: float) -> None:
        """See Deciding. With separate roles, one proxy gets all new slots, and the peers none."""
        if self.duty is Duty.PROPOSER:
            self._inform_learners(now)
        if not self._answering:
            super().broadcast_accepts(now)
        elif self.last_handed < self.last_proposed:
            self._hand_on(self.last_handed + 1, self.last_proposed, now)
            self.last_handed = self.last_proposed

    def _hand_on(self, first: Index, last: Index, now: float) -> None:
        """Assign these slots to some proxy, except those already chosen."""
        first = max(first, self.commit + 1)
        serving = self._serving(now)
        while first <= last:
            era = self.era_at(first)
            ends = [other.first - 1 for other in self.eras if other.first > first]
            entries = self.log.run(first, min([last, *ends]), self.settings.max_append_bytes)
            # A proxy can combine deferred entries only if they are consecutive. So it keeps its
            # turn until the next heartbeat, unless there is work for several.
            if first > self.commit + 1:
                self.turn += 1
            proxy = self._answering[self.turn % len(self._answering)]
            relay = Relay(
                self.term,
                tuple(entries),
                self.commit,
                era.slot,
                self._encode(era),
                self.settings.thrift_s,
                serving,
            )
            self.send(proxy, relay)
            self.handed.append(Handed(first, entries[-1].index, proxy, now))
            self._recent.append(self.handed[-1])
            self._times.handed(proxy, first, now)
            first = entries[-1].index + 1

    def _look_for_proxies(self, now: float) -> None:
        """Choose the proxies that answer and are neither late nor slow: once a heartbeat, and when
        one is lost.
        """
        since, known = now - self.settings.election_timeout_s, self.progress
        answering = [
            id
            for id in sorted(self.configuration.proxies)
            if id in known and known[id].heard_at > since and self._late.get(id, -NEVER) <= now
        ]
        self._answering = self._times.fast(answering, now)
        if self._answering:
            self.deferral = DeferredFollowers(self.settings.thrift_s)  # cancels its deadline

    def _avoid(self, proxy: ReplicaId, timeouts: int, now: float) -> None:
        until = now + timeouts * self.settings.election_timeout_s
        self._late[proxy] = max(until, self._late.get(proxy, until))

    def _encode(self, era: Era) -> bytes:
        if self._encoded[0] is not era:
            self._encoded = era, msgspec.msgpack.encode(era.configuration)
        return self._encoded[1]

    def hand_on_again(self, now: float, lost: ReplicaId = 0) -> None:
        """Reassign the slots of proxy `lost`, and those that no proxy has settled for a while."""
        # The reply timeout follows the slowest peer, so a slow proxy would extend its own deadline.
        fastest_s = max(self._times.fastest_s(now), self.settings.heartbeat_interval_s)
        since = now - PATIENCE * min(self.reply_timeout_s(now), fastest_s)
        for each in self.handed:
            if each.at <= since and any(slot in self.votes for slot in each.slots):
                self._avoid(each.proxy, 1, now)
                self._times.missed(each.proxy, each.at, now)
        self._look_for_proxies(now)
        if not self._answering:
            # Everything that is not chosen goes to the acceptors at once, and to the next proxy
            # that answers.
            self.handed, self.last_handed = [], self.commit
            return
        handed, self.handed = self.handed, []
        for each in handed:
            if each.proxy == lost or each.at <= since:
                self._hand_on(each.first, each.last, now)
            elif each.last > self.commit:
                self.handed.append(each)

    def proxy_lost(self, proxy: ReplicaId, now: float) -> None:
        """The connection to a proxy closed: it gets no slots until it answers again."""
        self.progress[proxy].heard_at = -NEVER
        self._times.forget(proxy)
        self.hand_on_again(now, proxy)

    def receive_settled(self, sender: ReplicaId, message: Settled, now: float) -> None:
        """A quorum accepted the leader's proposals in these slots."""
        if message.ballot != self.term or self.role != "leader":
            return
        for first, last in message.slots:
            self._times.settled(sender, last, now)
            for slot in range(max(first, self.commit + 1), last + 1):
                if self.votes.pop(slot, None) is not None:
                    self.chosen.add(slot)
        self.advance(now)

    def note_fetched(self, asker: ReplicaId, slot: Index, now: float) -> None:
        """A member asks for a chosen slot. Avoid its proxy if clients keep waiting for fetches."""
        handed = next((each for each in reversed(self._recent) if slot in each.slots), None)
        if handed is None or handed.at >= self._serving_until.get(asker, -NEVER):
            return
        if now < handed.at + self.settings.heartbeat_interval_s:
            return  # the value may still be on its way
        if now < self._late.get(self._blamed.get(asker, 0), -NEVER):
            return  # another proxy does no better, so the replica itself loses messages
        # One fetch proves little: a replica that has stalled may read its heartbeats first.
        since = now - FETCH_TIMEOUTS * self.settings.election_timeout_s
        earlier = self._fetched_at.get(handed.proxy, -NEVER)
        if earlier < since:
            self._fetched_at[handed.proxy] = now
        elif earlier < handed.at:
            self._blamed[asker] = handed.proxy
            self._avoid(handed.proxy, VALID_TIMEOUTS, now)

    def may_be_answered(self) -> Index:
        """See Deciding. Replicas may learn from a proxy that a slot is chosen, and answer clients,
        before the leader learns it.
        """
        return (
            self.last_proposed
            if self.configuration.has_separate_roles
            else super().may_be_answered()
        )

    # --- without proxies --------------------------------------------------------------------------

    def _inform_learners(self, now: float) -> None:
        """Send the chosen values that no proxy sends; at once only where clients wait."""
        serving = self._serving(now)
        if not self._answering:
            self._last_direct = self.last_proposed
            # A round trip to the acceptors may outlast `_serving_until`.
            self._awaited.update(dict.fromkeys(serving, self.last_proposed))
        waiting = [id for id, slot in self._awaited.items() if slot > self._announced]
        self._send_chosen([*serving, *waiting], now)

    def _send_chosen(self, urgent: Collection[ReplicaId], now: float) -> None:
        first, last = self._announced + 1, min(self.commit, self._last_direct)
        self._announced = self.commit
        if first <= last:
            learners = self.progress.keys() - self.accepting.keys() - self.listed.proxies
            self.for_learners.add(sorted(learners), self.log.slice(first, last, sys.maxsize))
        for learner, entries in self.for_learners.take(urgent, self.settings.thrift_s, now):
            # With `decided` 0, a learner that once asked this leader would wait for more.
            self.send(learner, Chosen(entries, entries[-1].index))

    # --- with the other duties --------------------------------------------------------------------

    def become_leader(self, now: float) -> None:
        """See Deciding; none of this leader's slots is in progress yet."""
        super().become_leader(now)
        self.handed, self.last_handed, self._late = [], self.last_proposed, {}
        self._announced, self._last_direct, self._awaited = self.commit, 0, {}
        self._recent.clear()
        self._fetched_at, self._blamed = {}, {}
        self._times = ProxyTimes(self.settings.election_timeout_s)
        self._look_for_proxies(now)

    def stop_leading(self, now: float) -> None:
        """See Deciding; first send the deferred values, which learners would have to fetch."""
        self._send_chosen(self.progress, now)
        super().stop_leading(now)

    def beat(self, now: float) -> None:
        """See Deciding; also reassign slots that no proxy settled."""
        if self.configuration.has_separate_roles:
            self._note_kept()
            self.deferral.include_all()  # the next drain discards what most acceptors have
            self.turn += 1
            self.hand_on_again(now)
        super().beat(now)

    def _note_kept(self) -> None:
        """Find the slot up to which a majority of the replicas has everything: other members may
        discard entries up to there.

        The slot does not rise during a membership change, because a successor may have less than
        the replica that it replaces.
        """
        if not self.settled():
            return
        replicas = self.configuration.playing(Duty.REPLICA)
        known = {id: progress.known for id, progress in self.progress.items()}
        self.kept = max(self.kept, committed_index([replicas], known))
        self.known = max(self.known, committed_index([self.configuration.voters], known))

    def settled(self) -> bool:
        """Provided by `reconfiguration`: whether no membership change is in progress."""
        raise NotImplementedError
