"""The operations that set or delete keys outside of a transaction, each at its own revision."""

from dataclasses import dataclass

from raycons.runtime.state_machines.kv.claim_operations import ClaimOperations
from raycons.runtime.state_machines.kv.commands import (
    Append,
    CompareAndSwap,
    Delete,
    DeleteDeferred,
    DeleteDone,
    Failed,
    KeyValue,
    PutDone,
    SwapDone,
)
from raycons.runtime.state_machines.kv.coordination import (
    Increment,
    Incremented,
    PutAttached,
    WriteWithTtl,
)
from raycons.runtime.state_machines.kv.leases import LeaseTable
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.state_machines.kv.records import HEADER_BYTES
from raycons.runtime.state_machines.kv.settings import (
    KeyValueSettings,
    appended_value,
    incremented_value,
    invalid_failure,
    validate_pair,
    validate_span,
)


@dataclass(eq=False)
class WriteOperations:
    """Checks and carries out such operations."""

    _versions: MvccStore
    _leases: LeaseTable
    _claiming: ClaimOperations
    _settings: KeyValueSettings

    def put(self, key: bytes, value: bytes) -> PutDone | Failed:
        refused = validate_pair(self._settings, key, value)
        if refused is not None:
            return refused
        versions = self._versions
        versions.revision += 1
        versions.put(key, value, versions.revision)
        return PutDone(versions.revision)

    def _replace(self, key: bytes, old: KeyValue | None, value: bytes) -> PutDone | Failed:
        """Set a key to its changed value; it keeps its lease or time to live."""
        # A deleted key may still have an attachment, which is removed later (`range_deletions`).
        attachment = None if old is None else self._versions.attachments.preserved(key)
        done = self.put(key, value)
        if attachment is not None and isinstance(done, PutDone):
            self._versions.attachments.attach(*attachment)
        return done

    def change_with_ttl(
        self, asked: WriteWithTtl, time_us: int
    ) -> Incremented | PutDone | SwapDone | Failed:
        """Change a key that is deleted after a time, if the claims are granted."""
        if asked.ttl_us < 1:
            return invalid_failure("a time to live is above 0")
        done = self._claiming.validate_held(asked.claims) or self.change(asked.operation)
        attachments, key = self._versions.attachments, asked.operation.key
        failed = isinstance(done, Failed) or (isinstance(done, SwapDone) and not done.succeeded)
        if not failed and attachments.preserved(key) is None:
            ends_us = self._leases.expiry_clock.deadline_us(time_us, asked.ttl_us)
            attachments.attach(key, ends_us=ends_us)
        return done

    def change(
        self, asked: Increment | Append | CompareAndSwap
    ) -> Incremented | PutDone | SwapDone | Failed:
        """Give a key a value that depends on its present one."""
        if isinstance(asked, CompareAndSwap):
            return self.swap(asked)
        pair = self._versions.get(asked.key)
        held = None if pair is None else pair.value
        if isinstance(asked, Append):
            longer = appended_value(self._settings, asked, held)
            return longer if isinstance(longer, Failed) else self._replace(asked.key, pair, longer)
        total = incremented_value(asked, held)
        if isinstance(total, Failed):
            return total
        done = self._replace(asked.key, pair, b"%d" % total)
        return done if isinstance(done, Failed) else Incremented(done.revision, total)

    def attach(self, asked: PutAttached, time_us: int) -> PutDone | Failed:
        """Set a key that is deleted with a lease, or after a time."""
        refused = self._leases.validate_attachment(asked)
        if refused is not None:
            return refused
        key = asked.put.key
        done = self.put(key, asked.put.value)
        if isinstance(done, PutDone):
            ends_us = asked.ttl_us and self._leases.expiry_clock.deadline_us(time_us, asked.ttl_us)
            self._versions.attachments.attach(key, lease=asked.lease, ends_us=ends_us)
        return done

    def delete(self, asked: Delete) -> DeleteDone | DeleteDeferred | Failed:
        refused = validate_span(asked.key, asked.end)
        if refused is not None:
            return refused
        versions = self._versions
        done = versions.delete_all(asked, versions.revision, versions.revision + 1)
        versions.revision = done.revision
        return done

    def swap(self, asked: CompareAndSwap) -> SwapDone | Failed:
        """Set a key if it has the expected value."""
        refused = validate_pair(self._settings, asked.key, asked.value)
        if refused is not None:
            return refused
        versions = self._versions
        record = versions.record(asked.key)
        if asked.expect != (None if record is None else record[HEADER_BYTES:]):
            return SwapDone(versions.revision, False)
        versions.revision += 1
        versions.put(asked.key, asked.value, versions.revision)
        return SwapDone(versions.revision, True)
