"""Which calls a member must not run: those that an operator has dropped, or may still drop.

A `Skip` comes later in the log than its call. So every member that could run the call must look
ahead first. An operator can drop a call only while all replicas have stopped at it, which leaves
these cases:

- A member that has stopped there remembers this in a file, and stops there after each restart. It
  continues once it has seen the `Skip`.
- To run the call after all, it first puts a marker into the log, and looks ahead as far as that.
- A member that joins later runs nothing until it has seen the entry that adds it to the cluster,
  and so every `Skip` before that entry.
- A backup or a transfer has the journal, but not the entries after it. So the call's own record
  says that it was dropped, or else the next one that the member writes.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from raycons.runtime.objects.process.host import FINISHED, Host
from raycons.runtime.state_machines.journal import Record
from raycons.runtime.state_machines.kv.decoding import MAX_PER_STEP
from raycons.runtime.state_machines.kv.objects import Checkpoint, ObjectOperation, Skip


class Skips:
    """What one member knows about dropped calls."""

    def __init__(self, host: Host) -> None:
        self.ids: set[int] = set()
        self.unrecorded: set[int] = set()  # those that the journal does not name yet
        self._host = host

    def load(self, records: Iterable[Record]) -> None:
        """The member has another journal."""
        recorded: set[int] = set()
        for record in records:
            recorded.update(record.dropped)
            if type(skip := record.operations[0]) is Skip:
                recorded.add(skip.id)
        self.ids |= recorded
        self.unrecorded = {id for id in self.ids - recorded if id > 0}

    def recorded_in(self, record: Record) -> Record:
        """The next record of the journal, with the calls that this one must name."""
        end = record.id + len(record.operations)  # a snapshot may replace an earlier record
        dropped = tuple(sorted(id for id in self.unrecorded if id < end))
        self.unrecorded -= {*dropped}
        return replace(record, dropped=dropped)

    def stops_in(self, first: int, count: int = MAX_PER_STEP) -> bool:
        """Whether the member stops at one of these consecutive ids."""
        stops = self._host.stops
        return bool(stops) and any(
            first <= id < first + count and id not in self.ids for id in [*stops]
        )

    def look_ahead(self, later: Iterable[ObjectOperation], passed: int) -> bool:
        """Note the operations after `passed`, the last that the copy includes.

        Returns whether any member has applied the call at which this one has still stopped.
        """
        host, applied = self._host, self._host.progress[FINISHED]
        for operation in later:
            if isinstance(operation, Checkpoint):
                applied = max(applied, operation.applied)
            elif type(operation) is Skip and operation.id > 0 and operation.id not in self.ids:
                self.ids.add(operation.id)
                self.unrecorded.add(operation.id)
        for id in [*host.stops]:
            if id in self.ids:
                host.note_dropped(id)
            if id <= passed or id in self.ids:
                del host.stops[id]
        return (stopped := host.stopped) is not None and applied >= stopped.id
