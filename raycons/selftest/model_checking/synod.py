"""A small scope of single-decree Paxos: the shipped roles, with every order and loss of messages.

A sent message may arrive at any time, repeatedly or never: the network is the set of all messages
ever sent. A proposer may begin another ballot at any time. An acceptor may crash while its disk
writes. Then its answer is never sent, unless the acceptor failed to wait for the disk. (A crash at
another time changes nothing, because the acceptor continues from its disk.)

What makes this fast enough
- Role states and messages get numbers when they first appear, and the effect of a message on a role
  state is computed once, by the shipped code.
- With majorities, all acceptors are alike. So states that differ only in which acceptor is which
  count as one (`key`). With other quorums, all states are visited.
"""

from collections.abc import Callable, Hashable, Iterator, Sequence
from random import Random
from typing import Any, NamedTuple

import msgspec

from raycons.consensus.contract import Send
from raycons.consensus.paxos.messages import Accepted, Proposal, Refusal, describe
from raycons.consensus.paxos.synod import (
    Acceptor,
    AcceptorState,
    Effect,
    Keep,
    Proposer,
    ProposerId,
    ProposerState,
)
from raycons.consensus.quorum import AcceptorId, Majority, QuorumSystem
from raycons.errors import BadArgument
from raycons.selftest.model_checking.explorer import Interner, set_bits

FIRST_PROPOSER: ProposerId = 11  # so that no acceptor has the number of a proposer
MAX_ACCEPTORS = FIRST_PROPOSER - 1

CRASH = ", which crashes before writing it to disk"  # added to a step's text


class Message(NamedTuple):
    """A sent message."""

    source: int
    target: int
    what: Any


class SynodState(NamedTuple):
    """The state of the whole scope, as numbers."""

    proposers: tuple[int, ...]
    acceptors: tuple[int, ...]
    sent: int  # bit n: message n was sent


class _Transition(NamedTuple):
    """One step of a role: its new state, the sent messages, and a description."""

    role: int
    sends: int
    words: str


class SynodStateSpace:
    """Some proposers, each with a value of its own, and acceptors.

    Args:
        proposers: how many.
        acceptors: how many, up to 10.
        rounds: the highest round that a proposer begins; one number for all, or one for each.
        quorums: of acceptors 1, 2, ...; a majority by default.
        refusals: False: all refusals are lost. A refusal only reports a higher ballot, so this
            smaller scope shows nearly every mistake.

    Raises BadArgument if an argument makes no sense.
    """

    def __init__(
        self,
        proposers: int = 2,
        acceptors: int = 3,
        rounds: int | Sequence[int] = 1,
        quorums: QuorumSystem | None = None,
        *,
        refusals: bool = True,
    ) -> None:
        if not 1 <= acceptors <= MAX_ACCEPTORS or proposers < 1:
            raise BadArgument(
                f"{proposers} proposers and {acceptors} acceptors: expected at least one of each, "
                f"and at most {MAX_ACCEPTORS} acceptors"
            )
        self._rounds = [rounds] * proposers if isinstance(rounds, int) else list(rounds)
        if len(self._rounds) != proposers or min(self._rounds) < 0:
            raise BadArgument(
                f"rounds={rounds}: expected one number, or one for each of {proposers} proposers"
            )
        self._proposers = range(FIRST_PROPOSER, FIRST_PROPOSER + proposers)
        self._acceptors = range(1, acceptors + 1)
        self._lost: tuple[type, ...] = () if refusals else (Refusal,)
        self._quorums = quorums or Majority(self._acceptors)
        self._alike = quorums is None or isinstance(quorums, Majority)
        self._random = Random(0)  # only for pauses, which the exploration ignores
        self._proposer_states: Interner[ProposerState] = Interner()
        self._acceptor_states: Interner[AcceptorState] = Interner()
        self._messages: Interner[Message] = Interner()
        self._heard = [0] * (FIRST_PROPOSER + proposers)  # by target: the messages to it, as bits
        self._between = [0] * (acceptors + 1)  # by acceptor: the messages to and from it, as bits
        self._votes = 0  # the Accepted messages, as bits
        self._begun: dict[tuple[int, int], _Transition | None] = {}
        self._moved: dict[tuple[int, int, int], list[_Transition]] = {}
        self._judged: dict[tuple[int, tuple[int, ...]], str | None] = {}
        self._views: Interner[Hashable] = Interner()
        self._viewed: dict[Hashable, int] = {}
        self._cores: dict[tuple[int, ...], Hashable] = {}

    def initial(self) -> SynodState:
        """The state before the first message."""
        return SynodState(
            tuple(self._proposer_states.intern(ProposerState()) for _ in self._proposers),
            tuple(self._acceptor_states.intern(AcceptorState()) for _ in self._acceptors),
            0,
        )

    # --- what may happen --------------------------------------------------------------------------

    def successors(self, state: SynodState) -> Iterator[tuple[str, SynodState]]:
        """A proposer begins a ballot, or a message arrives."""
        proposers, acceptors, sent = state
        for place, role in enumerate(proposers):
            begun = self._begin(place, role)
            if begun is not None:
                after = (*proposers[:place], begun.role, *proposers[place + 1 :])
                yield begun.words, SynodState(after, acceptors, sent | begun.sends)
            for move in self._delivery_steps(FIRST_PROPOSER + place, role, sent, self._receive):
                after = (*proposers[:place], move.role, *proposers[place + 1 :])
                yield move.words, SynodState(after, acceptors, sent | move.sends)
        for place, role in enumerate(acceptors):
            for move in self._delivery_steps(place + 1, role, sent, self._acceptor_steps):
                after = (*acceptors[:place], move.role, *acceptors[place + 1 :])
                yield move.words, SynodState(proposers, after, sent | move.sends)

    def _begin(self, place: int, role: int) -> _Transition | None:
        """The proposer begins a ballot; None if it has reached its highest round."""
        if (place, role) not in self._begun:
            id, before = self._proposers[place], self._proposer_states.values[role]
            if before.chosen is not None or before.highest.round >= self._rounds[place]:
                move = None
            else:
                proposer = self._proposer(id, before)
                sends = self._sent_messages(id, proposer.propose(b"%d" % id, 0.0))
                after = self._proposer_states.intern(proposer.state)
                ballot = proposer.state.ballot
                words = f"{_actor_name(id)} begins ballot {ballot.round}.{ballot.proposer}"
                move = _Transition(after, sends, words)
            self._begun[place, role] = move
        return self._begun[place, role]

    def _delivery_steps(
        self,
        target: int,
        role: int,
        sent: int,
        receive: Callable[[int, Message], list[_Transition]],
    ) -> Iterator[_Transition]:
        """What each message to `target` would do, if it changes anything."""
        waiting = sent & self._heard[target]
        while waiting:
            lowest = waiting & -waiting
            waiting ^= lowest
            number = lowest.bit_length() - 1
            moves = self._moved.get((target, role, number))
            if moves is None:
                moves = receive(role, self._messages.values[number])
                self._moved[target, role, number] = moves
            for move in moves:
                if move.role != role or move.sends & ~sent:
                    yield move

    def _receive(self, role: int, message: Message) -> list[_Transition]:
        proposer = self._proposer(message.target, self._proposer_states.values[role])
        effects = proposer.receive(message.source, message.what, 0.0)
        sends = self._sent_messages(message.target, effects)
        after = self._proposer_states.intern(proposer.state)
        return [_Transition(after, sends, _describe_message(message))]

    def _acceptor_steps(self, role: int, message: Message) -> list[_Transition]:
        acceptor = Acceptor((), self._acceptor_states.values[role])
        effects = acceptor.receive(message.source, message.what)
        words, after = _describe_message(message), self._acceptor_states.intern(acceptor.state)
        moves = [_Transition(after, self._sent_messages(message.target, effects), words)]
        if any(isinstance(effect, Keep) for effect in effects):
            hasty = [each for each in effects if isinstance(each, Send) and not each.after]
            sends = self._sent_messages(message.target, hasty)
            moves.append(_Transition(role, sends, words + CRASH))
        return moves

    def _proposer(self, id: ProposerId, state: ProposerState) -> Proposer:
        return Proposer(id, 1, self._quorums, self._random, state)

    def _sent_messages(self, source: int, effects: Sequence[Effect]) -> int:
        bits = 0
        for effect in effects:
            if isinstance(effect, Send) and not isinstance(effect.message, self._lost):
                message = Message(source, effect.to, effect.message)
                bit = 1 << self._messages.intern(message)
                self._heard[message.target] |= bit
                self._between[min(source, message.target)] |= bit
                if isinstance(message.what, Accepted):
                    self._votes |= bit
                bits |= bit
        return bits

    def messages_sent_between(self, before: SynodState, after: SynodState) -> list[str]:
        """Descriptions of the messages that were sent between two states."""
        return [*map(_describe_message, self._messages_in(after.sent & ~before.sent))]

    def _messages_in(self, bits: int) -> list[Message]:
        return [self._messages.values[number] for number in set_bits(bits)]

    # --- equal states -----------------------------------------------------------------------------

    def key(self, state: SynodState) -> Hashable:
        """An identity that is equal for states which differ only in which acceptor is which.

        It consists of the proposers' states without what they know of single acceptors, and of one
        part for each acceptor, in any order: its state, its messages, and what the proposers know
        of it.
        """
        if not self._alike:
            return state
        proposers, acceptors, sent = state
        views = []
        for place, acceptor in enumerate(acceptors):
            whole = (place, acceptor, sent & self._between[place + 1], proposers)
            view = self._viewed.get(whole)
            if view is None:
                view = self._viewed[whole] = self._views.intern(self._acceptor_key(*whole))
            views.append(view)
        views.sort()
        return self._proposer_key(proposers), tuple(views)

    def _proposer_key(self, proposers: tuple[int, ...]) -> Hashable:
        if proposers not in self._cores:
            self._cores[proposers] = tuple(
                msgspec.structs.replace(
                    self._proposer_states.values[role], promises=frozenset(), accepted=frozenset()
                )
                for role in proposers
            )
        return self._cores[proposers]

    def _acceptor_key(
        self, place: int, acceptor: int, messages: int, proposers: tuple[int, ...]
    ) -> Hashable:
        id = place + 1
        known = []
        for role in proposers:
            state = self._proposer_states.values[role]
            promised = frozenset(what for who, what in state.promises if who == id)
            known.append((promised, id in state.accepted))
        said = frozenset(
            (max(source, target), source == id, what)
            for source, target, what in self._messages_in(messages)
        )
        return acceptor, said, tuple(known)

    # --- what must hold ---------------------------------------------------------------------------

    def violation(self, state: SynodState) -> str | None:
        """Whether two values are chosen, or a proposer considers a value chosen that is not.

        A value is chosen if a quorum accepted it in one ballot, counted here from the messages.
        """
        known = state.sent & self._votes, state.proposers
        if known not in self._judged:
            self._judged[known] = self._check_safety(*known)
        return self._judged[known]

    def _check_safety(self, votes: int, proposers: tuple[int, ...]) -> str | None:
        holders: dict[Proposal, set[AcceptorId]] = {}
        for message in self._messages_in(votes):
            holders.setdefault(message.what.proposal, set()).add(message.source)
        chosen = {proposal.value for proposal, who in holders.items() if self._quorums.chooses(who)}
        if len(chosen) > 1:
            return f"{sorted(chosen)} are both chosen"
        for id, number in zip(self._proposers, proposers, strict=True):
            taken = self._proposer_states.values[number].chosen
            if taken is not None and taken not in chosen:
                return f"{_actor_name(id)} considers {taken!r} chosen, but {chosen or 'nothing'} is"
        return None


def _describe_message(message: Message) -> str:
    return (
        f"{_actor_name(message.source)} -> {_actor_name(message.target)}: {describe(message.what)}"
    )


def _actor_name(id: int) -> str:
    return f"p{id}" if id >= FIRST_PROPOSER else f"a{id}"
