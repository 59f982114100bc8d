"""The deciding cluster's own key-value store in a transaction: `t.kv`.

It needs no vote. Its writes are part of the log entry that holds the decision, so they happen if
and only if that entry commits the transaction. The entry also requires that the keys which the
transaction has read are unchanged. Other clusters take part like databases (`other_clusters`).
"""

from raycons.features.kv.blocking import Kv
from raycons.features.kv.entries import Entry, Key
from raycons.features.kv.handle import AsyncKv
from raycons.features.kv.transactions import Condition, Step
from raycons.runtime.client.names import key_bytes


class WriteBuffer:
    """What a transaction reads and writes in the cluster. Nothing is written before its end."""

    def __init__(self, kv: Kv[bytes] | AsyncKv[bytes]) -> None:
        self._key = kv.key
        self._op = kv.op
        self._written: dict[bytes, tuple[Step, bytes | None]] = {}  # by key: the last write of it
        self._read: dict[bytes, Condition] = {}  # by key: that it is unchanged

    def put(self, key: Key, value: bytes) -> None:
        """Set `key` to `value` with the commit."""
        self._written[key_bytes(key)] = self._op.put(key, value), value

    def delete(self, key: Key) -> None:
        """Delete `key` with the commit."""
        self._written[key_bytes(key)] = self._op.delete(key), None

    @property
    def steps(self) -> list[Step]:
        """The writes, for the deciding entry."""
        return [step for step, _ in self._written.values()]

    @property
    def conditions(self) -> list[Condition]:
        """What has to hold when the transaction is decided."""
        return [*self._read.values()]

    def _track_read(self, key: Key, entry: Entry[bytes] | None) -> bytes | None:
        """Require that `key` remains as it was read."""
        revision = 0 if entry is None else entry.mod_revision
        self._read.setdefault(key_bytes(key), self._key(key).mod_revision == revision)
        return None if entry is None else entry.value


class KeyValue(WriteBuffer):
    """`t.kv` of `raycons.transaction`."""

    def __init__(self, kv: Kv[bytes]) -> None:
        super().__init__(kv)
        self._kv = kv

    def get(self, key: Key) -> bytes | None:
        """The value of `key`, or None. If another program changes it, the commit fails."""
        if key_bytes(key) in self._written:
            return self._written[key_bytes(key)][1]
        return self._track_read(key, self._kv.get_entry(key))


class AsyncKeyValue(WriteBuffer):
    """`t.kv` of `raycons.aio.transaction`."""

    def __init__(self, kv: AsyncKv[bytes]) -> None:
        super().__init__(kv)
        self._kv = kv

    async def get(self, key: Key) -> bytes | None:
        """The value of `key`, or None. If another program changes it, the commit fails."""
        if key_bytes(key) in self._written:
            return self._written[key_bytes(key)][1]
        return self._track_read(key, await self._kv.get_entry(key))
