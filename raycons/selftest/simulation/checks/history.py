"""Checks every answer that a client receives, as it arrives.

The log gives every operation a place in one order, so linearizability needs no search: the answer
must equal the model's at that place (`Oracle`), and the places must agree with real time. `floor`
is the latest place that any client knows of; an operation that begins later must not have an
earlier place.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any

from raycons import errors
from raycons.lab.simulation.world import Violation
from raycons.runtime.client.requests.core import StaleResult
from raycons.runtime.state_machines.contract import Command, Machine, Notify
from raycons.runtime.state_machines.kv.commands import Range, RangeDone
from raycons.runtime.state_machines.kv.coordination import DeletedCount
from raycons.runtime.state_machines.kv.formats import AnyOperation
from raycons.selftest.simulation.checks.common import ProtocolInvariants
from raycons.selftest.simulation.checks.oracle import Oracle, operation_token

SESSIONS, KEY_VALUE = "sessions", "key-value"  # the state machines that are observed

CommandObserver = Callable[[str, Command, bytes], None]  # takes the machine's name, and the answer


def observe_commands(machine: Machine, place: str, observer: CommandObserver) -> None:
    """Report every command that `machine` executes to `observer`."""
    apply = machine.apply

    def apply_and_tell(command: Command, tell: Notify | None = None) -> bytes:
        told: list[bytes] = []

        def early(answer: bytes) -> None:
            told.append(answer)
            if tell is not None:
                tell(answer)

        answer = apply(command, early)
        if told not in ([], [answer]):
            raise Violation(
                "one answer",
                f"{place}, entry {command.index}: the early answer {told} is not {answer!r}",
            )
        observer(place, command, answer)
        return answer

    machine.apply = apply_and_tell  # type: ignore[method-assign]


class HistoryChecker:
    """Checks all clients' operations of one run, and observes all state machines."""

    def __init__(self, invariants: ProtocolInvariants[Any], oracle: Oracle) -> None:
        self.oracle = oracle
        self.outcomes: Counter[str] = Counter()
        self.floor = 0  # the highest revision that a client has been told
        self._invariants = invariants
        self._without_effect: set[bytes] = set()  # tokens of writes reported as not executed

    def on_command(self, place: str, command: Command, answer: bytes) -> None:
        first = self._invariants.on_answer(place, command.index, command.data, answer)
        if first and place == KEY_VALUE:
            known = len(self.oracle.effects)
            self.oracle.on_applied(command, answer)
            if self._without_effect and len(self.oracle.effects) > known:
                self._check_denied()

    def _check_denied(self) -> None:
        for unique in reversed(self.oracle.effects):
            if unique in self._without_effect:
                raise Violation(
                    "errors-are-true",
                    f"{unique!r} took effect in entry {self.oracle.effects[unique].entry}, "
                    "though its client was told that it did not",
                )
            if self.oracle.effects[unique].entry != self.oracle.index:
                return

    # --- clients ----------------------------------------------------------------------------------

    def on_failure(self, operation: AnyOperation, error: Exception) -> None:
        """A client was told that `operation` ended with `error`."""
        self.outcomes[type(error).__name__] += 1
        unique = operation_token(operation)
        if isinstance(error, errors.NotApplied):
            if unique is None:
                return
            if unique in self.oracle.effects:
                raise Violation(
                    "errors-are-true",
                    f"a client was told {error!r}, but {unique!r} took effect in entry "
                    f"{self.oracle.effects[unique].entry}",
                )
            self._without_effect.add(unique)
        elif not isinstance(error, errors.OutcomeUnknown):
            raise Violation("client-answers", f"{operation} ended with {error!r}")

    def on_success(self, operation: AnyOperation, result: object, floor: int) -> None:
        """A client was told `result`; `floor` is its value when the operation began."""
        self.outcomes[type(result).__name__] += 1
        if isinstance(operation, Range):
            self._check_read(operation, result, floor)
            return
        unique = operation_token(operation)
        assert unique is not None
        effect = self.oracle.effects.get(unique)
        if effect is None:
            raise Violation("durability", f"{unique!r} was acknowledged, but is not committed")
        if effect.result != self.oracle.with_expected_count(result, effect.result):
            raise Violation(
                "client-answers", f"a client was told {result}, but it was {effect.result}"
            )
        if effect.revision < floor:
            raise Violation(
                "linearizability",
                f"{unique!r} took effect at revision {effect.revision}, after revision {floor} had "
                "been seen",
            )
        self.floor = max(self.floor, effect.revision)

    def on_erased(self, deletion: int, result: object) -> None:
        """A client was told how many keys a range deletion has deleted."""
        self.outcomes[type(result).__name__] += 1
        if isinstance(result, errors.RayconsError):
            return
        expected = self.oracle.erased[deletion]
        if not isinstance(result, DeletedCount) or (
            result.deleted != expected if result.finished else result.deleted > expected
        ):
            raise Violation(
                "client-answers", f"erasure {deletion} deleted {expected} keys, not {result}"
            )

    def _check_read(self, question: Range, result: object, floor: int) -> None:
        if isinstance(result, StaleResult):
            assert isinstance(result.result, RangeDone)
            self.oracle.check_read(question, result.result)
            return
        if not isinstance(result, RangeDone):
            raise Violation("client-answers", f"{question} ended with {result}")
        self.oracle.check_read(question, result)
        if result.revision < floor:
            raise Violation(
                "linearizability",
                f"a read saw revision {result.revision}, but had begun after revision {floor} was "
                "seen",
            )
        self.floor = max(self.floor, result.revision)
