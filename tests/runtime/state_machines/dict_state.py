"""The state of a state machine in sorted dictionaries, which checks the rules of the interface."""

from collections.abc import Iterator, Mapping, Sequence

from sortedcontainers import SortedDict

from raycons.runtime.state_machines.contract import Machine, Table


class DictState:
    def __init__(self) -> None:
        self.tables: dict[Table, SortedDict[bytes, bytes]] = {
            table: SortedDict() for table in Table
        }
        self.puts = 0
        self.reads = 0  # pairs that scans gave
        self.read_bytes = 0  # of their values
        self.writes = 0

    def get(self, table: Table, key: bytes) -> bytes | None:
        value = self.tables[table].get(key)
        assert value is None or isinstance(value, bytes)
        return value

    def put(self, table: Table, key: bytes, value: bytes) -> None:
        assert type(key) is bytes
        assert type(value) is bytes
        self.writes += 1
        self.puts += 1
        self.tables[table][key] = value

    def get_all(self, table: Table, keys: Sequence[bytes]) -> list[bytes | None]:
        return [self.get(table, key) for key in keys]

    def put_all(self, table: Table, pairs: Mapping[bytes, bytes]) -> None:
        for key, value in pairs.items():
            self.put(table, key, value)

    def delete(self, table: Table, key: bytes) -> None:
        self.writes += 1
        self.tables[table].pop(key, None)

    retract = delete

    def clear(self, table: Table, keys: Sequence[bytes], end: bytes) -> None:
        assert [*self.tables[table].irange(keys[0], end, (True, False))] == [*keys]
        for key in keys:
            self.delete(table, key)

    def scan(
        self, table: Table, start: bytes, end: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        opened_at = self.writes
        rows = self.tables[table]
        for key in rows.irange(start, end, inclusive=(True, False), reverse=reverse):
            assert self.writes == opened_at, "a scan was used after a write"
            self.reads += 1
            self.read_bytes += len(rows[key])
            yield key, rows[key]


def rows(state: DictState) -> list[tuple[Table, bytes, bytes]]:
    """All that is stored."""
    return [(table, key, value) for table in Table for key, value in state.tables[table].items()]


def live_rows(state: DictState, machine: Machine) -> list[tuple[Table, bytes, bytes]]:
    """What a digest of the logical state would cover."""
    live = machine.liveness()
    return [row for row in rows(state) if live(*row)]
