"""Whether a member's copy includes its whole journal, and which thread may use it.

    STALE --> REPLAYING --> READY <--> REPLACING
                 ^  |
                 |  v
                HALTED

A restart, a transfer of the state, and a query that has changed the copy make it `STALE`. An
exception in long work leads to `FAILED`.

Long work runs on the host's thread, so that the member keeps sending heartbeats. That thread writes
only to the copy and to its `_Task`. Only `advance` leaves a phase in which it runs.
"""

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from threading import get_ident

from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.running.local_copy import LocalCopy
from raycons.runtime.objects.saving.threads import is_bound_to_thread
from raycons.runtime.state_machines.journal import Journal, Record
from raycons.runtime.state_machines.kv.objects import ObjectOperation


class Phase(Enum):
    """The states of a copy."""

    STALE = auto()  # it must be restored from the snapshot and the journal
    REPLAYING = auto()  # the thread does that
    HALTED = auto()  # the replay has reached a call at which this member stops; see `skips`
    READY = auto()  # it takes entries and queries
    REPLACING = auto()  # the thread applies an upgrade, or adopts another member's copy
    FAILED = auto()  # the member must stop


READY = Phase.READY  # looking up a member of an enum takes as long as a small method


@dataclass
class _Task:
    error: BaseException | None = None
    thread: int | None = None  # on which it has run, once it is done


class Lifecycle:
    """The phase of one member's copy."""

    def __init__(self, copy: LocalCopy, journal: Journal, host: Host) -> None:
        self.phase = READY  # without an object
        self._copy, self._journal, self._host = copy, journal, host
        self._task = _Task(thread=0)  # the latest
        self._loaded: tuple[bytes, list[Record]] | None = None  # for the next restore
        self._backlog: deque[Record] = deque()  # the rest of a replay
        self._needs_own_thread = False  # see `threads`

    @property
    def is_working(self) -> bool:
        """Whether the thread is using the copy."""
        return self._task.thread is None

    def load(self) -> None:
        """The state has another journal."""
        self._loaded = self._journal.load()
        self._copy.skips.load(self._loaded[1])
        if self.phase in (READY, Phase.HALTED):
            self.phase = Phase.STALE

    def invalidate(self) -> None:
        """Something has changed the copy outside the log. This also works in a forked process."""
        self.phase = Phase.STALE

    def advance(self) -> bool:
        """Make the transitions that are possible; returns whether the copy is ready.

        Raises what the thread has raised.
        """
        while self.phase is not READY:
            match self.phase:
                case Phase.FAILED:
                    assert self._task.error is not None
                    raise self._task.error
                case _ if self._host.is_joining or self.is_working:
                    return False
                case Phase.REPLAYING | Phase.REPLACING:
                    self.phase = self._phase_after_task()
                case Phase.STALE:
                    if self._loaded is None:
                        self.load()
                    assert self._loaded is not None
                    (snapshot, records), self._loaded = self._loaded, None
                    self._copy.reset()
                    self._backlog = deque(records)
                    self._start(Phase.REPLAYING, partial(self._replay, snapshot))
                case Phase.HALTED if self._stops_next():
                    return False
                case Phase.HALTED:
                    self._start(Phase.REPLAYING, partial(self._replay, b""))
        return True

    def wait(self, at_most_s: float = float("inf")) -> bool:
        """As `advance`, but wait for the thread."""
        if not self.advance():
            self._host.wait(lambda: not self.is_working, at_most_s)
        return self.advance()

    def replace(self, work: Callable[[], None]) -> None:
        """Do work that gives the member another copy."""
        instance = self._copy.instance
        self._needs_own_thread |= instance is not None and is_bound_to_thread(instance.value)
        self._start(Phase.REPLACING, work)

    def look_ahead(self, later: Iterable[ObjectOperation]) -> bool:
        """Search the committed operations that this member has not applied; see `Skips`."""
        copy = self._copy
        if self.is_working or self._loaded is not None:
            return copy.skips.look_ahead(later, 0)
        operations = [*(record.operations[0] for record in self._backlog), *later]
        return copy.skips.look_ahead(operations, max(copy.changed, copy.checkpoints.latest))

    def _start(self, phase: Phase, work: Callable[[], None]) -> None:
        def run() -> None:
            try:
                work()
            except BaseException as error:  # noqa: BLE001  `advance` raises it
                task.error = error
            task.thread = get_ident()

        self.phase, self._task = phase, (task := _Task())
        if self._needs_own_thread:
            run()
        else:
            self._host.start(run)

    def _phase_after_task(self) -> Phase:
        instance = self._copy.instance
        if self._task.error is not None:
            return Phase.FAILED
        if self._task.thread != get_ident() and instance and is_bound_to_thread(instance.value):
            self._needs_own_thread = True
            return Phase.STALE
        if self._loaded is not None:
            return Phase.STALE
        return Phase.HALTED if self._backlog else READY

    def _replay(self, snapshot: bytes) -> None:
        if snapshot:
            self._copy.restore(snapshot)
        while self._backlog and not self._stops_next():
            self._copy.execute(self._backlog.popleft(), 0, is_replay=True)
        self._copy.update_notices()

    def _stops_next(self) -> bool:
        record = self._backlog[0]
        return self._copy.skips.stops_in(record.id, len(record.operations))
