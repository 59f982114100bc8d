"""The interface of a model: a specification that says which answers are possible.

A model is a sequential specification (Herlihy and Wing 1990, section 2): the states of one object,
and what an operation does to them. Most models only need `operations`, `initial` and `step`. The
other methods make the search faster, and must then be correct.
"""

import enum
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Sequence
from typing import Any, ClassVar, Final

import msgspec

from raycons.verify.history import Operation


class Impossible(enum.Enum):
    """The type of `IMPOSSIBLE`."""

    IMPOSSIBLE = enum.auto()

    def __repr__(self) -> str:
        return self.name


IMPOSSIBLE: Final = Impossible.IMPOSSIBLE


class Several(enum.Enum):
    """The type of `SEVERAL`."""

    SEVERAL = enum.auto()


SEVERAL: Final = Several.SEVERAL  # several states, or unknown


class Model(ABC):
    """A specification for histories. It has no state of its own: states are passed around."""

    operations: ClassVar[Collection[str]]  # the names of its operations

    @abstractmethod
    def initial(self) -> Any:
        """Return the initial state."""

    @abstractmethod
    def step(self, state: Any, op: Operation) -> Any:
        """Return the state after `op`, or IMPOSSIBLE if `op` could not have returned `op.out`.

        If `op.unknown`, there was no response, so ignore `op.out` and return the state as if the
        operation took effect; the search covers the other case. `state` must not be modified, and
        must be hashable or consist of lists, dicts and sets. A model does not see clients or times:
        only `op`, `key`, `value`, `old` and `out` matter.
        """

    def objection(self, op: Operation) -> str:
        """Return why `op` is invalid for this model in every state, or "" if it is valid.

        An invalid history proves nothing, so checking it raises BadHistory.
        """
        return ""

    def partition(self, op: Operation) -> object:
        """Return the independent object that `op` acts on. Defaults to its key.

        Locality (Herlihy and Wing 1990, theorem 1): a history is linearizable if the history of
        each object is; Horn and Kroening 2015 call it P-compositionality. Return None for all
        operations if one of them can touch several keys.
        """
        return op.key

    def only_reads(self, op: Operation) -> bool:
        """Whether `op`, given its response, has no effect on other clients' operations.

        As long as `op` is possible, its timing must not affect its own client's operations either.
        """
        return False

    def canonical(self, op: Operation) -> Operation:
        """Return `op` with its values in the form that `step` compares, without losing any."""
        return op

    def simplified(self, ops: Sequence[Operation]) -> Sequence[Operation]:
        """Replace each operation of a partition with one that makes the search easier.

        The new history must be linearizable if and only if the given one is.
        """
        return ops

    def stepping(self, ops: Sequence[Operation]) -> Callable[[Any, Operation], Any]:
        """Return a `step` function for searching these simplified `ops`.

        It may return one state for all states that none of `ops` can distinguish, now or later.
        """
        return self.step

    def requires(self, op: Operation) -> Any:
        """Return the only state in which `op` is possible, or SEVERAL."""
        return SEVERAL

    def leads_to(self, op: Operation) -> Any:
        """Return the state after `op` if it is always the same, or SEVERAL.

        If an operation of unknown outcome has no `requires`, it must be possible in every state.
        With both methods, the search tries operations of unknown outcome only if they help.
        """
        return SEVERAL

    def states(self, ops: Sequence[Operation]) -> Collection[Any] | None:
        """Return states such that, for these `ops`, every possible state behaves like one of them.

        Return None if they are unknown. With such a set, the checker can find a violation in a long
        history without trying every order of the operations that came long before it.
        """
        return None

    def shown(self, state: Any) -> str:
        """Format a state for display."""
        # JSON makes a container easy to compare with a response.
        is_container = type(state) in (str, list, tuple, dict, set, frozenset)
        return as_text(state) if is_container else repr(state)


def as_text(value: Any) -> str:
    """A value as JSON with sorted keys, or else its `repr`."""
    try:
        return msgspec.json.encode(value, order="sorted").decode()
    except TypeError, ValueError:
        return repr(value)
