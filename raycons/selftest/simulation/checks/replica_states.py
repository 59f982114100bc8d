"""Checks that all replicas have the same state after the same entry.

    equal-states    each entry changes the state in the same way at all replicas; and a state that
                    is loaded at a restart, or from a snapshot, equals the sum of these changes

The first replica to apply an entry sets the expected changes for the others. So equal states stay
equal, and the check costs only as much as the entry changes. A loaded state is compared as a whole,
by a checksum over its pairs.
"""

from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence

from raycons.consensus.quorum import Index
from raycons.lab.simulation.world import Violation
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.state_machines.contract import Command, Machine, Notify, Table

Changes = dict[tuple[int, bytes], bytes | None]  # the new value by table and key; None: deleted
FIRST, LAST = b"", b"\xff" * 64  # before and after all keys


class StateChecker:
    """The expected state after each entry, from the first replica that applied it."""

    def __init__(self) -> None:
        self._changes: dict[Index, Changes] = {}
        self._pairs: dict[tuple[int, bytes], int] = {}  # checksums of the current pairs
        self._sum = 0
        self._indexes: list[Index] = [0]  # of entries that changed the state
        self._sums: list[int] = [0]  # the state's checksum after each of these entries

    def on_change(self, who: str, index: Index, changes: Changes) -> None:
        """A replica has applied entry `index`."""
        first = self._changes.get(index)
        if first is None:
            self._changes[index] = changes
            self._add(index, changes)
        elif first != changes:
            raise Violation(
                "equal-states",
                f"entry {index} changes the state of {who} by {changes}, another's by {first}",
            )

    def on_loaded(self, who: str, index: Index, pairs: Iterator[tuple[int, bytes, bytes]]) -> None:
        """A replica has loaded or received the state after entry `index`."""
        expected = self._sums[bisect_right(self._indexes, index) - 1]
        if sum(map(hash, pairs)) != expected:
            raise Violation(
                "equal-states",
                f"{who} loads a state after entry {index} that differs from the sum of all changes",
            )

    def _add(self, index: Index, changes: Changes) -> None:
        if not changes:
            return
        pairs = self._pairs
        for place, value in changes.items():
            self._sum -= pairs.pop(place, 0)
            if value is not None:
                self._sum += pairs.setdefault(place, hash((*place, value)))
        self._indexes.append(index)
        self._sums.append(self._sum)


class RecordingState:
    """Wraps a state machine's `State`, and collects the changes of each entry."""

    def __init__(self, state: WriteBehindState, who: str, states: StateChecker) -> None:
        self._state = state
        self._who = who
        self._states = states
        self._changes: Changes = {}
        # Reads go directly to the wrapped state.
        self.get = state.get
        self.get_all = state.get_all
        self.scan = state.scan

    def put(self, table: Table, key: bytes, value: bytes) -> None:
        self._changes[table, key] = value
        self._state.put(table, key, value)

    def put_all(self, table: Table, pairs: Mapping[bytes, bytes]) -> None:
        self._changes.update(((table, key), value) for key, value in pairs.items())
        self._state.put_all(table, pairs)

    def delete(self, table: Table, key: bytes) -> None:
        self._changes[table, key] = None
        self._state.delete(table, key)

    def retract(self, table: Table, key: bytes) -> None:
        self._changes[table, key] = None
        self._state.retract(table, key)

    def clear(self, table: Table, keys: Sequence[bytes], end: bytes) -> None:
        self._changes.update(((table, key), None) for key in keys)
        self._state.clear(table, keys, end)

    def watch(self, machine: Machine) -> None:
        """Check each entry's changes and each loaded state; `machine` is the outermost one."""
        apply, load = machine.apply, machine.load

        def apply_and_compare(command: Command, tell: Notify | None = None) -> bytes:
            answer = apply(command, tell)
            changes, self._changes = self._changes, {}
            self._states.on_change(self._who, command.index, changes)
            return answer

        def load_and_compare() -> None:
            self._states.on_loaded(self._who, self._state.applied[0], self._all_rows())
            load()

        machine.apply = apply_and_compare  # type: ignore[method-assign]
        machine.load = load_and_compare  # type: ignore[method-assign]

    def _all_rows(self) -> Iterator[tuple[int, bytes, bytes]]:
        for table in Table:
            for key, value in self._state.scan(table, FIRST, LAST):
                yield table, key, value
