"""A proposer of registers: it turns requests into changes, and gets the changes chosen.

    request --queue--> phase 1: read the present value --> phase 2: propose the next --> decided
                       (left out if the last change of this proposer brought promises)

The proposer applies the requests for a key to the value that may have been chosen, and proposes the
result under a ballot that a quorum has promised. The chosen values of a key therefore form one
chain of changes. A key has at most one round at a time. Requests that arrive meanwhile wait, and
are combined, in order, into the next change. If an acceptor rejects it, the proposer starts
again after a random pause, with a higher ballot and the value that it then finds. That value may
already contain the change, and the transition must recognize this.

For a read, the proposer asks the acceptors for their accepted values, and for no promises. If a
quorum of both phases has accepted the same ballot, its value is chosen, and answers the read. The
chain has no later value that was chosen before the read began, because the quorums intersect, and
acceptors accept only rising ballots. If the answers differ, the proposer makes a change without
effect, and answers from its result. A read cannot join a query that was sent before it arrived, so
several queries for one key may be in progress.

These acceptors may have accepted the value in an earlier epoch, in which they were too few, for
example because a voter has left since. It is chosen nevertheless: every later phase 1 asks one of
them, and proposals of earlier epochs have lower ballots (see
`raycons.runtime.member.caspaxos.copying`).

Rules of this file:

- Pure: events in, `drain` returns the effects; `now` is in seconds of any clock that never runs
  backwards.
- `state` is on disk before any answer that depends on it leaves. Nothing else has to be: a new
  process has another nonce, and so other ballots and query numbers.
"""

from collections.abc import Iterable, Sequence
from functools import partial
from heapq import heappop, heappush
from typing import Any

import msgspec

from raycons.consensus.contract import NEVER, Send
from raycons.consensus.paxos.caspaxos.messages import (
    SMALL_BYTES,
    Accept,
    Accepted,
    Epoch,
    Key,
    Outdated,
    Prepare,
    Promise,
    Query,
    Refusal,
    Told,
    TooLarge,
    ToProposer,
)
from raycons.consensus.paxos.caspaxos.rounds import LAST_BACKOFF_RTTS, ProposerState, Rounds
from raycons.consensus.paxos.caspaxos.slots import Reading, Slot, Waiting
from raycons.consensus.paxos.caspaxos.transition import (
    Decided,
    Effect,
)
from raycons.consensus.quorum import AcceptorId, QuorumSystem

# The reads of a busy key share queries: at most this many are in progress, spread over the time
# that one may take.
MAX_QUERIES = 24
LONG_PAUSE_S = 5.0  # see `Proposer._review_pause`


class Proposer(Rounds):
    """The proposer of one member, for all keys."""

    # --- requests ---------------------------------------------------------------------------------

    def crowded(self, key: Key, *, reads: bool) -> bool:
        """Whether too many reads or changes wait for `key`, so that clients should retry later."""
        slot = self._slots.get(key)
        if slot is None:
            return False
        return len(slot.readers if reads else slot.queue) >= self.settings.max_waiting

    def submit(
        self, key: Key, request: Any, now: float, *, everywhere: bool = False, deadline: float = 0.0
    ) -> None:
        """Apply `request` to the register of `key`.

        With `everywhere`, all acceptors must accept the change, and it asks them for no promise for
        the next change. It is given up at the first timeout after `deadline`.
        """
        self.waiting += 1
        self._slot(key).queue.append(Waiting(request, now, False, everywhere, deadline))
        self._touched[key] = None

    def read(self, key: Key, request: Any, now: float) -> None:
        """Answer `request`, which only reads."""
        self.waiting += 1
        self._slot(key).readers.append(Waiting(request, now, True, False))
        self._touched[key] = None

    def expect(self, key: Key, size_bytes: int) -> None:
        """The waiting requests for `key` involve a value of this size."""
        slot = self._slots[key]
        slot.size_bytes = max(slot.size_bytes, size_bytes)

    @property
    def has_large_values(self) -> bool:
        """Whether large values are in flight, for which requests may have to wait."""
        return self._window.in_use

    def withdraw(self, unwanted: Iterable[tuple[Key, Any]]) -> None:
        """Cancel requests whose clients stopped waiting, unless they have started."""
        for key, request in unwanted:
            slot = self._slots.get(key)
            for queue in (slot.queue, slot.readers) if slot is not None else ():
                for waiting in queue:
                    if waiting.request is request and not waiting.proposals:
                        queue.remove(waiting)
                        self.waiting -= 1
                        self._touched[key] = None  # perhaps no later event touches the key
                        break

    # --- events -----------------------------------------------------------------------------------

    def receive(self, sender: AcceptorId, message: ToProposer, now: float) -> None:
        """Handle an acceptor's answer; from an answer to an earlier ballot, use only the promised
        ballot.
        """
        slot = self._slots.get(message.key)
        if isinstance(message, Accepted):  # the most frequent answer, which rarely starts anything
            if slot is not None:
                self._accepted(slot, sender, message, now)
            return
        if type(message) is Refusal:
            self._highest = max(self._highest, message.promised.round)
        if slot is None:
            return
        self._touched[message.key] = None
        match message:
            case Promise():
                self._promised(slot, sender, message, now)
            case Told():
                self._receive_reading(slot, sender, message, now)
            case Refusal(key, ballot) | Outdated(key, ballot):
                self._refused(key, slot, ballot, now)
                if not self._rtt.smoothed_s:  # in a duel, no phase may ever complete
                    self._probe(key, slot, now)
            case TooLarge(key, size_bytes):
                self.expect(key, size_bytes)
                self._drop_small_requests(slot)

    def _drop_small_requests(self, slot: Slot) -> None:
        """Queue the requests again whose round or query asks only for a small value."""
        request = slot.round.request if slot.round is not None else None
        if isinstance(request, Prepare) and request.if_small:
            self._drop_round(slot)
        for number, reading in reversed([*slot.readings.items()]):
            if reading.if_small:
                slot.readers[:0] = slot.readings.pop(number).waiting

    def notice(self, message: Prepare | Accept, now: float) -> None:
        """Another proposer uses these ballots: this proposer's next one must be above them."""
        ballot = message.following if isinstance(message, Accept) else message.ballot
        if ballot.round > self._highest:
            self._highest = ballot.round
        slot = self._slots.get(message.key)
        if slot is not None and slot.lead is not None and ballot > slot.lead.ballot:
            slot.lead.outbid_at = now

    def tick(self, now: float) -> None:
        """A pause has ended, or a quorum did not answer in time."""
        timers = self._timers
        while timers and timers[0][0] <= now:
            _, key = heappop(timers)
            slot = self._slots.get(key)
            if slot is None:
                continue
            self._touched[key] = None
            for number, reading in [*slot.readings.items()]:
                if reading.deadline <= now:
                    self._change_nothing(slot, number)
            if slot.round is not None and slot.round.deadline <= now:
                self._timed_out(key, slot, slot.round, now)
                self._probe(key, slot, now)

    def next_deadline(self) -> float:
        """When to call `tick` next."""
        timers = self._timers
        while timers and not self._is_due(*timers[0]):
            heappop(timers)
        return timers[0][0] if timers else NEVER

    def _is_due(self, deadline: float, key: Key) -> bool:
        """Whether anything in progress for the key still has this deadline."""
        slot = self._slots.get(key)
        if slot is None:
            return False
        for reading in slot.readings.values():
            if reading.deadline == deadline:
                return True
        round = slot.round
        return (
            (round is not None and round.deadline == deadline)
            or (round is None and bool(slot.queue) and slot.resume_at == deadline)
            or (bool(slot.readers) and slot.query_at == deadline)
        )

    def configure(self, epoch: Epoch, quorums: QuorumSystem | None) -> None:
        """Another configuration is in force: restart everything in progress.

        If `quorums` is None, the configuration does not list this proposer, and all waiting
        requests fail.
        """
        self.epoch = epoch
        self._use_quorums(quorums)
        for key, slot in self._slots.items():
            self._begin_anew(key, slot)
            if quorums is None:
                for waiting in (*slot.queue, *slot.readers):
                    self._hand_back(key, waiting)
                slot.queue, slot.readers = [], []

    def ask_again(self, acceptor: AcceptorId) -> None:
        """Repeat the requests in progress, which this acceptor ignored in an earlier epoch."""
        if acceptor not in self._acceptors:
            return
        for key, slot in self._slots.items():
            if slot.round is not None:
                slot.round.sent_at = NEVER
                self._effects.append(Send(acceptor, slot.round.request))
            for number, reading in slot.readings.items():
                query = Query(key, number, self.epoch, reading.if_small)
                self._effects.append(Send(acceptor, query))

    def outgrow(self, keys: Iterable[Key], state: ProposerState) -> None:
        """Restart the rounds in progress for `keys`, with the age of `state` and above its round.

        `state` is already on disk. If a crash could lose the new age, acceptors could not
        distinguish messages from before and after it.
        """
        self.rise_above(state.round)
        self.state = msgspec.structs.replace(self.state, age=state.age)
        for key in keys:
            slot = self._slots.get(key)
            if slot is not None:
                self._begin_anew(key, slot)

    def rise_above(self, round: int) -> None:
        """Use only ballots above `round` from now on."""
        self._highest = max(self._highest, round)
        self.state = self.state.above(round)

    def _begin_anew(self, key: Key, slot: Slot) -> None:
        self._touched[key] = None
        self._drop_round(slot)
        self._drop_lead(key, slot)
        while slot.readings:
            slot.readers[:0] = slot.readings.popitem()[1].waiting

    # --- effects ----------------------------------------------------------------------------------

    @property
    def pending(self) -> bool:
        """Whether `drain` has effects to return, or requests to start."""
        return bool(self._effects or (self._touched and self._quorums is not None))

    def drain(self, now: float) -> list[Effect]:
        """Start what can start, and return the effects of all events since the last call."""
        if self._quorums is not None:
            touched, self._touched = self._touched, {}
            for key in touched:
                slot = self._slots[key]
                may_send = slot.readers or (slot.queue and slot.round is None)
                if may_send and not slot.size_bytes:
                    slot.size_bytes = self._size_of(key)
                if may_send and slot.size_bytes > SMALL_BYTES:
                    self._window.defer(key, slot.size_bytes)
                else:
                    self._begin(key, slot, now)
            if self._window.in_use:
                begin = partial(self._begin_deferred, now=now)
                self._window.advance(self._is_busy, begin, self._rtt.smoothed_s)
        effects, self._effects = self._effects, []
        return effects

    def _is_busy(self, key: Key) -> bool:
        """Whether requests for `key` wait for the answers of a quorum.

        A change that needs all acceptors leaves the window like any other. Otherwise, one missing
        acceptor would block all large registers until each such change is given up.
        """
        slot = self._slots.get(key)
        if slot is None:
            return False
        assert self._quorums is not None
        if slot.round is not None and not self._quorums.chooses(slot.round.accepted):
            return True
        return any(each.waiting for each in slot.readings.values())

    def _begin_deferred(self, key: Key, now: float) -> bool:
        effects = len(self._effects)
        if key in self._slots:
            self._begin(key, self._slots[key], now)
        return len(self._effects) > effects

    def _begin(self, key: Key, slot: Slot, now: float) -> None:
        if slot.readers and len(slot.readings) < MAX_QUERIES:
            if not slot.readings or now >= slot.query_at:
                self._begin_reading(key, slot, now)
            else:
                heappush(self._timers, (slot.query_at, key))
        round = slot.round
        if slot.queue and round is not None and round.everywhere:
            # Other requests must not wait for a missing acceptor. So a change that needs all
            # acceptors is given up once a quorum has accepted it.
            assert self._quorums is not None
            if self._quorums.chooses(round.accepted):
                self._drop_round(slot)
                self._give_up(key, slot, now, everywhere=True)
        if slot.queue and slot.round is None:
            if now >= slot.resume_at:
                self._begin_round(key, slot, now)
            else:
                if slot.resume_at > now + LONG_PAUSE_S:
                    self._review_pause(key, slot, now)
                heappush(self._timers, (slot.resume_at, key))
        elif slot.idle:
            del self._slots[key]

    def _review_pause(self, key: Key, slot: Slot, now: float) -> None:
        """Keep measuring during a long pause, and shorten it once the slow spell is over."""
        if LAST_BACKOFF_RTTS * self._rtt.smoothed_s > LONG_PAUSE_S:
            self._probe(key, slot, now)
        else:
            slot.resume_at = now + LONG_PAUSE_S

    # --- reads ------------------------------------------------------------------------------------

    def _begin_reading(self, key: Key, slot: Slot, now: float) -> None:
        patience_s = self._rtt.timeout_s(self.settings.read_patience_s)
        slot.query_at = now + patience_s / MAX_QUERIES
        if not self._rtt.smoothed_s:  # the distance is unknown: wait as long as a round may
            patience_s = max(patience_s, 2 * self.settings.patience_s)
        if slot.size_bytes > SMALL_BYTES:
            patience_s += self._window.transfer_s
        self._query(key, slot, slot.readers, now, patience_s)
        slot.readers = []

    def _probe(self, key: Key, slot: Slot, now: float) -> None:
        """Measure the round trip with a query, unless one is in progress."""
        if not slot.readings and self._quorums is not None:
            self._query(key, slot, [], now, self._give_up_s)

    def _query(
        self, key: Key, slot: Slot, readers: list[Waiting], now: float, patience_s: float
    ) -> None:
        self._reads += 1
        heappush(self._timers, (now + patience_s, key))
        if_small = slot.size_bytes <= SMALL_BYTES
        slot.readings[self._reads] = Reading(now, now + patience_s, readers, {}, if_small)
        query = Query(key, self._reads, self.epoch, if_small)
        for acceptor in self._acceptors:
            self._effects.append(Send(acceptor, query))

    def _receive_reading(self, slot: Slot, sender: AcceptorId, message: Told, now: float) -> None:
        reading = slot.readings.get(message.number)
        if reading is None:
            return
        assert self._quorums is not None
        answers = reading.answers
        answers[sender] = (message.accepted, message.value)
        same = {id for id, (accepted, _) in answers.items() if accepted == message.accepted}
        if self._quorums.prepares(same) and self._quorums.chooses(same):
            del slot.readings[message.number]
            if not slot.queue:
                slot.size_bytes = len(message.value)
            self._rtt.observe(reading.sent_at, now)
            outcomes = self._look(message, [waiting.request for waiting in reading.waiting])
            for waiting, outcome in zip(reading.waiting, outcomes, strict=True):
                self.waiting -= 1
                self.quick_reads += 1
                decided = Decided(message.key, waiting.request, outcome, message.accepted, False)
                self._effects.append(decided)
        elif answers.keys() >= self._quorums.acceptors:
            self._rtt.observe(reading.sent_at, now)
            self._change_nothing(slot, message.number)
        elif (
            len(same) < len(answers)
            and self._quorums.prepares(answers.keys())
            and self._quorums.chooses(answers.keys())
        ):
            # The others may be down, and the deadline may be from before the first measurement.
            self._rtt.observe(reading.sent_at, now)
            deadline = reading.sent_at + self._rtt.timeout_s(self.settings.read_patience_s)
            reading.deadline = max(now, deadline)
            heappush(self._timers, (reading.deadline, message.key))

    def _look(self, message: Told, requests: list[Any]) -> Sequence[Any]:
        return self._transition.look(message.value, requests) if requests else ()

    def _change_nothing(self, slot: Slot, number: int) -> None:
        """The answers to a read differ, or too few arrived: let a change without effect decide."""
        slot.queue += slot.readings.pop(number).waiting
