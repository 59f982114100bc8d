"""The rounds of a proposer: phase 1, phase 2, and what to do when another proposer interferes.

Why phase 1 can be left out (section 2.2.1 of the paper): an acceptor that accepts a value also
promises to accept nothing below the next ballot of this proposer. If a phase-1 quorum has made this
promise, and none of them has accepted anything in between, phase 1 of that ballot is complete.

The proposer with these promises is always faster than the others, which would starve. A rejected
proposer therefore pauses for longer than a round trip, so that the other one can finish. Each
further rejection raises its next ballot by a larger step, so that it passes the ballots that the
others use by then.

Pauses and timeouts follow the measured round trip to a quorum; the settings are their floors. After
a timeout the proposer repeats its request under the same ballot. So late answers count, and a round
completes even if the estimate is missing or too low. The answer to a repeated request cannot be
timed (Karn's rule), so the proposer then measures with a query, whose number is unique.
"""

from collections.abc import Callable
from heapq import heappush
from random import Random
from typing import Any

import msgspec

from raycons.config import RegisterSettings
from raycons.consensus.contract import NEVER, Send
from raycons.consensus.paxos.caspaxos.messages import (
    SMALL_BYTES,
    Accept,
    Accepted,
    Age,
    Epoch,
    Key,
    Prepare,
    Promise,
)
from raycons.consensus.paxos.caspaxos.slots import Lead, Round, Slot, Waiting
from raycons.consensus.paxos.caspaxos.transition import (
    Change,
    Decided,
    Deleted,
    Effect,
    GaveUp,
    Transition,
)
from raycons.consensus.paxos.caspaxos.window import ValueWindow
from raycons.consensus.paxos.messages import NO_BALLOT, Ballot
from raycons.consensus.quorum import AcceptorId, QuorumSystem
from raycons.util.backoff import doubled
from raycons.util.latency import LatencyEstimator

CACHED_KEYS = 4096  # the number of keys whose next change needs no phase 1
MAX_CACHED_BYTES = 64 * 1024  # the limit for one value
CACHE_BYTES = 32 * 1024 * 1024  # the limit for all values

# In round trips to a quorum:
ROUND_RTTS = 2  # a round with both phases
FIRST_BACKOFF_RTTS = 0.5
LAST_BACKOFF_RTTS = 4
STEP_RTTS = 8  # a step of a collection or a change of members, which may include a rejected round
GIVE_UP_RTTS = 16
GIVE_UP_SYNCS = 8  # slow disks may keep a proposer from measuring any round trip


class ProposerState(msgspec.Struct, frozen=True, array_like=True):
    """What a proposer must keep on disk; without it, erased registers could return."""

    age: Age = 0
    round: int = 0  # all ballots have a higher round

    def above(self, round: int) -> ProposerState:
        """The same state, but above `round`."""
        return self if round <= self.round else msgspec.structs.replace(self, round=round)

    def older(self, round: int) -> ProposerState:
        """The state with the next age, above `round`."""
        return ProposerState(self.age + 1, max(self.round, round))


class Rounds:
    """The rounds of a proposer, and the state that they share with the rest of it."""

    def __init__(
        self,
        id: int,
        nonce: int,
        transition: Transition,
        random: Random,
        settings: RegisterSettings,
        state: ProposerState,
        epoch: Epoch,
        quorums: QuorumSystem | None,
        size_of: Callable[[Key], int] = lambda key: 0,
    ) -> None:
        """`nonce` differs for every process of this proposer.

        If `quorums` is None, the configuration does not list this proposer (yet), and requests
        wait. `size_of` estimates the size of a register's value.
        """
        self.id = id
        self.state = state
        self.epoch = epoch
        self.settings = settings
        self._nonce = nonce
        self._transition = transition
        self._random = random
        self._use_quorums(quorums)
        self._highest = state.round  # the highest known round
        self._slots: dict[Key, Slot] = {}
        self._leads: dict[Key, int] = {}  # the size of the value of each `Lead`, the oldest first
        self._lead_bytes = 0
        self._timers: list[tuple[float, Key]] = []
        self._touched: dict[Key, None] = {}  # the keys whose slot may have something to start
        self._rtt = LatencyEstimator(settings.patience_s)  # of one phase, or one query
        self._window = ValueWindow()
        self._size_of = size_of
        # Numbers the queries. A late answer to a query from before a restart must match none.
        self._reads = nonce
        self._effects: list[Effect] = []
        self.sync_s = 0.0  # how long the acceptors' syncs take, as far as the engine knows
        self.waiting = 0  # requests without an outcome
        self.refusals = 0  # since the process started
        self.short_rounds = 0  # changes without phase 1
        self.quick_reads = 0  # reads without a change

    @property
    def step_patience_s(self) -> float:
        """The timeout of a step in a collection or a change of members."""
        return self.round_trips_s(STEP_RTTS, self.settings.step_patience_s)

    @property
    def quorums(self) -> QuorumSystem | None:
        """The quorums in force; None if the configuration does not list this proposer."""
        return self._quorums

    @property
    def _give_up_s(self) -> float:
        """How long a request may wait for a quorum."""
        floor_s = max(self.settings.give_up_s, GIVE_UP_SYNCS * self.sync_s)
        return self.round_trips_s(GIVE_UP_RTTS, floor_s)

    def round_trips_s(self, count: float, floor_s: float) -> float:
        """The duration of `count` round trips to a quorum, but at least `floor_s`."""
        return max(floor_s, count * self._rtt.smoothed_s)

    def _use_quorums(self, quorums: QuorumSystem | None) -> None:
        self._quorums = quorums
        self._acceptors = [] if quorums is None else sorted(quorums.acceptors)

    def _slot(self, key: Key) -> Slot:
        slot = self._slots.get(key)
        if slot is None:
            slot = self._slots[key] = Slot()
        return slot

    def _ask(self, key: Key, round: Round, now: float) -> None:
        """Send the request of the present phase to the acceptors that have not answered it."""
        patience_s = self._rtt.timeout_s(self.settings.patience_s)
        round.sent_at, round.deadline = now, now + patience_s * (1.0 + self._random.random())
        if self._window.in_use and self._slots[key].size_bytes > SMALL_BYTES:
            round.deadline += self._window.transfer_s
        heappush(self._timers, (round.deadline, key))
        answered = round.promises if round.proposing is None else round.accepted
        for acceptor in self._acceptors:
            if acceptor not in answered:
                self._effects.append(Send(acceptor, round.request))

    def _measure(self, round: Round, now: float) -> None:
        if round.sent_at != NEVER:
            self._rtt.observe(round.sent_at, now)

    def _next_ballot(self) -> Ballot:
        self._highest += 1
        return Ballot(self._highest, self.id, self._nonce)

    # --- phase 1 ----------------------------------------------------------------------------------

    def _begin_round(self, key: Key, slot: Slot, now: float) -> None:
        everywhere = slot.queue[0].everywhere
        if not slot.refusals:  # after an idle time, the estimate may be from a slower network
            self._rtt.expire(now - self.step_patience_s)
        lead = slot.lead
        self._drop_lead(key, slot)
        if lead is not None and now > lead.outbid_at + ROUND_RTTS * self._rtt.smoothed_s:
            lead = None  # the other proposer has finished: skip the rejection and the pause
        if lead is not None and not everywhere and self._prepared(lead.holders):
            self.short_rounds += 1
            round = Round(lead.ballot, everywhere, lead.holders, lead.base, lead.value)
            slot.round = round
            self._propose(key, slot, round, now)
            return
        self._highest += 2**slot.refusals - 1
        ballot = self._next_ballot()
        prepare = Prepare(key, ballot, self.state.age, self.epoch, slot.size_bytes <= SMALL_BYTES)
        slot.round = Round(ballot, everywhere, set(), request=prepare)
        self._ask(key, slot.round, now)

    def _prepared(self, promised: set[AcceptorId]) -> bool:
        assert self._quorums is not None
        return self._quorums.prepares(promised)

    def _promised(self, slot: Slot, sender: AcceptorId, message: Promise, now: float) -> None:
        round = slot.round
        if round is None or message.ballot != round.ballot or round.proposing is not None:
            return
        round.promises.add(sender)
        round.erased = max(round.erased, message.erased)
        if message.accepted > round.highest:
            round.highest, round.value = message.accepted, message.value
        if self._prepared(round.promises):
            self._measure(round, now)
            self._propose(message.key, slot, round, now)

    # --- phase 2 ----------------------------------------------------------------------------------

    def _propose(self, key: Key, slot: Slot, round: Round, now: float) -> None:
        """Apply the waiting requests to the value that may have been chosen, and propose the
        result.
        """
        proposing = self._take(slot, round)
        if not proposing:
            slot.round = None  # the requests were withdrawn
            return
        requests = []
        for waiting in proposing:
            waiting.proposals += 1
            requests.append(waiting.request)
        change = self._change(key, round, requests)
        round.proposing, round.change = proposing, change
        if not round.everywhere:
            round.following = self._next_ballot()
        round.request = Accept(
            key,
            round.ballot,
            change.value,
            round.following,
            change.deleted,
            self.state.age,
            self.epoch,
        )
        self._ask(key, round, now)

    def _take(self, slot: Slot, round: Round) -> list[Waiting]:
        """The first request if it needs all acceptors, else all before the first one that does."""
        queue = slot.queue
        if len(queue) == 1 and queue[0].everywhere == round.everywhere:
            slot.queue = []
            return queue
        if round.everywhere:
            count = 1 if queue and queue[0].everywhere else 0
        else:
            waits = (place for place, waiting in enumerate(queue) if waiting.everywhere)
            count = next(waits, len(queue))
        taken, slot.queue = queue[:count], queue[count:]
        return taken

    def _change(self, key: Key, round: Round, requests: list[Any]) -> Change:
        return self._transition.change(round.value, round.erased, round.ballot.round, requests)

    def _accepted(self, slot: Slot, sender: AcceptorId, message: Accepted, now: float) -> None:
        round = slot.round
        if round is not None and message.ballot == round.ballot and round.proposing is not None:
            round.accepted.add(sender)
            if self._chosen(round):
                self._measure(round, now)
                self._decide(message.key, slot, round)
            if slot.queue or not (slot.round or slot.lead):
                self._touched[message.key] = None
        elif slot.lead is not None and message.ballot == slot.lead.base:
            slot.lead.holders.add(sender)

    def _chosen(self, round: Round) -> bool:
        assert self._quorums is not None
        if round.everywhere:
            return round.accepted >= self._quorums.acceptors
        return self._quorums.chooses(round.accepted)

    def _decide(self, key: Key, slot: Slot, round: Round) -> None:
        change = round.change
        assert change is not None and round.proposing is not None
        slot.round, slot.refusals = None, 0
        size_bytes = slot.size_bytes = len(change.value)
        if round.following != NO_BALLOT and size_bytes <= MAX_CACHED_BYTES:
            slot.lead = Lead(round.following, round.accepted, round.ballot, change.value)
            self._leads[key] = size_bytes
            self._lead_bytes += size_bytes
            while len(self._leads) > CACHED_KEYS or self._lead_bytes > CACHE_BYTES:
                self._drop_oldest_lead()
        if change.deleted and not round.everywhere:
            self._effects.append(Deleted(key))
        for place, waiting in enumerate(round.proposing):
            self.waiting -= 1
            outcome, repeated = change.outcomes[place], waiting.proposals > 1
            self._effects.append(Decided(key, waiting.request, outcome, round.ballot, repeated))

    # --- conflicts --------------------------------------------------------------------------------

    def _refused(self, key: Key, slot: Slot, ballot: Ballot, now: float) -> None:
        self.refusals += 1
        if slot.lead is not None and slot.lead.base == ballot:
            # an acceptor that rejected the change has promised a higher ballot to another proposer
            self._drop_lead(key, slot)
        round = slot.round
        if round is None or round.ballot != ballot:
            return
        # Other acceptors may still answer, but the two proposers would continue to reject each
        # other's ballots: pause instead.
        self._drop_round(slot)
        if slot.size_bytes > SMALL_BYTES:
            self._window.shuffle(self._random)
        if round.everywhere:  # or the requests of abandoned collections would pile up in a duel
            self._give_up(key, slot, now, everywhere=False)
        first_s = self.round_trips_s(FIRST_BACKOFF_RTTS, self.settings.first_backoff_s)
        last_s = self.round_trips_s(LAST_BACKOFF_RTTS, self.settings.last_backoff_s)
        pause_s = doubled(first_s, last_s, times=slot.refusals) * self._random.uniform(0.5, 1.5)
        slot.refusals = min(slot.refusals + 1, 16)
        slot.resume_at = now + self._rtt.smoothed_s + pause_s

    def _drop_round(self, slot: Slot) -> None:
        """Put the requests of the round back in the queue, before all others."""
        if slot.round is not None and slot.round.proposing is not None:
            slot.queue[:0] = slot.round.proposing
        slot.round = None

    def _drop_lead(self, key: Key, slot: Slot) -> None:
        slot.lead = None
        self._lead_bytes -= self._leads.pop(key, 0)

    def _drop_oldest_lead(self) -> None:
        oldest = next(iter(self._leads))
        self._touched[oldest] = None
        self._drop_lead(oldest, self._slots[oldest])

    def _timed_out(self, key: Key, slot: Slot, round: Round, now: float) -> None:
        """Repeat the request of the round, unless it is time to give up."""
        requests = round.proposing or slot.queue
        if requests and not any(self._is_overdue(waiting, now) for waiting in requests):
            self._ask(key, round, now)
            round.sent_at = NEVER
        else:
            self._drop_round(slot)
            self._give_up(key, slot, now, everywhere=round.everywhere)

    def _is_overdue(self, waiting: Waiting, now: float) -> bool:
        if waiting.everywhere:
            return now >= waiting.deadline
        return now - waiting.since > self._give_up_s

    def _give_up(self, key: Key, slot: Slot, now: float, *, everywhere: bool) -> None:
        """Give up requests that waited too long for a quorum; with `everywhere`, also those that
        need all acceptors.
        """
        kept: list[Waiting] = []
        for waiting in slot.queue:
            if self._is_overdue(waiting, now) or (everywhere and waiting.everywhere):
                self._hand_back(key, waiting)
            else:
                kept.append(waiting)
        slot.queue = kept

    def _hand_back(self, key: Key, waiting: Waiting) -> None:
        self.waiting -= 1
        harmless = waiting.reads or not waiting.proposals
        self._effects.append(GaveUp(key, waiting.request, harmless))
