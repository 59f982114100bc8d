"""A member's own part in timers: how many to propose at once, and what to report about them."""

import logging
import reprlib
from itertools import dropwhile

from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.running.instance import Instance
from raycons.runtime.objects.running.timers import Timers
from raycons.runtime.state_machines.contract import STAMPED_FORMAT
from raycons.runtime.state_machines.journal import Record
from raycons.runtime.state_machines.kv.objects import Status
from raycons.util.formatting import shortened
from raycons.util.masking import masked

log = logging.getLogger(__name__)

SOON_US = 1_100_000  # more than the time between two calls of `due_command`
ENTRY_S = 0.004  # the time for the timers of one entry, so that calls get their turn
FIRST_BATCH, MAX_BATCH = 8, 1000
HOLD_S = 20.0  # after the last snapshot of a cluster that is stopping

_repr = reprlib.Repr(maxstring=5000, maxother=5000).repr  # long enough to recognize a secret


class TimerSchedule:
    """Nothing here is replicated.

    Attributes:
        failure: describes the last exception of a timer.
    """

    def __init__(self, host: Host) -> None:
        self.failure = ""
        self._host = host
        self._batch = FIRST_BATCH
        self._timer_s = 0.0  # the smoothed duration of one
        self._held_until: float | None = None
        self._term = 0  # the latest that this member knows of

    @property
    def is_held(self) -> bool:
        """Whether to propose none now."""
        is_stopping = self._held_until is not None and self._host.now() < self._held_until
        return is_stopping or self._host.is_disk_exhausted

    def hold(self, term: int) -> None:
        """Propose none for a while, because a new Python could not replay them.

        `term` is that of the entry. After a later election, the stop is over or was abandoned.
        """
        if term >= self._term:
            self._term, self._held_until = term, self._host.now() + HOLD_S

    def note_term(self, term: int) -> None:
        if term > self._term:
            self._term, self._held_until = term, None

    def count_due(self, timers: Timers, time_us: int) -> int:
        """How many to run in the next entry. A backlog begins slowly, in case they are slow."""
        fitting = max(1, int(ENTRY_S / self._timer_s)) if self._timer_s else MAX_BATCH
        count = 0 if self.is_held else min(timers.count_due(time_us), self._batch, fitting)
        self._batch = min(max(FIRST_BATCH, 2 * count), MAX_BATCH)
        return count

    def run(self, instance: Instance, record: Record, *, is_dropped: bool) -> None:
        """Carry out a `RunTimer`."""
        began, id = self._host.now(), record.id
        ran = instance.run_timer(id, record.time_us, record.stamp, is_dropped=is_dropped)
        timer, (status, _, text) = ran
        if is_dropped and instance.timers and record.format >= STAMPED_FORMAT:
            instance.timers.pause()
        self._timer_s += (self._host.now() - began - self._timer_s) / 8
        if timer is not None and status is Status.RAISED:
            arguments = (shortened(masked(_repr(each)), 60) for each in timer.arguments)
            call = f"{instance.info.name}.{timer.method}({', '.join(arguments)})"
            if not self.failure.startswith(f"the timer {instance.info.name}.{timer.method}("):
                log.warning("event=timer-failed id=%d call=%s traceback=%r", id, call, text)
            self.failure = f"the timer {call} has raised {masked(_exception_in(text)):.300}"


def _exception_in(traceback: str) -> str:
    """The type and the message on one line, although the message may have several."""
    lines = traceback.rpartition('\n  File "')[2].splitlines()
    after_frame = dropwhile(lambda line: line.startswith(" "), lines[1:])
    return " ".join(map(str.strip, after_frame)) or lines[-1]
