"""The operations that set or delete keys outside of a transaction, each at its own revision."""

from __future__ import annotations

from raycons.machines.kv.claiming import Claiming
from raycons.machines.kv.commands import (
    Append,
    Delete,
    DeleteDone,
    Erasing,
    Failed,
    KeyValue,
    PutDone,
    Swap,
    SwapDone,
)
from raycons.machines.kv.coordination import Add, Added, Attach, Expiring
from raycons.machines.kv.leases import Leases
from raycons.machines.kv.mvcc.versions import Versions
from raycons.machines.kv.settings import (
    KeyValueSettings,
    added,
    invalid,
    joined,
    refused_pair,
    refused_span,
)


class Writes:
    """Checks and carries out such operations."""

    def __init__(
        self, versions: Versions, leases: Leases, claiming: Claiming, settings: KeyValueSettings
    ) -> None:
        self._versions = versions
        self._leases = leases
        self._claiming = claiming
        self._settings = settings

    def put(self, key: bytes, value: bytes) -> PutDone | Failed:
        """Set a key."""
        refused = refused_pair(self._settings, key, value)
        if refused is not None:
            return refused
        versions = self._versions
        versions.revision += 1
        versions.put(key, value, versions.revision)
        return PutDone(versions.revision)

    def _replace(self, key: bytes, old: KeyValue | None, value: bytes) -> PutDone | Failed:
        """Set a key to its changed value; it keeps its lease or time to live."""
        # A deleted key may still have a bond, which is removed later (`erasures`).
        bond = None if old is None else self._versions.bonds.kept(key)
        done = self.put(key, value)
        if bond is not None and isinstance(done, PutDone):
            self._versions.bonds.tie(*bond)
        return done

    def change_for(self, asked: Expiring, time_us: int) -> Added | PutDone | SwapDone | Failed:
        """Change a key that is deleted after a time, if the claims are granted."""
        if asked.ttl_us < 1:
            return invalid("a time to live is above 0")
        done = self._claiming.refuse_unheld(asked.claims) or self.change(asked.operation)
        bonds, key = self._versions.bonds, asked.operation.key
        failed = isinstance(done, Failed) or (isinstance(done, SwapDone) and not done.succeeded)
        if not failed and bonds.kept(key) is None:
            bonds.tie(key, ends_us=time_us + asked.ttl_us)
        return done

    def change(self, asked: Add | Append | Swap) -> Added | PutDone | SwapDone | Failed:
        """Give a key a value that depends on its present one."""
        match asked:
            case Add():
                return self._add(asked)
            case Append():
                return self._append(asked)
            case Swap():
                return self._swap(asked)

    def _append(self, asked: Append) -> PutDone | Failed:
        pair = self._versions.get(asked.key)
        longer = joined(self._settings, asked, None if pair is None else pair.value)
        return longer if isinstance(longer, Failed) else self._replace(asked.key, pair, longer)

    def attach(self, asked: Attach, time_us: int) -> PutDone | Failed:
        """Set a key that is deleted with a lease, or after a time."""
        refused = self._leases.refuse_bond(asked)
        if refused is not None:
            return refused
        key = asked.put.key
        done = self.put(key, asked.put.value)
        if isinstance(done, PutDone):
            ends_us = time_us + asked.ttl_us if asked.ttl_us else 0
            self._versions.bonds.tie(key, lease=asked.lease, ends_us=ends_us)
        return done

    def _add(self, asked: Add) -> Added | Failed:
        pair = self._versions.get(asked.key)
        total = added(asked, None if pair is None else pair.value)
        if isinstance(total, Failed):
            return total
        done = self._replace(asked.key, pair, b"%d" % total)
        return done if isinstance(done, Failed) else Added(done.revision, total)

    def delete(self, asked: Delete) -> DeleteDone | Erasing | Failed:
        """Delete a key, or a range."""
        refused = refused_span(asked.key, asked.end)
        if refused is not None:
            return refused
        versions = self._versions
        done = versions.delete_all(asked, versions.revision, versions.revision + 1)
        versions.revision = done.revision
        return done

    def _swap(self, asked: Swap) -> SwapDone | Failed:
        refused = refused_pair(self._settings, asked.key, asked.value)
        if refused is not None:
            return refused
        pair = self._versions.get(asked.key)
        if asked.expect != (None if pair is None else pair.value):
            return SwapDone(self._versions.revision, False)
        self.put(asked.key, asked.value)
        return SwapDone(self._versions.revision, True)
