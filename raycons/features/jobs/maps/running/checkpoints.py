"""`raycons.current_unit()`: the unit that runs, and its checkpoint.

raycons/batches/data/ID/saved/UNIT    the last value that an attempt of the unit has saved

The input of a unit never changes, so an edited input has no checkpoint. A worker deletes the
checkpoint in the transaction that stores the unit's result.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgspec

from raycons.errors import BadArgument, ValueTooLarge
from raycons.features.jobs.maps.core.bitmaps import PAGE
from raycons.features.jobs.maps.core.blame import AttemptHistory
from raycons.features.jobs.maps.core.planner import Run
from raycons.features.jobs.maps.core.streaks import Streak
from raycons.features.jobs.maps.provenance import CodeVersionFence
from raycons.features.jobs.maps.storage.checkpoint_records import after_save
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.row_records import UnitRows
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.not_picklable import NotPicklable
from raycons.runtime.client.retrying import retry_until_served
from raycons.runtime.serialization.pickles import dumps, loads

HEAD_BYTES = 500  # of a stored checkpoint, besides its value


async def saved_in(records: BatchRecords, run: Run) -> int:
    """The set of the units that have saved something new in this run."""
    first, saved = run.page * PAGE, 0
    for unit in await records.checkpoints.units(first, first + PAGE):
        if run.units >> unit - first & 1:
            _, stored = await records.checkpoints.get(unit)
            saved |= (stored is not None and stored.is_new_in(run.number)) << unit - first
    return saved


@dataclass(eq=False)
class Checkpoints:
    """The checkpoints of the units of one run."""

    records: BatchRecords
    run: Run
    spec: BatchSpec
    fence: CodeVersionFence
    present: set[int]  # the units that have one
    # Takes whether there are failures. Raises if results cannot be trusted, and must not be stored.
    check: Callable[[bool], Awaitable[None]]
    streak: Streak | None = None

    def __post_init__(self) -> None:
        self.began_at = time.monotonic()  # of the run
        # For `RowUnit`, so that a small unit needs few requests:
        self.history: AttemptHistory | None = None  # of the page; read once in the run
        self.last_rows: dict[int, UnitRows] = {}  # by unit; stored together with its result

    async def load(self, unit: int) -> bytes | None:
        """The pickled checkpoint of a unit; None: it has none."""
        _, stored = await self.records.checkpoints.get(unit)
        return None if stored is None else stored.value

    async def save(self, unit: int, value: bytes) -> None:
        """Store a checkpoint, unless a later run has. Can be repeated; raises CodeChanged."""
        self.present.add(unit)
        version = msgspec.msgpack.encode(self.fence.version)
        while True:
            revision, before = await self.records.checkpoints.get(unit)
            after = after_save(before, value, self.run.number, version)
            if after is None or await self.fence.save(unit, after, revision):
                return


class _Attempt(NotPicklable):
    """What both faces of a unit share."""

    def __init__(self, client: BlockingClient, checkpoints: Checkpoints, offset: int) -> None:
        self._client = client
        self._checkpoints = checkpoints
        self._offset = offset
        self._unit = checkpoints.run.page * PAGE + offset

    @property
    def number(self) -> int:
        """The unit's number in the job, starting at 0. It never changes.

        It is the position of its input in the list. With `key=`, new and edited inputs get the
        next numbers instead.
        """
        return self._unit

    @property
    def attempt(self) -> int:
        """Which attempt this is, from 1. A death that does not count leaves it as it is."""
        return self._checkpoints.run.tries.get(self._offset, 0) + 1

    @property
    def checkpoint(self) -> Any:
        """What this attempt or an earlier one has saved last; None: nothing."""
        if self._unit not in self._checkpoints.present:
            return None
        pickled = self._client.run(
            lambda _: retry_until_served(partial(self._checkpoints.load, self._unit))
        )
        return None if pickled is None else loads(pickled)

    def _pickled(self, value: Any) -> bytes:
        try:
            pickled = dumps(value)
        except Exception as error:  # the user's classes may raise anything
            raise BadArgument(f"the checkpoint cannot be stored: {error}") from error
        limit = self._client.settings.max_value_bytes - HEAD_BYTES
        if len(pickled) > limit:
            raise ValueTooLarge(
                f"the checkpoint is {len(pickled):,} bytes, but the limit is {limit:,}: write it "
                "to a file, and save the file's name instead"
            )
        return pickled

    def _store(self, pickled: bytes) -> None:
        self._client.run(
            lambda _: retry_until_served(partial(self._checkpoints.save, self._unit, pickled))
        )

    def _display_name(self) -> str:
        return "its values, and call save() in the unit's own process"


class Unit(_Attempt):
    """The currently running unit of a job, as returned by `raycons.current_unit`."""

    def save(self, value: Any) -> None:
        """Save a checkpoint for the next attempt, and return once a majority has it on disk.

        Raises:
            ValueTooLarge: the value exceeds about 1 MB. The previous checkpoint is kept.
        """
        self._store(self._pickled(value))


class AsyncUnit(_Attempt):
    """The currently running unit of a job, as returned by `raycons.aio.current_unit`."""

    async def save(self, value: Any) -> None:
        """Save a checkpoint for the next attempt, and return once a majority has it on disk.

        Raises:
            ValueTooLarge: the value exceeds about 1 MB. The previous checkpoint is kept.
        """
        await asyncio.to_thread(self._store, self._pickled(value))


# The worker sets it for each call; the list has the offsets of the call's units.
running: ContextVar[tuple[BlockingClient, Checkpoints, list[int]] | None] = ContextVar("running")


def current_unit() -> Unit:
    """Return the running unit. Call this from a function that `cluster.map` runs.

    Raises:
        BadArgument: it was called outside a unit, or the job has a `batch_size`.
    """
    return Unit(*current_call())


def current_call() -> tuple[BlockingClient, Checkpoints, int]:
    """The arguments of `Unit` and `AsyncUnit` for the unit that runs; raises BadArgument."""
    if (found := running.get(None)) is None:
        raise BadArgument(
            "current_unit() works only in the function of a cluster.map, and only in the thread "
            "that runs it: pass the unit to other threads"
        )
    client, checkpoints, offsets = found
    if checkpoints.spec.has_rows:
        raise BadArgument("current_unit() is for map: map_batches saves its progress automatically")
    if checkpoints.spec.batch_size:
        raise BadArgument(
            "current_unit() cannot be used with batch_size, because each call then covers many "
            "units"
        )
    return client, checkpoints, offsets[0]
