"""The clock by which keys and items expire: replicated time, plus the stops of the cluster.

    CURRENT  01 "stops"        the length of all stops, and the last reading of a leader's date

Replicated time stands still without a leader. To measure for how long, the state keeps the offset
between a leader's date, which is in each entry (`stamps`), and the replicated time. The offset has
grown by the length of a stop when the cluster resumes, even after a crash or from a backup.

Rules of this file
- The record is created with the first time to live, so other groups write no entries for it.
- Each term has a `RecordDate`. It counts a stop only if its proposer has never seen the leader that
  wrote the record. So a failover counts nothing, however much the dates of two hosts differ.
- It moves the record to its own term, so a stop counts once. An earlier date counts as no time.
- Within a term, the record follows a date that is corrected, and counts nothing.
"""

import struct

from raycons.runtime.state_machines.contract import DATE_BYTES, Command, State, Table, Wire
from raycons.runtime.state_machines.kv.attachments import NEVER_US

_KEY = b"\x01stops"
_RECORD = struct.Struct(">QqQ")

_MAX_DRIFT_US = 1_000_000  # of the offset, before it is stored again. Part of the log's format


class RecordDate(Wire, tag=140, frozen=True):
    """Store the date of this entry, and count the stop before it, if there was one."""

    first_term: int  # the first one in which the proposer's process has seen a leader


class ExpiryClock:
    """The expiry clock of a group."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._stopped_us = self._offset_us = 0
        self._term = 0  # of the entry that wrote the record; 0: there is none
        self._command: Command | None = None
        self._first_term = self._last_term = 0  # in which this process has seen a leader

    def load(self) -> None:
        record = self._state.get(Table.CURRENT, _KEY) or bytes(_RECORD.size)
        self._stopped_us, self._offset_us, self._term = _RECORD.unpack(record)

    def read_us(self, time_us: int) -> int:
        return time_us + self._stopped_us

    def replicated_us(self, reading_us: int) -> int:
        """The replicated time at which the clock has this reading, unless the cluster stops."""
        return reading_us if reading_us >= NEVER_US else reading_us - self._stopped_us

    # --- the log ----------------------------------------------------------------------------------

    def begin_command(self, command: Command) -> None:
        """The next operations belong to this command."""
        self._command = command if command.stamp else None
        is_settled = command.stamp and command.term == self._term
        if is_settled and abs(_offset_us(command) - self._offset_us) > _MAX_DRIFT_US:
            self._save(command)

    def deadline_us(self, time_us: int, ttl_us: int) -> int:
        """The reading at which a time to live ends that begins with the present command."""
        if self._command and not self._term:
            self._save(self._command)
        return self.read_us(time_us) + ttl_us

    def record_date(self, asked: RecordDate) -> bool:
        """Carry out the operation; returns whether it has counted a stop."""
        command = self._command
        if command is None or not 0 < self._term < command.term:
            return False
        is_stop = self._term < asked.first_term
        if is_stop:
            self._stopped_us += max(0, _offset_us(command) - self._offset_us)
        self._save(command)
        return is_stop

    def _save(self, command: Command) -> None:
        self._offset_us, self._term = _offset_us(command), command.term
        record = _RECORD.pack(self._stopped_us, self._offset_us, self._term)
        self._state.put(Table.CURRENT, _KEY, record)

    # --- this process -----------------------------------------------------------------------------

    def note_leader(self, term: int) -> None:
        self._first_term, self._last_term = self._first_term or term, term

    @property
    def may_lag(self) -> bool:
        """Whether there may have been a stop that is not counted yet."""
        return 0 < self._term < (self._first_term or NEVER_US)

    def due(self) -> RecordDate | None:
        """The operation that the present term still needs, if any."""
        return RecordDate(self._first_term) if 0 < self._term < self._last_term else None


def _offset_us(command: Command) -> int:
    return int.from_bytes(command.stamp[:DATE_BYTES]) - command.time_us
