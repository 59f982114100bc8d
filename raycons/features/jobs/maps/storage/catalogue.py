"""The batches of a cluster, by their names.

raycons/batches/names/NAME    the identity of the batch with this name
raycons/batches/made/ID       its spec, written with the name; see `publishing`
raycons/batches/drafts/ID     a program stores the first inputs; ends with the program

`records` has the data of each.
"""

import secrets
from contextlib import suppress

import msgspec

from raycons.errors import Compacted, JobDeleted
from raycons.features.jobs.maps.storage.keys import DATA, DRAFTS, MADE, ROOT
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.kv.deferred import commit_uncounted
from raycons.features.kv.fencing import LeaseLike
from raycons.features.kv.handle import AsyncKv
from raycons.features.kv.parts import subfolders
from raycons.features.kv.transactions import Step
from raycons.runtime.client.names import quoted
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.state_machines.kv.commands import Txn

NAMES = ROOT + b"names/"


class BatchCatalog:
    """Finds, makes and deletes the batches of one cluster."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._kv: AsyncKv[bytes] = AsyncKv(client, "bytes")

    async def find(self, name: str) -> tuple[str, BatchSpec] | None:
        """The identity and the spec of the batch with this name."""
        id = await self._kv.get(_name_key(name))
        found = None if id is None else await self._kv.get(MADE + id)
        if id is None or found is None:
            return None
        return id.decode(), _decode_spec(found)

    async def begin_draft(self, lease: LeaseLike) -> BatchRecords:
        """Begin to store a batch, which is dropped if the lease ends before `commit_draft`."""
        id = secrets.token_urlsafe(9)
        await self._kv.put(DRAFTS + id.encode(), b"", lease=lease)
        return BatchRecords(self._client, id, is_draft=True)

    async def commit_draft(self, draft: BatchRecords, spec: BatchSpec) -> bool:
        """Make a batch of what was stored; returns False if another one has the name."""
        kv, id, name = self._kv, draft.id.encode(), _name_key(spec.name)
        txn = kv.txn().when(kv.key(name).version == 0, kv.key(DRAFTS + id).version > 0)
        txn.then(kv.op.put(name, id), kv.op.put(MADE + id, msgspec.msgpack.encode(spec)))
        done = await txn.then(kv.op.delete(DRAFTS + id)).otherwise(kv.op.get(DRAFTS + id)).commit()
        if not done.succeeded and done.results[0] is None:
            raise JobDeleted(
                "the program was unreachable for so long that its job was dropped: try again"
            )
        if done.succeeded:
            draft.end_draft()
        return done.succeeded

    async def all(self) -> dict[str, BatchSpec]:
        """The specs of all batches, by identity."""
        found = await self._kv.range(prefix=MADE)
        return {entry.key.removeprefix(MADE).decode(): _decode_spec(entry.value) for entry in found}

    async def delete(self, name: str, id: str) -> bool:
        """Delete the batch with this name and identity; returns whether it existed.

        The members free the space of its data afterwards.
        """
        kv, key = self._kv, _name_key(name)
        is_same = kv.key(key).value == id.encode()
        steps = kv.op.delete(key), kv.op.delete(MADE + id.encode()), self._delete_data(id.encode())
        txn = Txn((is_same.compare,), tuple(step.operation for step in steps), ())
        return await commit_uncounted(self._client, txn)

    async def delete_abandoned_drafts(self) -> int:
        """Delete the data of drafts whose programs have ended; returns their number."""
        return sum([await self._delete_draft(id) async for id in subfolders(self._kv, DATA)])

    async def keep_deleting_drafts(self) -> None:
        """Delete the data of each draft as soon as its program has ended."""
        while True:
            revision = (await self._kv.range(prefix=DRAFTS, limit=1, counted=False)).revision
            await self.delete_abandoned_drafts()
            with suppress(Compacted):
                async for change in self._kv.watch(DRAFTS, after=revision):
                    if change.value is None:
                        await self._delete_draft(change.key.removeprefix(DRAFTS))

    async def _delete_draft(self, id: bytes) -> bool:
        # Data is written only while one of these exists, and no identity is used twice.
        owners = tuple((self._kv.key(owner + id).version == 0).compare for owner in (MADE, DRAFTS))
        txn = Txn(owners, (self._delete_data(id).operation,), ())
        return await commit_uncounted(self._client, txn)

    def _delete_data(self, id: bytes) -> Step:
        return self._kv.op.delete_range(prefix=DATA + id + b"/")


def _name_key(name: str) -> bytes:
    return NAMES + quoted(name).encode()


def _decode_spec(data: bytes | None) -> BatchSpec:
    return msgspec.msgpack.decode(data or b"", type=BatchSpec)
