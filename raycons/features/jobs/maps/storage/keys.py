"""The keys of a batch, in the cluster's key-value store.

raycons/batches/made/ID              the spec; see `catalogue`
raycons/batches/data/ID/in/UNIT      the inputs from this unit on
raycons/batches/data/ID/marks/UNIT   their digests; see `inputs.digests`
raycons/batches/data/ID/keyed        it got keys later; whether all digests have them; see `keying`
raycons/batches/data/ID/keys/UNIT    their keys, for people; see `encoding`
raycons/batches/data/ID/contents/UNIT   digests of the files of some units; see `inputs.contents`
raycons/batches/data/ID/pages/PAGE   the units of a page with a result; see `bitmaps`
raycons/batches/data/ID/summary      the sums of the finished pages; see `summing`
raycons/batches/data/ID/out/UNIT     the results from this unit on
raycons/batches/data/ID/errors/PAGE  the groups of a page's failures; see `error_records`
raycons/batches/data/ID/retrying     the units of a `retry` that has not ended; see `failures`
raycons/batches/data/ID/origins/PAGE/REVISION   who has stored which results; see `origin_records`
raycons/batches/data/ID/latest       the page that has got results last
raycons/batches/data/ID/code         the versions of the function; see `provenance`
raycons/batches/data/ID/pace         the speed, and why it is 0 if there is a reason
raycons/batches/data/ID/timeline     the units that have ended, over time; see `timelines`
raycons/batches/data/ID/pause        the error for which it was paused last; see `pauses`
raycons/batches/data/ID/planner      written by each new planner, for its revision; see `plans`
raycons/batches/data/ID/plans/PAGE   the attempts, deaths and runs of a page; see `plans`
raycons/batches/data/ID/ended        the last Ray job whose program has ended its Ray; see `plans`
raycons/batches/data/ID/runs/NUMBER  the status of a run that is not over quickly; see `runs`
raycons/batches/data/ID/limit        how many units each run may keep; see `stealing`
raycons/batches/data/ID/saved/UNIT   the checkpoint of a unit; see `checkpoints`
raycons/batches/data/ID/rows/UNIT    the rows of a unit, if the batch has an output; see `rows`
raycons/batches/data/ID/totals, end  their sums; and those that the last step has found
raycons/batches/data/ID/long/TOKEN/N a part of a value that exceeds the limit
raycons/batches/readers/ID/LEASE     a program reads more inputs; see `leased_keys`
raycons/batches/waiters/ID/LEASE     a program waits for it, and it is not detached
raycons/batches/borrowers/ID/LEASE   a worker has a stock of permits; see `running.permits`
raycons/batches/recalls/ID           for some seconds: the workers are about to be killed
raycons/batches/lenders/TOKEN/LEASE  a worker waits, and lends its CPU; see `running.cpu_loans`

Each write of data requires the draft or the spec in the same transaction. So nothing arrives
late for a batch that was deleted, and another one of the same name has another identity.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from raycons.errors import Compacted, JobDeleted
from raycons.features.kv.entries import Entry, Outcome
from raycons.features.kv.handle import AsyncKv
from raycons.features.kv.transactions import Condition, Step
from raycons.runtime.client.shell import AsyncClient

if TYPE_CHECKING:  # every program imports this module, for backups
    from raycons.features.jobs.maps.storage.spec import BatchSpec

ROOT = b"raycons/batches/"
MADE = ROOT + b"made/"
DRAFTS = ROOT + b"drafts/"
DATA = ROOT + b"data/"
READERS = ROOT + b"readers/"
WAITERS = ROOT + b"waiters/"
BORROWERS = ROOT + b"borrowers/"
RECALLS = ROOT + b"recalls/"
LENDERS = ROOT + b"lenders/"

CHECK_S = 5.0  # the time without a result after which a reader checks that the batch exists


class BatchKeys:
    """Reads and writes the keys of one batch."""

    def __init__(self, client: AsyncClient, id: str, *, is_draft: bool) -> None:
        self.id = id
        self.kv: AsyncKv[bytes] = AsyncKv(client, "bytes")
        self.data = DATA + id.encode() + b"/"
        self.owner = (DRAFTS if is_draft else MADE) + id.encode()  # the draft, or the spec
        self.check_s = CHECK_S

    def unit_key(self, kind: str, unit: int) -> bytes:
        """The key of a unit, a page or a run."""
        return self.data + f"{kind}/{unit:012d}".encode()

    def end_draft(self) -> None:
        self.owner = MADE + self.id.encode()

    async def write(self, steps: Iterable[Step]) -> int:
        """Take these steps; returns the revision. Raises JobDeleted."""
        kv = self.kv
        done = await kv.txn().when(kv.key(self.owner).version > 0).then(*steps).commit()
        if not done.succeeded:
            raise self.deleted_error()
        return done.revision

    async def write_if(
        self, conditions: Iterable[Condition], steps: Iterable[Step], *otherwise: Step
    ) -> Outcome[bytes]:
        """Take these steps if the conditions hold. Raises JobDeleted.

        If they don't, the results are those of the owner's key and of the reads in `otherwise`.
        """
        kv = self.kv
        txn = kv.txn().when(kv.key(self.owner).version > 0, *conditions).then(*steps)
        done = await txn.otherwise(kv.op.get(self.owner), *otherwise).commit()
        if not done.succeeded and done.results[0] is None:
            raise self.deleted_error()
        return done

    async def replace_spec(
        self,
        spec: BatchSpec,
        revision: int,
        conditions: Iterable[Condition] = (),
        steps: Iterable[Step] = (),
    ) -> bool:
        """Store a spec and take the steps, if `revision` has stored the present one."""
        kv = self.kv
        txn = kv.txn().when(*conditions, kv.key(self.owner).mod_revision == revision)
        txn.then(*steps, kv.op.put(self.owner, msgspec.msgpack.encode(spec)))
        return (await txn.commit()).succeeded

    async def store(self, name: bytes, value: object) -> None:
        """Store a value as msgpack, under a name among the batch's data. Raises JobDeleted."""
        await self.write([self.kv.op.put(self.data + name, msgspec.msgpack.encode(value))])

    async def load[T](self, name: bytes, kind: type[T]) -> T | None:
        """The last value that `store` has got for this name."""
        found = await self.kv.get(self.data + name)
        return None if found is None else msgspec.msgpack.decode(found, type=kind)

    async def last_entry(self, kind: str, first: int, last: int) -> Entry[bytes] | None:
        """The entry with the highest unit from `first` to `last`."""
        start, end = self.unit_key(kind, first), self.unit_key(kind, last + 1)
        found = await self.kv.range(start=start, end=end, limit=1, descending=True, counted=False)
        return found[0] if found else None

    def deleted_error(self) -> JobDeleted:
        """The error for data that is missing."""
        return JobDeleted(f"the job with ID {self.id} was deleted")

    async def wait_for_change(self, key: bytes, revision: int) -> bool:
        """Wait until a key changes after this revision; False: some seconds have passed without."""
        with suppress(Compacted):
            async for _ in self.kv.watch(key=key, after=revision, timeout=self.check_s):
                return True
        return False


class Records:
    """One kind of a batch's data."""

    def __init__(self, keys: BatchKeys) -> None:
        self._keys, self._kv = keys, keys.kv


def unit_of_key(key: bytes) -> int:
    """The inverse of `BatchKeys.unit_key`."""
    return int(key.rpartition(b"/")[2])
