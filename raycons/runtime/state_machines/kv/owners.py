"""The connected clients of one replica, and the leases that they hold; not replicated.

A client whose interpreter is busy, as in a long call into C code, sends no renewals. Its open
connection shows that it lives, so the leader renews for it (`LeaseTable.keep_alive_command`).
"""

from collections.abc import Callable

from raycons.runtime.state_machines.contract import Client

LeaseIds = tuple[int, ...]


class LeaseOwners:
    """The owners of leases, as far as they are connected to this replica."""

    def __init__(self) -> None:
        self._leases: dict[Client, LeaseIds] = {}
        self._owners: dict[int, Client] = {}  # by lease

    def __contains__(self, lease: int) -> bool:
        return lease in self._owners

    def update(self, client: Client, leases: LeaseIds) -> None:
        """The client holds exactly these leases; none: also after its connection has ended."""
        for lease in self._leases.pop(client, ()):
            if self._owners.get(lease) == client:  # not if it came back on another connection
                del self._owners[lease]
        if leases:
            self._leases[client] = leases
            self._owners.update(dict.fromkeys(leases, client))

    def is_reached(self, lease: int, reaches: Callable[[Client], bool]) -> bool:
        """Whether the lease's owner is connected; `reaches`: whether the connection works."""
        owner = self._owners.get(lease)
        return owner is not None and reaches(owner)
