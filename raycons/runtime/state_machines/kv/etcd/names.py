"""The names under which clients of etcd know leases.

    CURRENT  26 lease (8)    name (8)

A name ends with its lease. If it is granted again, it stands for another lease, so that a renewal
which names both does not reach the new one.
"""

from collections.abc import Iterator

from raycons.runtime.state_machines.contract import State, Table

_CURRENT = Table.CURRENT
_NAME = b"\x26"
_AFTER_NAMES = b"\x27"


class LeaseNames:
    """The names of a group's leases."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._names: dict[int, int] = {}  # by lease
        self._leases: dict[int, int] = {}  # by name

    def load(self) -> None:
        rows = self._state.scan(_CURRENT, _NAME, _AFTER_NAMES)
        self._names = {
            int.from_bytes(key[len(_NAME) :]): int.from_bytes(row, signed=True) for key, row in rows
        }
        self._leases = {name: lease for lease, name in self._names.items()}

    def __iter__(self) -> Iterator[int]:
        return iter(self._names)

    def add(self, lease: int, name: int) -> None:
        """Give a free name to a new lease."""
        self._names[lease], self._leases[name] = name, lease
        self._state.put(_CURRENT, _NAME + lease.to_bytes(8), name.to_bytes(8, signed=True))

    def remove(self, lease: int) -> None:
        """Free the name of a lease that has ended, if it has one."""
        name = self._names.pop(lease, None)
        if name is not None:
            del self._leases[name]
            self._state.delete(_CURRENT, _NAME + lease.to_bytes(8))

    def name_of(self, lease: int) -> int:
        """The name of a lease; its id if it has none."""
        return self._names.get(lease, lease)

    def id_of(self, name: int) -> int:
        """The id that a name stands for, whether there is such a lease or not; 0: none."""
        return self._leases.get(name, 0 if name in self._names else name)
