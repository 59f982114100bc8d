"""What the three protocols have in common: the stages of a transaction, and the form of a role.

A role is the state of one actor, as an immutable value. Its methods return what the actor does: its
next state, and the messages that it sends once that state is on disk. None means that nothing
changes. The scope (`state_space`) decides in which order all this happens, and what fails.
"""

import enum
from typing import NamedTuple

import msgspec

ActorName = str  # of an actor
COORDINATOR: ActorName = "c"


class TransactionState(enum.StrEnum):
    """How far an actor is with the transaction."""

    WORKING = "working"  # it may still abort on its own
    PREPARED = "prepared"  # it can commit and abort, and keeps its locks until it knows which
    PRECOMMITTED = "pre-committed"  # only in three-phase commit: it knows that all are prepared
    COMMITTED = "committed"
    ABORTED = "aborted"

    @property
    def is_final(self) -> bool:
        """Whether the actor has decided."""
        return self in (TransactionState.COMMITTED, TransactionState.ABORTED)


class Message(msgspec.Struct, frozen=True):
    """A message of a protocol."""

    @property
    def describe(self) -> str:
        """The message in a chart: its name and its fields."""
        return " ".join(
            [type(self).__name__.lower(), *map(_format_field, msgspec.structs.astuple(self))]
        )


class Prepare(Message, frozen=True):
    """Coordinator to participant: make sure that you can commit, and vote."""


class Ended(Message, frozen=True):
    """To a participant: how the transaction has ended."""

    outcome: TransactionState


def _format_field(value: object) -> str:
    if isinstance(value, frozenset):
        return ", ".join(sorted(map(str, value))) or "nothing"
    return {True: "yes", False: "no"}[value] if isinstance(value, bool) else str(value)


class Step(NamedTuple):
    """What an actor does at once."""

    role: Role  # its next state
    sends: tuple[tuple[ActorName, Message], ...] = ()  # the receivers, and what each of them gets
    forced: bool = False  # whether it waits for its disk before it sends


class Role(msgspec.Struct, frozen=True):
    """The state of an actor."""

    name: ActorName
    stage: TransactionState = TransactionState.WORKING

    def receive(self, source: ActorName, message: Message) -> Step | None:
        raise NotImplementedError

    def on_timeout(self, unreachable: frozenset[ActorName]) -> Step | None:
        """The actor has waited long enough.

        `unreachable` are the actors that have crashed or are cut off from this one.
        """
        return None

    def take_over(self, term: int, unreachable: frozenset[ActorName]) -> Step | None:
        """Something failed, and this actor offers to finish the transaction.

        Args:
            term: 1 for the first actor that takes over, 2 for the next.
            unreachable: as above.
        """
        return None


class CoordinatorRole(Role, frozen=True):
    """The coordinator, which starts the protocol."""

    participants: tuple[ActorName, ...] = ()

    def start(self) -> Step:
        """Ask all participants to prepare."""
        return Step(self, to_all(self.participants, Prepare()))


def to_all(names: tuple[ActorName, ...], message: Message) -> tuple[tuple[ActorName, Message], ...]:
    """The `sends` of a step that sends one message to several actors."""
    return tuple((name, message) for name in names)


def all_except(participants: tuple[ActorName, ...], name: ActorName) -> tuple[ActorName, ...]:
    """All but one.

    >>> all_except(("p1", "p2", "p3"), "p2")
    ('p1', 'p3')
    """
    return tuple(other for other in participants if other != name)
