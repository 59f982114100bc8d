"""Checks every answer that a client of registers receives, as it arrives.

The chain of a key gives every operation on it a place, so linearizability needs no search: the
answer must equal the model's at that place, and the places of a key must agree with real time.
`floor` is the latest place of a key that any client knows of; an operation that begins later must
not have an earlier place.
"""

from collections import Counter

from raycons import errors
from raycons.lab.simulation.world import Violation
from raycons.runtime.client.requests.core import StaleResult
from raycons.runtime.state_machines.kv.commands import (
    Append,
    CompareAndSwap,
    Delete,
    DeleteDone,
    Operation,
    Put,
    Range,
    RangeDone,
)
from raycons.selftest.simulation.caspaxos.chains import RegisterChain
from raycons.selftest.simulation.caspaxos.invariants import RegisterInvariants

Write = Put | Append | CompareAndSwap  # each with a value that no other operation has


class RegisterHistoryChecker:
    """All clients' operations of one run."""

    def __init__(self, invariants: RegisterInvariants) -> None:
        self.outcomes: Counter[str] = Counter()
        self._invariants = invariants
        self._floors: dict[bytes, int] = {}
        self._without_effect: set[bytes] = set()  # values of writes reported as not executed
        self._with_effect: set[bytes] = set()
        invariants.took_effect = self._took_effect

    def floor(self, operation: Operation) -> int:
        """The earliest place for an operation that begins now."""
        assert isinstance(operation, Write | Delete | Range)
        return self._floors.get(operation.key, 0)

    def _took_effect(self, value: bytes) -> None:
        self._with_effect.add(value)
        if value in self._without_effect:
            raise Violation(
                "errors-are-true",
                f"{value!r} took effect, though its client was told that it did not",
            )

    # --- clients ----------------------------------------------------------------------------------

    def on_failure(self, operation: Operation, error: Exception) -> None:
        """A client was told that `operation` ended with `error`."""
        self.outcomes[type(error).__name__] += 1
        if isinstance(operation, Write):
            if not isinstance(error, errors.NotApplied | errors.OutcomeUnknown):
                raise Violation("errors-are-true", f"{operation} ended with {error!r}")
            if isinstance(error, errors.NotApplied):
                self._without_effect.add(operation.value)
                if operation.value in self._with_effect:
                    raise Violation(
                        "errors-are-true",
                        f"{operation.value!r} took effect, and its client is told that it did not",
                    )

    def on_success(self, operation: Operation, result: object, floor: int) -> None:
        """A client was told `result`; `floor` is the earliest place that the operation may have."""
        if isinstance(result, StaleResult):
            result = result.result
        self.outcomes[type(result).__name__] += 1
        assert isinstance(operation, Write | Delete | Range)
        chain = self._invariants.chain(operation.key)
        if isinstance(operation, Write):
            place = self._check_write(chain, operation, result)
        else:
            place = self._check_read(chain, operation, result, floor)
        if place < floor:
            raise Violation(
                "linearizability",
                f"{operation} took effect at position {place} of its key, after position {floor} "
                "was seen",
            )
        self._floors[operation.key] = max(self.floor(operation), place)

    def on_erased(self, erasure: int, result: object) -> None:
        """See ResultChecker: registers have no ranges."""
        raise Violation("client-answers", f"there is no erasure {erasure}, and this is {result}")

    def _check_write(self, chain: RegisterChain, operation: Write, result: object) -> int:
        if operation.value not in chain.places:
            raise Violation(
                "durability", f"{operation.value!r} was acknowledged, but is not chosen"
            )
        place, answer = chain.places[operation.value]
        if answer != result:
            raise Violation("client-answers", f"a client was told {result}, but it was {answer}")
        return place

    def _check_read(
        self, chain: RegisterChain, operation: Delete | Range, result: object, floor: int
    ) -> int:
        value: bytes | None = None
        revision: int = getattr(result, "revision", -1)
        if isinstance(result, RangeDone) and result.pairs:
            value, revision = result.pairs[0].value, result.pairs[0].mod_revision
        deleted = isinstance(result, DeleteDone) and result.deleted  # this has only one place
        place = chain.position_of_state(value, revision, 0 if deleted else floor)
        if place is None:
            raise Violation(
                "linearizability",
                f"{operation} returned {result}, but its key never had that state from position "
                f"{floor} on",
            )
        return place
