"""What the machine of an object needs from the process that runs it."""

from __future__ import annotations

import contextlib
import math
import sys
from collections.abc import Callable, MutableSequence
from typing import IO, TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from raycons.runtime.system.forks import Child, Work

RUNNING, FINISHED = range(2)  # the positions in `Host.progress`
CALL_LIMIT_S = 20  # less than the time after which a silent member is replaced


class StoppedCall(msgspec.Struct, frozen=True):
    """An operation that a member does not run, because it has killed or hung the member before."""

    id: int
    method: str
    reason: str
    is_forgiven: bool = False  # it runs again, once the member knows that nobody has dropped it


class Host:
    """Does all work at once, without a clock or threads: for the simulator, and for tests.

    Attributes:
        progress: the id of the operation that is running, or 0, and the highest that has finished.
            A query has a negative id.
        stops: the operations at which the member stops applying entries, by id.
        is_joining: whether the member must run nothing yet; see `skips`.
        interrupts: the exceptions that come from outside the user's code, and are no result.
        can_fork: whether `fork` is worth trying.
        reveals_stamps: whether the outcome of a query has its stamp, so that it can be repeated.
        step_bytes: how much of a snapshot to store at a time.
        step_s: the pause between two such steps.
        snapshot_deaths: how many processes in a row have died while a thread took a snapshot.
        has_died_in_query: whether the last process has.
        room_bytes: the size of a snapshot that fits on the disk.
        freeing_room_bytes: likewise, if it frees space. This includes the disk's spare room.
        is_disk_exhausted: whether the disks have no room even for small calls.
    """

    interrupts: tuple[type[BaseException], ...] = (KeyboardInterrupt,)  # in the user's process
    can_fork = reveals_stamps = has_died_in_query = is_disk_exhausted = False
    room_bytes = freeing_room_bytes = sys.maxsize
    step_bytes, step_s = sys.maxsize, 0.0
    snapshot_deaths = 0

    def __init__(self) -> None:
        self.progress: MutableSequence[int] = [0, 0]
        self.stops: dict[int, StoppedCall] = {}
        self.is_joining = False

    @property
    def stopped(self) -> StoppedCall | None:
        """The first of the `stops` about which an operator must decide."""
        waiting = [each for each in self.stops.copy().values() if not each.is_forgiven]
        return min(waiting, key=lambda each: each.id, default=None)

    def resume(self, id: int) -> None:
        """Run one of the `stops` after all."""
        del self.stops[id]

    def note_dropped(self, id: int) -> None:
        """An operator has dropped one of the `stops`, so no later process should report it."""

    def now(self) -> float:
        """A monotonic time in seconds, to measure work."""
        return 0.0

    def stamp(self) -> bytes:
        """The date and the seed of a query; see `stamps`."""
        return b""

    def start(self, work: Callable[[], None]) -> None:
        """Do long work; a member does it on a thread."""
        work()

    def wait(self, is_done: Callable[[], bool], at_most_s: float = math.inf) -> None:
        """Block until the work that was started has reached a point."""

    def fork(self, work: Work, *, is_urgent: bool = False) -> Child | None:
        """Do work in a copy of the process; None if there can be no such copy."""
        return None

    def has_user_threads(self) -> bool:
        """Whether the user's code has started threads, which such a copy would lack."""
        return False

    def shares_database(self) -> bool:
        """Whether such a copy would share the index of an SQLite log, without its locks."""
        return False

    def take_turn(self, *, is_alone: bool) -> None:
        """In such a copy: wait for the snapshots of other members, if they do not fit together."""

    def wake(self) -> None:
        """Have the member do its upkeep soon. Any thread may call this."""

    def overflow_file(self, size_bytes: int) -> IO[bytes] | None:
        """A new temporary file, if there is room for so much in all such files."""
        return None

    def snapshot_guard(self) -> contextlib.AbstractContextManager[object]:
        """A block in which this process itself takes a snapshot."""
        return contextlib.nullcontext()

    def copying(self) -> contextlib.AbstractContextManager[object]:
        """A block that restores or upgrades the object."""
        return contextlib.nullcontext()

    def whole_object_s(self, stored_bytes: int = 0) -> int:
        """How long a slow host may need to copy the object a few times."""
        return 0

    def allow(self, extra_s: int) -> None:
        """The following operations may take so much longer than a call."""

    def note_method(self, name: str) -> None:
        """The following operations run this method."""

    def note_fault(self, error: BaseException) -> None:
        """The running operation has failed because of this host, so the member will stop."""

    def note_garbage(self) -> None:
        """A whole copy of the object is no longer in use, and may have cycles."""
