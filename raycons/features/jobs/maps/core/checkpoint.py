"""The stored checkpoint of a unit, and which save may replace it.

Saves are ordered by the numbers of their runs, which begin with a revision of the store (`plans`).
So a worker that was given up for dead cannot replace what a later attempt has saved. The numbers of
attempts would tie, because many deaths cost none.
"""

import msgspec

from raycons.features.jobs.maps.core.bitmaps import from_bytes, to_bytes


class Checkpoint(msgspec.Struct, frozen=True, array_like=True):
    """What an attempt has saved. The numbers of runs are too large for the integers of msgpack."""

    saved_by: bytes  # the number of the last run that has saved
    changed_by: bytes  # that of the last run that has saved another value than it found
    version: bytes  # of the code that has saved it; see `provenance`
    value: bytes  # pickled

    def is_new_in(self, run_number: int) -> bool:
        """Whether this run has brought the unit forward."""
        return from_bytes(self.changed_by) == run_number


def after_save(
    before: Checkpoint | None, value: bytes, run_number: int, version: bytes = b""
) -> Checkpoint | None:
    """The checkpoint after a run has saved this value; None: a later run has saved before."""
    number = to_bytes(run_number)
    if before is not None and from_bytes(before.saved_by) > run_number:
        return None
    if before is not None and before.value == value:
        return Checkpoint(number, before.changed_by, version, value)
    return Checkpoint(number, number, version, value)
