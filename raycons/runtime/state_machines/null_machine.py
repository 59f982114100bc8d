"""The state machine of a member that keeps no state, such as a separate proposer or acceptor."""

from collections.abc import Callable, Sequence

from raycons.runtime.state_machines.contract import (
    Client,
    Command,
    Live,
    Notify,
    Readiness,
    Table,
    Ticket,
    UserCode,
)


class NullMachine:
    """Ignores every command; implements `state_machines.contract.Machine`."""

    @property
    def revision(self) -> int:
        """See Machine: clients see nothing here."""
        return 0

    def load(self) -> None:
        """See Machine: there is nothing to load."""

    def readiness(self) -> Readiness | None:
        """See Machine: it is always ready."""
        return None

    def user_code(self) -> UserCode | None:
        """See Machine: it has none."""
        return None

    def prepare(self, command: Command) -> bool:
        """See Machine: there is no work."""
        return False

    def apply(self, command: Command, tell: Notify | None = None) -> bytes:
        """See Machine: no client waits for this answer."""
        return b""

    def query(self, data: bytes) -> bytes:
        """See Machine: never called, because clients ask replicas with a state."""
        raise NotImplementedError("this replica has no state")

    def long_poll(self, ticket: Ticket, data: bytes) -> bytes | None:
        raise NotImplementedError("this replica has no state")

    def delay_poll(self, ticket: Ticket) -> None:
        pass

    def cancel_poll(self, ticket: Ticket) -> None:
        """See Machine: no question waits here."""

    def poller_disconnected(self, ticket: Ticket) -> tuple[int, bytes] | None:
        """See Machine: no question waits here."""
        return None

    def note_held_leases(self, client: Client, data: bytes) -> None:
        """See Machine: no client relies on this replica."""

    def note_leader(self, term: int) -> None:
        pass

    is_resuming = False

    def leader_changed(self) -> None:
        pass

    def keep_alive_command(self, time_us: int, reaches: Callable[[Client], bool]) -> bytes | None:
        return None

    def woken_tickets(self) -> Sequence[Ticket]:
        """See Machine: no question waits here."""
        return ()

    def due_command(self, time_us: int) -> bytes | None:
        """See Machine: the replicas with a state decide this."""
        return None

    has_urgent_work = False

    def next_due_us(self, time_us: int) -> int | None:
        return None

    def liveness(self) -> Live:
        return _never_live


def _never_live(table: Table, key: bytes, value: bytes) -> bool:
    return False
