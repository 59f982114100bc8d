"""All orders of events of one transaction, with crashes, lost messages and a partition.

A sent message may arrive at any time, repeatedly or never. A crashed actor stays away, and either
its last messages are lost with it, or they are still on their way. A partition separates some
actors from the others and ends again, both at any time. After each failure one participant may take
over; how it is elected is not a part of the protocols.

As for single-decree Paxos (`model_checking/synod.py`), role states and messages get numbers when
they first appear, and each step of a role is computed once.
"""

import enum
from collections.abc import Hashable, Iterator
from typing import NamedTuple

from raycons.selftest.atomic_commit.contract import (
    ActorName,
    CoordinatorRole,
    Role,
    Step,
    TransactionState,
)
from raycons.selftest.atomic_commit.symmetry import SentMessage, SymmetryReduction
from raycons.selftest.model_checking.explorer import Interner, set_bits


class PartitionState(enum.IntEnum):
    """Whether the partition is still to come."""

    WHOLE = 0
    CUT = 1
    HEALED = 2


class CommitState(NamedTuple):
    """The state of the whole scope."""

    roles: tuple[int, ...]  # the number of each actor's state
    sent: int  # bit n: message n was sent, and is not lost
    crashed: frozenset[ActorName]
    network: PartitionState
    takeovers: int  # how many participants have taken over


class FailureModel(NamedTuple):
    """What may fail."""

    crashes: int = 1  # the most actors that crash
    cut_off: frozenset[ActorName] = frozenset()  # these are separated from the others once
    lasting: frozenset[ActorName] = frozenset()  # these do not crash


class CommitStateSpace:
    """One transaction.

    Args:
        roles: all actors, the coordinator first.
        faults: what may fail.
    """

    def __init__(self, roles: tuple[Role, ...], faults: FailureModel) -> None:
        self._roles = roles
        self.faults = faults
        self.actors = [role.name for role in roles]
        self.participants = [name for name in self.actors if name.startswith("p")]
        self._places = {name: place for place, name in enumerate(self.actors)}
        self._states: Interner[Role] = Interner()
        self._messages: Interner[SentMessage] = Interner()
        self._to = [0] * len(roles)  # by the target's place: the messages to it, as bits
        self._from = [0] * len(roles)
        self._alike = SymmetryReduction(self.actors, faults.cut_off, self._states, self._messages)
        self._received: dict[tuple[int, int], tuple[int, int] | None] = {}

    def initial(self) -> CommitState:
        """The state before the first message."""
        roles = tuple(self._states.intern(role) for role in self._roles)
        return CommitState(roles, 0, frozenset(), PartitionState.WHOLE, 0)

    def key(self, state: CommitState) -> Hashable:
        """Equal for states that differ only in the names of actors, or in what has no effect.

        The state of a crashed actor has no effect, unless it is a participant's decision. The same
        is true of a message to an actor that crashed, or that has decided and ignores the message.
        """
        roles, sent = list(state.roles), state.sent
        for place, role in enumerate(state.roles):
            decided = self._states.values[role].stage.is_final
            if self.actors[place] in state.crashed:
                roles[place] = -1 - role if decided else -1
                sent &= ~self._to[place]
            elif decided:
                sent &= ~self._ignored_messages(place, role, sent & self._to[place])
        return (*self._alike.key(tuple(roles), sent), state.network, state.takeovers)

    def _ignored_messages(self, place: int, role: int, sent: int) -> int:
        return sum(1 << n for n in set_bits(sent) if self._receive(place, role, n) is None)

    def stage(self, state: CommitState, name: ActorName) -> TransactionState:
        """How far an actor is."""
        return self._states.values[state.roles[self._places[name]]].stage

    def violation(self, state: CommitState) -> str | None:
        """Whether two participants have decided differently; a crashed one keeps its decision."""
        ended: dict[TransactionState, ActorName] = {}
        for name in self.participants:
            stage = self.stage(state, name)
            if stage.is_final:
                ended.setdefault(stage, name)
        if len(ended) < 2:
            return None
        committed, aborted = ended[TransactionState.COMMITTED], ended[TransactionState.ABORTED]
        return f"{committed} has committed, {aborted} has aborted"

    def messages_sent_between(self, before: CommitState, after: CommitState) -> list[str]:
        """Descriptions of the messages that were sent between two states."""
        return [self._messages.values[n].describe for n in set_bits(after.sent & ~before.sent)]

    def decisions_between(
        self, before: CommitState, after: CommitState
    ) -> list[tuple[ActorName, str]]:
        """The actors that decided between two states, and how."""
        return [
            (name, self.stage(after, name).value)
            for name in self.actors
            if self.stage(after, name).is_final and not self.stage(before, name).is_final
        ]

    # --- what may happen --------------------------------------------------------------------------

    def successors(self, state: CommitState) -> Iterator[tuple[str, CommitState]]:
        """A message arrives, an actor stops waiting or takes over, or something fails."""
        first = self._states.values[state.roles[0]]
        if not state.sent and first == self._roles[0] and not state.crashed:
            assert isinstance(first, CoordinatorRole)
            yield f"{first.name} starts", self._apply_step(state, 0, first.start())
            return
        for place, name in enumerate(self.actors):
            if name not in state.crashed:
                yield from self._delivery_steps(state, place)
                yield from self._local_steps(state, place)
        yield from self._failure_steps(state)

    def _across_partition(self, state: CommitState, name: ActorName) -> list[ActorName]:
        if state.network is not PartitionState.CUT:
            return []
        inside = name in self.faults.cut_off
        return [other for other in self.actors if (other in self.faults.cut_off) != inside]

    def _delivery_steps(self, state: CommitState, place: int) -> Iterator[tuple[str, CommitState]]:
        waiting = state.sent & self._to[place]
        for name in self._across_partition(state, self.actors[place]):
            waiting &= ~self._from[self._places[name]]
        role = state.roles[place]
        for number in set_bits(waiting):
            move = self._receive(place, role, number)
            if move is not None and (move[0] != role or move[1] & ~state.sent):
                yield self._messages.values[number].describe, self._next_state(state, place, *move)

    def _receive(self, place: int, role: int, number: int) -> tuple[int, int] | None:
        """What a message does to an actor in some state."""
        if (role, number) not in self._received:
            sent = self._messages.values[number]
            step = self._states.values[role].receive(sent.source, sent.message)
            self._received[role, number] = None if step is None else self._intern_step(place, step)
        return self._received[role, number]

    def _local_steps(self, state: CommitState, place: int) -> Iterator[tuple[str, CommitState]]:
        role = self._states.values[state.roles[place]]
        if role.stage.is_final:
            return
        away = state.crashed.union(self._across_partition(state, role.name))
        step = role.on_timeout(away)
        if step is not None:
            yield f"{role.name} stops waiting", self._apply_step(state, place, step)
        if state.takeovers < len(state.crashed) + (state.network > PartitionState.WHOLE):
            step = role.take_over(state.takeovers + 1, away)
            if step is not None:
                after = self._apply_step(state, place, step)
                yield f"{role.name} takes over", after._replace(takeovers=state.takeovers + 1)

    def _failure_steps(self, state: CommitState) -> Iterator[tuple[str, CommitState]]:
        if len(state.crashed) < self.faults.crashes:
            for place, name in enumerate(self.actors):
                if name not in state.crashed | self.faults.lasting:
                    crashed = state._replace(crashed=state.crashed | {name})
                    yield f"{name} crashes", crashed
                    left = state.sent & ~self._from[place]
                    if left != state.sent:
                        yield f"{name} crashes while it sends", crashed._replace(sent=left)
        if self.faults.cut_off and state.network is PartitionState.WHOLE:
            yield self._describe_failure("is cut off"), state._replace(network=PartitionState.CUT)
        if state.network is PartitionState.CUT:
            yield (
                self._describe_failure("is connected again"),
                state._replace(network=PartitionState.HEALED),
            )

    def _describe_failure(self, what: str) -> str:
        first, *others = sorted(self.faults.cut_off)
        return f"{first} {what}{', with ' if others else ''}{' and '.join(others)}"

    def _apply_step(self, state: CommitState, place: int, step: Step) -> CommitState:
        return self._next_state(state, place, *self._intern_step(place, step))

    def _next_state(self, state: CommitState, place: int, role: int, sends: int) -> CommitState:
        roles = (*state.roles[:place], role, *state.roles[place + 1 :])
        return state._replace(roles=roles, sent=state.sent | sends)

    def _intern_step(self, place: int, step: Step) -> tuple[int, int]:
        """The number of the next state, and the sent messages as bits."""
        sends = 0
        for target, message in step.sends:
            bit = 1 << self._messages.intern(SentMessage(self.actors[place], target, message))
            self._to[self._places[target]] |= bit
            self._from[place] |= bit
            sends |= bit
        return self._states.intern(step.role), sends
