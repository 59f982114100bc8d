"""Selects the member for each call: it tracks connections and the leader, and backs off.

The client learns about the leader in two ways. A `LeaderHint` message has a term, so the newest one
wins. A hint in a refusal has no term. The client uses it only if it knows no leader, or if the
refusal comes from the member that it took for the leader. A removed member may name a former
leader. So the client follows only a few hints in a row, and then asks every connected member in
turn.

Only an answer shows that a member works. If a member refuses everything for a while, the client
tries another one.

In a group without a leader, the client sends all calls to one member, because two proposers would
reject each other's ballots. For the same reason it must not mistake distance for silence: its
timeouts follow the measured latency of operations, and the settings are their floors. `probing`
finds the nearest member, and checks on one that is late.
"""

import math
from collections.abc import Mapping
from random import Random

from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import NO_LOG, LeaderHint, addresses
from raycons.runtime.state_machines.kv.formats import COORDINATION
from raycons.runtime.transport.contract import Address, PeerId
from raycons.util.backoff import doubled
from raycons.util.latency import LatencyEstimator

NO_MEMBER: PeerId = 0
# A timeout, in multiples of the usual latency. In CASPaxos, the first change of a key takes two.
PATIENCE = 3
# A member that the client has left may still propose its calls, and delay the next member. Leaving
# that one, too, would start another duel. So the client is more patient for a few answers.
DUEL_PATIENCE = 8
DUEL_ANSWERS = 8
SYNCS_PER_WRITE = 8  # at most: two phases, a round before them, and each behind another sync
MEMORY_S = 5.0  # after this idle time, a slow spell of a group with a leader no longer counts


class Router:
    """The client's view of the members; all times are seconds of the caller's clock."""

    def __init__(self, random: Random, settings: ClientSettings) -> None:
        self.leader: PeerId = NO_MEMBER
        self.term = 0
        self.nearest: PeerId = NO_MEMBER  # if known, it gets the reads that a follower can answer
        self.connected: dict[PeerId, None] = {}  # in the order in which they connected
        self.addresses: dict[PeerId, Address] = {}
        self._missed: set[PeerId] = set()  # not found by the last search: they may have moved
        self.unlisted: set[PeerId] = set()  # missing in the list of `leader`, which may be stale
        self.held_until = 0.0  # the end of the back-off: no probes and no calls to a leader before
        self._versions: dict[PeerId, int] = {}  # the newest command format of each connected member
        self._newest = 0  # the greatest of these: each claim asks for it several times
        self._reported_lost: dict[PeerId, PeerId] = {}  # the peer in each member's last hint
        self._random = random
        self._settings = settings
        self._backoff_s = settings.first_backoff_s
        # Of writes and linearizable reads, so it includes the distance between the members.
        self.latency = LatencyEstimator(settings.attempt_timeout_s / PATIENCE)
        self._silences = 0  # members that the client has left since the last answer
        self._duel_answers = 0  # how many of `DUEL_ANSWERS` are left
        self.silence_s = max(settings.silence_s, settings.attempt_timeout_s)  # the current limit
        self.attempt_timeout_s = settings.attempt_timeout_s
        self._forget_at = math.inf  # when to reset a timeout that has grown
        self._redirects = 0  # refusals since the last answer of a leader
        self._asked_last: PeerId = NO_MEMBER
        self._silent_until: dict[PeerId, float] = {}  # when to probe a silent member again
        self.heard_at: dict[PeerId, float] = {}  # when each member's last message arrived
        # The time of the first request since a member last answered, or a leader was found.
        self.unserved_since = math.inf
        # The time of the first request to `leader` since its last answer.
        self.waiting_since = math.inf
        # When `leader` last reported a slow disk, and how slow.
        self._slow_at = -math.inf
        self._sync_s = 0.0
        # When `leader` counts as down, if it sends nothing after the probe that others replied to.
        self._down_at = math.inf
        self._probed_at = -math.inf

    # --- questions --------------------------------------------------------------------------------

    @property
    def reachable_leader(self) -> PeerId:
        """The leader, if one is known and connected; else NO_MEMBER."""
        return self.leader if self.leader in self.connected else NO_MEMBER

    @property
    def version(self) -> int | None:
        """The newest format of commands that the group accepts, or NO_LOG; None: unknown."""
        if self._newest >= COORDINATION:
            return self._newest  # members with a lower version have not seen the upgrade yet
        return self._versions.get(self.reachable_leader)

    @property
    def has_log(self) -> bool:
        """Whether the group has a log, as far as known, so that one revision counts all changes."""
        return NO_LOG not in self._versions.values()

    def may_send_at(self) -> float:
        """When a call for the leader may be sent; infinity while no member is connected."""
        if self.reachable_leader != NO_MEMBER:
            return self.held_until
        asked = self._silent_until
        first = min((asked.get(member, 0.0) for member in self.connected), default=math.inf)
        return max(self.held_until, first)

    def any_connected(self, attempts: int) -> PeerId:
        """Some connected member, the same one until attempts fail; NO_MEMBER if there is none."""
        members = list(self.connected)
        return members[attempts % len(members)] if members else NO_MEMBER

    def next_to_probe(self, now: float) -> PeerId:
        """The member to probe for the leader: each connected one in turn; NO_MEMBER if none is
        left.

        Each probe is a command that may take effect. So the client skips a member that has not
        answered its last probe, until the member sends something. After a while the client probes
        it again, because the probe or its answer may be lost on an open connection.
        """
        members = [
            member for member in self.connected if self._silent_until.get(member, 0.0) <= now
        ]
        self.note_waiting(now)  # for watches, which do not call `sent`
        if not members:
            return NO_MEMBER
        # Ids in a ring, beginning after the last one asked.
        later = [member for member in members if member > self._asked_last]
        self._asked_last = min(later or members)
        self._silent_until[self._asked_last] = now + self.attempt_timeout_s
        return self._asked_last

    def choose_leader(self, now: float) -> PeerId:
        """The member for all calls that need the leader; NO_MEMBER: probe for it."""
        if now > self._forget_at and self.unserved_since == math.inf:
            self._forget_at = math.inf
            self.latency.expire(now)
            self._update_timeouts()
        if self.leader in self.connected:
            return self.leader
        if not self.has_log:
            self._switch_to(self.next_to_probe(now))
        return self.reachable_leader

    def is_leader_late(self, now: float) -> bool:
        """Whether the leader has sent nothing for longer than an answer usually takes."""
        silent_since = max(self.waiting_since, self.heard_at.get(self.leader, 0.0))
        return now - silent_since > self.latency.timeout_s(self._settings.first_backoff_s)

    def timeout_at(self) -> float:
        """When to leave the member in use if it stays silent; infinity: never.

        If a leader fails, the other members report the next one. In a group without a leader, the
        client must notice a failure itself.
        """
        if self.term or self.leader == NO_MEMBER:
            return math.inf
        timeout_at = max(self.waiting_since, self._slow_at) + self.silence_s
        return (
            min(timeout_at, self._down_at) if self._is_silent_since(self._probed_at) else timeout_at
        )

    def patient_until(self, member: PeerId, sent_at: float) -> float:
        """Until when slow disks explain why `member` has not answered an attempt."""
        if member != self.leader:
            return -math.inf
        return min(self._slow_at + self.silence_s, sent_at + SYNCS_PER_WRITE * self._sync_s)

    def _is_silent_since(self, time: float) -> bool:
        """Whether a request has waited since then, without any message from the member in use."""
        return max(self.waiting_since, self.heard_at.get(self.leader, 0.0)) <= time

    # --- news -------------------------------------------------------------------------------------

    def update_leader(self, sender: PeerId, news: LeaderHint) -> bool:
        """Handle a member's news of the leader; returns whether it may be a new one."""
        self._versions[sender] = news.version
        self._update_newest()
        if news.term < self.term:
            if self.reachable_leader == NO_MEMBER:  # the sender may be the only member in reach
                self._merge_addresses(sender, addresses(news))
            return False
        before = self.leader
        # In a group without terms any member can answer, so keep the current one until two others
        # have lost it. A single report may come from a member that is cut off itself.
        self._reported_lost[sender] = news.lost
        needed = 1 if before in self._silent_until else 2  # one, if it has not answered yet
        is_lost = news.lost == before and [*self._reported_lost.values()].count(before) >= needed
        served = news.term == 0 and self.reachable_leader != NO_MEMBER and not is_lost
        # Accept "no leader" only with a newer term, or from the former leader itself.
        credible = news.term > self.term or news.leader != NO_MEMBER or sender == self.leader
        if credible and not served:
            self.term = news.term
            self._switch_to(news.leader)
        self._merge_addresses(sender, addresses(news))
        # A refusal may have named the leader before it announced itself, or it was elected again.
        is_announcement = news.term != 0 and sender == news.leader
        if self.leader == before and not is_announcement:
            return False
        self.release()
        return True

    def _update_newest(self) -> None:
        self._newest = max((self._versions.get(id, 0) for id in self.connected), default=0)

    def _merge_addresses(self, sender: PeerId, listed: dict[PeerId, Address]) -> None:
        listed = self._connection_targets(listed)
        if sender == self.leader:
            # A leader's list is the newest, but may lack a member whose address it has not received
            # yet, so keep connected members.
            self.unlisted = self.addresses.keys() - listed.keys() - self.connected.keys()
            self.addresses = {**self.addresses, **listed}
            self._missed.clear()
            # Without terms, every member names itself, even one that has missed its own removal.
            # Its list lacks its successors, so wait until it shows that it reaches a quorum.
            if self.term:
                self.forget_unlisted()
        else:
            # A member that lags may have old addresses, so use its list only for members that are
            # new to this client, or that the last search missed.
            sure = {id: at for id, at in self.addresses.items() if id not in self._missed}
            self.addresses = {**self.addresses, **listed, **sure}

    def forget_unlisted(self) -> None:
        """The list of `leader` is current, so forget the members that it lacks."""
        gone, self.unlisted = self.unlisted, set()
        self.addresses = {id: at for id, at in self.addresses.items() if id not in gone}

    def update_addresses(self, known: Mapping[PeerId, Address]) -> None:
        """Add the addresses that a search found, which replace older ones of the same members.

        The search may have missed a member that was busy or restarting. Without a new leader, no
        message would name it again, so only a leader's list removes members.
        """
        found = self._connection_targets(known)
        self._missed = self.addresses.keys() - found.keys() - self.connected.keys()
        self.addresses = {**self.addresses, **found}
        self.unlisted -= found.keys()

    def _connection_targets(self, members: Mapping[PeerId, Address]) -> dict[PeerId, Address]:
        only = self._settings.only_member
        return {id: at for id, at in members.items() if only in (0, id)}

    def connect(self, member: PeerId) -> None:
        """A connection to `member` is open.

        If no connected member is known to lead, ask `member` at once, before the others.
        """
        self.connected[member] = None
        self._update_newest()
        self._missed.discard(member)
        self.unlisted.discard(member)
        self._reported_lost.clear()
        self._silent_until.pop(member, None)
        if self.reachable_leader in (NO_MEMBER, member):
            self._asked_last = member - 1
            self.release()

    def disconnect(self, member: PeerId) -> None:
        """The connection to `member` ended; if it was the leader, the leader is now unknown."""
        if member not in self.connected:
            return  # it was never connected, so this is no news about the leader
        del self.connected[member]
        self._versions.pop(member, None)
        self._update_newest()
        if self.leader == member:
            self._switch_to(NO_MEMBER)
            self.release()  # a live member may already know the next leader

    def redirect(self, sender: PeerId, hint: PeerId, now: float) -> None:
        """`sender` is not the leader, and named `hint` (NO_MEMBER: it knows no leader)."""
        if self.reachable_leader not in (NO_MEMBER, sender):
            return  # an old attempt; the client has newer information
        self._redirects += 1
        followed = hint != sender and self._redirects <= self._settings.free_redirects
        self._switch_to(hint if followed else NO_MEMBER)
        if self.reachable_leader == NO_MEMBER:
            self.back_off(now)
        else:
            self.held_until = 0.0  # the back-off only limited the search for the leader

    def suspect(self, member: PeerId) -> None:
        """`member` does not work: ask the others first, then `member` again."""
        self._silent_until.pop(member, None)
        if self.leader == member:
            self._switch_to(NO_MEMBER)
            self._asked_last = member
            if self._redirects:  # a hint named this member, and the next hint may name it again
                self._redirects = self._settings.free_redirects

    def switch_member(self) -> PeerId:
        """Stop using the current member, which does not answer; returns its id."""
        member = self.leader
        self._silences += 1
        self._duel_answers = DUEL_ANSWERS
        self._update_timeouts()
        self.suspect(member)
        return member

    def move_to(self, member: PeerId) -> None:
        """Use `member` from now on, which must first outbid the last one."""
        self._duel_answers = DUEL_ANSWERS
        self._update_timeouts()
        self._switch_to(member)
        self.release()

    def note_sync(self, sync_s: float, now: float) -> None:
        """The member in use reaches a quorum, whose slowest disk takes `sync_s`."""
        if SYNCS_PER_WRITE * sync_s > max(now - self.waiting_since, self._settings.silence_s):
            self._slow_at, self._sync_s = now, sync_s

    def note_alternative(self, probed_at: float, now: float) -> None:
        """Another member replied to a probe, so the one in use should soon reply, too."""
        self._probed_at = probed_at
        # A busy member can be silent for a while, and the next one may be just as busy.
        floor_s = doubled(self._settings.attempt_timeout_s, math.inf, times=self._silences)
        self._down_at = probed_at + max(floor_s, PATIENCE * (now - probed_at))

    def served(self, member: PeerId) -> None:
        """`member` gave an answer that requires a leader."""
        self.unserved_since = math.inf
        if self.leader not in self.connected:
            self._switch_to(member)
            self.held_until = 0.0  # the back-off only limited the search for the leader
        if self.leader == member:
            self.waiting_since = math.inf
            self._redirects = 0
            self._backoff_s = self._settings.first_backoff_s
            if self._silences:
                self._silences = 0
                self._update_timeouts()

    def note_latency(self, sent_at: float, now: float) -> None:
        """An attempt that needed a quorum was answered."""
        if self.latency.observe(sent_at, now):
            if self._duel_answers:
                self._duel_answers -= 1
            self._update_timeouts()
            if self.attempt_timeout_s > self._settings.attempt_timeout_s and self.term:
                self._forget_at = now + max(MEMORY_S, 2 * self.latency.smoothed_s)
            else:
                self._forget_at = math.inf

    def _update_timeouts(self) -> None:
        settings = self._settings
        latency_s = self.latency.smoothed_s or settings.attempt_timeout_s / PATIENCE
        patience = DUEL_PATIENCE if self._duel_answers else PATIENCE
        # Without a ceiling: each retry is another entry, and would keep a slow log congested.
        longest_s = patience * latency_s
        self.attempt_timeout_s, self.silence_s = settings.attempt_timeout_s, settings.silence_s
        if self._silences:
            floor_s = doubled(self.silence_s, self.attempt_timeout_s, times=self._silences)
            self.silence_s = max(self.silence_s, floor_s)
        if longest_s > self.attempt_timeout_s:
            self.attempt_timeout_s = longest_s
        if longest_s > self.silence_s:
            self.silence_s = longest_s

    def answered(self, member: PeerId) -> None:
        """`member` gave an answer that does not require a leader."""
        if self.leader == member:
            self.waiting_since = math.inf

    def sent(self, member: PeerId, now: float) -> None:
        """The client sent `member` a request for the leader."""
        self.note_waiting(now)
        if self.waiting_since > now and self.leader == member:
            self.waiting_since = now

    def note_waiting(self, now: float) -> None:
        """A request waits for a member that serves."""
        if self.unserved_since > now:
            self.unserved_since = now

    def note_message(self, member: PeerId, now: float) -> None:
        """A message from `member` arrived, so it may be probed again."""
        self.heard_at[member] = now
        self._silent_until.pop(member, None)

    def may_probe(self, member: PeerId) -> None:
        """`member` need not answer its last probe soon, so the next one does not wait for that."""
        self._silent_until.pop(member, None)

    def note_failure(self, member: PeerId, now: float) -> None:
        """`member` refused an operation, or did not answer before its deadline.

        Callers' timeouts may be short, so one miss proves little. The client leaves a leader that
        has answered nothing for the timeout of an attempt.
        """
        if self.leader == member and self._is_leader_stalled(now):
            self.suspect(member)

    def timed_out(self, member: PeerId, now: float) -> None:
        """An attempt at `member` timed out.

        If a leader answers other requests, it is only slow, and the client keeps it. In a group
        without a leader the client asks another member, which may be able to answer.
        """
        if self.leader != member or not self.term or self._is_leader_stalled(now):
            self.suspect(member)

    def _is_leader_stalled(self, now: float) -> bool:
        """Whether the leader has answered nothing for the timeout of an attempt."""
        return now - self.waiting_since >= self.attempt_timeout_s

    def _switch_to(self, leader: PeerId) -> None:
        if leader != self.leader:
            self.leader = leader
            self.unlisted.clear()
            self._slow_at, self._down_at = -math.inf, math.inf
            self.waiting_since = math.inf

    # --- back-off ---------------------------------------------------------------------------------

    def pushed_back(self, member: PeerId, now: float) -> None:
        """`member` could not accept a call now; back off, unless it is no longer the leader."""
        if self.reachable_leader in (NO_MEMBER, member):
            self.note_failure(member, now)
            self.back_off(now)

    def pause_s(self, attempts: int) -> float:
        """How long a call that is not for the leader waits after `attempts` attempts."""
        longest = self._settings.last_backoff_s
        pause = doubled(self._settings.first_backoff_s, longest, times=attempts)
        return pause * self._random.uniform(0.75, 1.25)

    def back_off(self, now: float) -> None:
        """Back off, each time longer up to a limit; refusals that arrive together count once."""
        if now < self.held_until:
            return
        self.held_until = now + self._backoff_s * self._random.uniform(0.75, 1.25)
        self._backoff_s = doubled(self._backoff_s, self._settings.last_backoff_s)

    def release(self) -> None:
        """End the back-off, because there is news."""
        self.held_until = 0.0
        self._silent_until.clear()
        self._redirects = 0
        self._backoff_s = self._settings.first_backoff_s
        if self.reachable_leader != NO_MEMBER:
            self.unserved_since = math.inf
