"""Single-decree Paxos: proposers, acceptors and learners choose one value, once.

    proposer                     acceptor (a quorum of them)         learner
       |------- Prepare(n) ------------>|                               |
       |<------ Promise(n, accepted) ---|  promised n is on disk        |
       |------- Accept(n, value) ------>|                               |
       |<------ Accepted(n, value) -----|--- Accepted(n, value) ------->|
      chosen                            (n, value) is on disk          chosen

"Paxos Made Simple" (Lamport, 2001), section 2. Two values are never chosen: a proposer in ballot n
proposes the value with the highest ballot below n that any acceptor of a phase-1 quorum accepted.
That quorum intersects every quorum that may have chosen a value, and has promised to accept nothing
below n.

Rules of this file:

- The roles are pure: events in, effects out. `now` is in seconds of any clock that never runs
  backwards, and randomness is injected.
- The state of a role is one frozen value, `state`; a role made with the same state continues from
  there. An acceptor's state is on disk before any answer that depends on it leaves.
- A proposer's state need not be on disk: a new process has another nonce, and so other ballots.
"""

from collections.abc import Collection
from random import Random
from typing import Any, NamedTuple

import msgspec

from raycons.consensus.contract import Send, WriteNumber
from raycons.consensus.paxos.messages import (
    NO_BALLOT,
    Accept,
    Accepted,
    Ballot,
    Prepare,
    Promise,
    Proposal,
    Refusal,
)
from raycons.consensus.quorum import AcceptorId, QuorumSystem
from raycons.util.backoff import doubled
from raycons.util.rtt import RttEstimator

ProposerId = int
LearnerId = int

PATIENCE_S = 0.5  # a proposer repeats its request to acceptors that have not answered by then
BACKOFF_S = (0.005, 0.5)  # the first and the longest pause of a rejected proposer
BACKOFF_RTTS = (2, 8)  # the same in round trips, if that is longer: its rival needs two to finish
NEVER = float("inf")


class Keep(NamedTuple):
    """Write an acceptor's state to disk, as write `number`."""

    number: WriteNumber
    state: AcceptorState


class Chosen(NamedTuple):
    """The value is chosen, whichever proposer proposed it."""

    value: bytes


Effect = Keep | Send | Chosen


# --- acceptor -------------------------------------------------------------------------------------


class AcceptorState(msgspec.Struct, frozen=True, array_like=True):
    """What an acceptor must keep."""

    promised: Ballot = NO_BALLOT
    accepted: Proposal | None = None


class Acceptor:
    """Promises, and accepts everything that no promise forbids."""

    def __init__(self, learners: tuple[LearnerId, ...], state: AcceptorState) -> None:
        """`state` is what is on disk, AcceptorState() at first; `learners` receive every
        acceptance.
        """
        self.state = state
        self._learners = learners
        self._writes: WriteNumber = 0

    def receive(self, sender: ProposerId, message: Prepare | Accept) -> list[Effect]:
        """Answer a proposer's request."""
        if isinstance(message, Prepare):
            return self._prepare(sender, message.ballot)
        return self._accept(sender, message.proposal)

    def _prepare(self, sender: ProposerId, ballot: Ballot) -> list[Effect]:
        state = self.state
        if ballot < state.promised:
            return [Send(sender, Refusal(ballot, state.promised))]
        keep = self._keep(AcceptorState(ballot, state.accepted))
        return [keep, Send(sender, Promise(ballot, state.accepted), after=keep.number)]

    def _accept(self, sender: ProposerId, proposal: Proposal) -> list[Effect]:
        state = self.state
        if proposal.ballot < state.promised:
            return [Send(sender, Refusal(proposal.ballot, state.promised))]
        keep = self._keep(AcceptorState(proposal.ballot, proposal))
        recipients = (sender, *self._learners)
        return [keep, *(Send(to, Accepted(proposal), after=keep.number) for to in recipients)]

    def remind(self, learner: LearnerId) -> list[Effect]:
        """Repeat the last acceptance for a learner that missed or lost it."""
        accepted = self.state.accepted
        return [] if accepted is None else [Send(learner, Accepted(accepted), after=self._writes)]

    def _keep(self, state: AcceptorState) -> Keep:
        self.state = state
        self._writes += 1
        return Keep(self._writes, state)


# --- proposer -------------------------------------------------------------------------------------


class ProposerState(msgspec.Struct, frozen=True):
    """The progress of a proposer."""

    value: bytes | None = None  # its own value; None: nothing to propose yet
    ballot: Ballot = NO_BALLOT  # the present ballot; NO_BALLOT: none
    # the highest known ballot; the next one is above it
    highest: Ballot = NO_BALLOT
    promises: frozenset[tuple[AcceptorId, Proposal | None]] = frozenset()
    proposal: Proposal | None = None  # the proposal in phase 2; None: still in phase 1
    accepted: frozenset[AcceptorId] = frozenset()
    chosen: bytes | None = None
    refusals: int = 0  # in a row; they determine the pause before the next ballot


class Proposer:
    """Gets a value chosen: its own, unless another one may already be chosen."""

    def __init__(
        self,
        id: ProposerId,
        nonce: int,
        quorums: QuorumSystem,
        random: Random,
        state: ProposerState | None = None,
    ) -> None:
        """`nonce` differs for every process of this proposer."""
        self.id = id
        self.state = state or ProposerState()
        self._nonce = nonce
        self._quorums = quorums
        self._random = random
        self._deadline = NEVER
        self._rtt = RttEstimator()
        self._asked_at = 0.0  # the last transmission, so that an outage does not count as distance

    def next_deadline(self) -> float:
        """When to call `tick` next."""
        return self._deadline

    def propose(self, value: bytes, now: float) -> list[Effect]:
        """Propose `value`. The effect `Chosen` reports the chosen value, which may be another one.

        If the chosen value is already known, the effect is returned at once.
        """
        if self.state.chosen is not None:
            return [Chosen(self.state.chosen)]
        self._become(value=value)
        return self._prepare(now)

    def abandon(self) -> None:
        """Start no more ballots until the next `propose`.

        Messages that were sent stay valid: a value that acceptors were asked to accept may still be
        chosen.
        """
        if self.state.chosen is None:
            self._leave_ballot()
            self._deadline = NEVER

    def tick(self, now: float) -> list[Effect]:
        """Start another ballot if a pause has ended; otherwise repeat the request to silent
        acceptors.

        The request keeps its ballot, so late answers count. If each repetition began a new ballot,
        nothing would be chosen when two round trips take longer than the timeout.
        """
        state = self.state
        if now < self._deadline or state.chosen is not None:
            return []
        if state.ballot == NO_BALLOT:
            return self._prepare(now)
        self._be_patient(now)
        if state.proposal is None:
            return self._to_all(Prepare(state.ballot), {who for who, _ in state.promises})
        return self._to_all(Accept(state.proposal), state.accepted)

    def _prepare(self, now: float) -> list[Effect]:
        state = self.state
        ballot = Ballot(state.highest.round + 1, self.id, self._nonce)
        self._become(
            ballot=ballot,
            highest=ballot,
            promises=frozenset(),
            proposal=None,
            accepted=frozenset(),
        )
        self._be_patient(now)
        return self._to_all(Prepare(ballot))

    def _be_patient(self, now: float) -> None:
        self._asked_at = now
        self._deadline = now + self._rtt.timeout_s(PATIENCE_S) * self._random.uniform(1.0, 2.0)

    def _measure(self, now: float) -> None:
        if now < self._deadline < NEVER:  # otherwise this process was paused
            self._rtt.add(now - self._asked_at)

    def receive(
        self, sender: AcceptorId, message: Promise | Accepted | Refusal, now: float
    ) -> list[Effect]:
        """Handle an acceptor's answer; from an answer to an earlier ballot, use only the promised
        ballot.
        """
        if isinstance(message, Promise):
            effects = self._promised(sender, message)
            if effects:  # phase 2 begins
                self._measure(now)
                self._be_patient(now)
            return effects
        if isinstance(message, Accepted):
            return self._accepted(sender, message.proposal)
        self._refused(message, now)
        return []

    def _promised(self, sender: AcceptorId, message: Promise) -> list[Effect]:
        state = self.state
        if message.ballot != state.ballot or state.proposal is not None:
            return []
        promises = state.promises | {(sender, message.accepted)}
        self._become(promises=promises)
        if not self._quorums.prepares({acceptor for acceptor, _ in promises}):
            return []
        assert state.value is not None
        accepted = [proposal for _, proposal in promises if proposal is not None]
        value = max(accepted).value if accepted else state.value
        proposal = Proposal(state.ballot, value)
        self._become(proposal=proposal, promises=frozenset())
        return self._to_all(Accept(proposal))

    def _accepted(self, sender: AcceptorId, proposal: Proposal) -> list[Effect]:
        state = self.state
        if proposal != state.proposal or state.chosen is not None:
            return []
        accepted = state.accepted | {sender}
        self._become(accepted=accepted)
        if not self._quorums.chooses(accepted):
            return []
        self._become(chosen=proposal.value, accepted=frozenset())
        self._deadline = NEVER
        return [Chosen(proposal.value)]

    def _refused(self, message: Refusal, now: float) -> None:
        state = self.state
        self._become(highest=max(state.highest, message.promised))
        if message.ballot == state.ballot and state.chosen is None:
            # Other acceptors may still answer, but the two proposers would continue to reject each
            # other's ballots: pause instead.
            self._leave_ballot()
            self._become(refusals=state.refusals + 1)
            self._measure(now)
            shortest = max(BACKOFF_S[0], BACKOFF_RTTS[0] * self._rtt.smoothed_s)
            longest = max(BACKOFF_S[1], BACKOFF_RTTS[1] * self._rtt.smoothed_s)
            pause_s = doubled(shortest, longest, times=state.refusals)
            self._deadline = now + pause_s * self._random.uniform(0.5, 1.5)

    def _leave_ballot(self) -> None:
        self._become(ballot=NO_BALLOT, promises=frozenset(), proposal=None, accepted=frozenset())

    def _to_all(self, message: Any, but: Collection[AcceptorId] = ()) -> list[Effect]:
        asked = sorted(set(self._quorums.acceptors).difference(but))
        return [Send(acceptor, message) for acceptor in asked]

    def _become(self, **fields: Any) -> None:
        self.state = msgspec.structs.replace(self.state, **fields)


# --- learner --------------------------------------------------------------------------------------


class LearnerState(msgspec.Struct, frozen=True):
    """The acceptances that a learner knows; once a value is chosen, only that value."""

    accepted: frozenset[tuple[Proposal, AcceptorId]] = frozenset()
    chosen: bytes | None = None


class Learner:
    """Finds out which value is chosen from the acceptors' messages."""

    def __init__(self, quorums: QuorumSystem, state: LearnerState | None = None) -> None:
        self.state = state or LearnerState()
        self._quorums = quorums

    def receive(self, sender: AcceptorId, message: Accepted) -> list[Effect]:
        """An acceptor accepted a proposal."""
        state = self.state
        if state.chosen is not None:
            return []
        accepted = state.accepted | {(message.proposal, sender)}
        holders = {acceptor for proposal, acceptor in accepted if proposal == message.proposal}
        if not self._quorums.chooses(holders):
            self.state = LearnerState(accepted)
            return []
        self.state = LearnerState(chosen=message.proposal.value)
        return [Chosen(message.proposal.value)]
