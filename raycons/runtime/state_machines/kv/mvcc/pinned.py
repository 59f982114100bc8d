"""The changes that have woken watches, while their answers wait for room.

A compaction may come before such an answer, and `recent` may have dropped the changes by then. All
watches that woke together share one list of them, which copies no values.
"""

from dataclasses import dataclass

from raycons.runtime.state_machines.contract import Ticket
from raycons.runtime.state_machines.kv.mvcc.recent import EVENT_BYTES, Event
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore

MAX_PINNED_BYTES = 64 * 1024 * 1024  # so that paused clients cannot fill the memory


@dataclass(slots=True)
class Pin:
    """The changes of all keys after revision `after`, up to `revision`."""

    after: int
    revision: int
    events: list[Event]
    size_bytes: int
    tickets: int = 0


class PinnedChanges:
    """The pin of each ticket that has one."""

    def __init__(self, versions: MvccStore) -> None:
        self._versions = versions
        self._pins: dict[Ticket, Pin] = {}
        self._last: Pin | None = None  # the next ticket probably woke together with its tickets
        self._size_bytes = 0

    def pin(self, ticket: Ticket, after: int) -> None:
        """Keep the changes after this revision, which `recent` must have, if there is room."""
        pin, revision = self._last, self._versions.revision
        if pin is None or (pin.after, pin.revision) != (after, revision):
            if self._size_bytes >= MAX_PINNED_BYTES:
                return
            events = self._versions.recent.after(after)
            size_bytes = sum(
                len(key) + len(record or b"") + EVENT_BYTES for _, key, record in events
            )
            pin = self._last = Pin(after, revision, events, size_bytes)
            self._size_bytes += size_bytes
        pin.tickets += 1
        self._pins[ticket] = pin

    def release(self, ticket: Ticket) -> Pin | None:
        """Remove and return the pin of a ticket."""
        pin = self._pins.pop(ticket, None)
        if pin is not None:
            pin.tickets -= 1
            if not pin.tickets:
                self._size_bytes -= pin.size_bytes
                self._last = None if pin is self._last else self._last
        return pin
