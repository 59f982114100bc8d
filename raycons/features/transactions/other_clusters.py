"""The key-value store of another cluster as a participant.

    with raycons.transaction("prod", orders=orders_db, archive=raycons.connect("archive")) as t:
        t.archive.put("orders/42", b"sold")

A prepared part is a key that holds the writes. The entry that carries out the writes also deletes
this key, so they happen once. Nothing is locked meanwhile: the writes replace what others have
written.
"""

import time
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from raycons.consensus.commitment.recovery import Prepared
from raycons.errors import NotApplied, OutcomeUnknown, RayconsError
from raycons.features.api.handle import AsyncCluster, connect_cluster
from raycons.features.kv.entries import Key
from raycons.features.kv.handle import AsyncKv
from raycons.features.kv.transactions import Step, allow_on_full_disk
from raycons.features.transactions.participants import Away, Participant
from raycons.runtime.client.names import key_bytes
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.client.syncing import archived

ROOT = b"raycons/transactions/prepared/"


class PreparedWrites(msgspec.Struct, array_like=True):
    """What is stored of a prepared transaction."""

    at: float  # when it was prepared, in seconds since 1970
    writes: dict[bytes, bytes | None]  # None: delete the key


class OtherCluster(Participant):
    """Puts and deletes in another cluster."""

    def __init__(self, name: str, client: AsyncClient | None = None) -> None:
        """`client` is the user's; without it, the first use connects to the cluster `name`."""
        self.address = f"raycons/{name}"
        self._name = name
        self._client = client
        self._may_be_prepared = client is None
        self._own: AsyncCluster | None = None
        self._writes: dict[bytes, bytes | None] = {}

    def __reduce__(self) -> tuple[Any, ...]:
        return OtherCluster, (self._name,)

    def put(self, key: Key, value: bytes) -> None:
        """Set `key` to `value` with the commit."""
        self._writes[key_bytes(key)] = value

    def delete(self, key: Key) -> None:
        """Delete `key` with the commit."""
        self._writes[key_bytes(key)] = None

    async def has_written(self) -> bool:
        return bool(self._writes)

    async def prepare(self, name: str) -> None:
        self._may_be_prepared = True
        kv = await self._kv()
        part = msgspec.msgpack.encode(PreparedWrites(time.time(), self._writes))
        # The condition never holds. But if the cluster could not carry out what `commit` will
        # request, it already refuses here.
        txn = (
            kv.txn()
            .when(kv.key(ROOT + name.encode()).version < 0)
            .then(*_commit_steps(kv, name, self._writes))
        )
        if all(value is None for value in self._writes.values()):
            allow_on_full_disk(txn)
        try:
            await txn.otherwise(kv.op.put(ROOT + name.encode(), part)).commit()
        except OutcomeUnknown as error:
            raise Away(str(error)) from error
        await self._archived()

    async def commit(self, name: str) -> None:
        kv = await self._kv()
        try:
            stored = await kv.get(ROOT + name.encode())
            if stored is not None:
                writes = msgspec.msgpack.decode(stored, type=PreparedWrites).writes
                txn = kv.txn().when(kv.key(ROOT + name.encode()).version > 0)
                await txn.then(*_commit_steps(kv, name, writes)).commit()
        except (NotApplied, OutcomeUnknown) as error:
            raise Away(str(error)) from error
        await self._archived()

    async def roll_back(self, name: str) -> None:
        if not self._may_be_prepared:
            return
        kv = await self._kv()
        try:
            await kv.delete(ROOT + name.encode())
        except (NotApplied, OutcomeUnknown) as error:
            raise Away(str(error)) from error

    async def prepared(self) -> Sequence[Prepared]:
        found = await (await self._kv()).range(prefix=ROOT)
        return [
            Prepared(
                each.key.removeprefix(ROOT).decode(),
                time.time() - msgspec.msgpack.decode(each.value or b"", type=PreparedWrites).at,
            )
            for each in found
        ]

    async def close(self) -> None:
        own, self._own, self._client = self._own, None, None
        if own is not None:
            await own.close()

    async def _archived(self) -> None:
        """Wait until a vote or a commit survives the loss of that cluster's disks."""
        assert self._client is not None
        try:
            await archived(self._client)  # the caller limits the time
        except RayconsError as error:
            raise Away(str(error)) from error

    async def _kv(self) -> AsyncKv[bytes]:
        if self._client is None:
            try:
                self._own = await connect_cluster(self._name, None)
            except RayconsError as error:
                raise Away(str(error)) from error
            self._client = self._own.client
        return AsyncKv(self._client, "bytes")


def _commit_steps(
    kv: AsyncKv[bytes], name: str, writes: Mapping[bytes, bytes | None]
) -> list[Step]:
    """Carry out the writes, and delete what was prepared."""
    steps = [
        kv.op.delete(key) if value is None else kv.op.put(key, value)
        for key, value in writes.items()
    ]
    return [*steps, kv.op.delete(ROOT + name.encode())]
