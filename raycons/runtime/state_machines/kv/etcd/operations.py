"""Carries out the operations for clients of etcd."""

from dataclasses import dataclass, field
from itertools import islice

from raycons.runtime.state_machines.kv.commands import Compact, Failed, FailureCode
from raycons.runtime.state_machines.kv.coordination import GrantLease, RenewLeases, RevokeLease
from raycons.runtime.state_machines.kv.etcd.messages import (
    EtcdCompact,
    EtcdLeaseGrant,
    EtcdLeaseInspect,
    EtcdLeaseList,
    EtcdLeaseListResult,
    EtcdLeaseRenew,
    EtcdLeaseResult,
    EtcdLeaseRevoke,
    EtcdOperation,
    EtcdResult,
    EtcdTxn,
    InitRevision,
    RevisionResult,
)
from raycons.runtime.state_machines.kv.etcd.transactions import EtcdTransaction
from raycons.runtime.state_machines.kv.etcd.views import EtcdReads
from raycons.runtime.state_machines.kv.leases import LeaseTable
from raycons.runtime.state_machines.kv.mvcc.compaction import (
    Compaction,
    future_compaction_failure,
    repeated_compaction_failure,
)
from raycons.runtime.state_machines.kv.mvcc.ranges import PAIR_OVERHEAD_BYTES
from raycons.runtime.state_machines.kv.mvcc.versions import MvccStore
from raycons.runtime.state_machines.kv.settings import KeyValueSettings, invalid_failure

_MAX_TTL_US = 2**62  # so that the end of a lease fits 64 bits
_MAX_RENEWED = 1000  # leases in one command of a new leader


@dataclass(eq=False)
class EtcdOperations:
    """The operations of `messages`, on the same keys and leases as all others."""

    _versions: MvccStore
    _views: EtcdReads
    _leases: LeaseTable
    _compaction: Compaction
    _settings: KeyValueSettings
    _unrenewed: dict[int, int] = field(default_factory=dict)  # renewals when the leader changed

    def leader_changed(self) -> None:
        """Let `renewal` restart the time of every named lease, as a new leader of etcd does.

        A holder may have lost its gateway with the leader, and needs time to find another one.
        """
        self._unrenewed = {id: self._leases[id].renewals for id in self._leases.names}

    def renewal(self) -> RenewLeases | None:
        """For named leases without a renewal since the leader changed; the same until applied."""
        leases = self._leases
        self._unrenewed = {
            id: renewals
            for id, renewals in self._unrenewed.items()
            if id in leases and leases[id].renewals == renewals
        }
        first = tuple(islice(self._unrenewed, _MAX_RENEWED))
        return RenewLeases(first) if first else None

    def apply(self, asked: EtcdOperation, id: int, time_us: int) -> EtcdResult | Failed:
        """Carry out one operation; `id` is never used twice."""
        versions, leases = self._versions, self._leases
        match asked:
            case EtcdTxn():
                return EtcdTransaction(versions, self._views, leases, self._settings).apply(asked)
            case EtcdLeaseRenew():
                return self._renew(asked, time_us)
            case EtcdLeaseGrant():
                return self._grant(asked, id, time_us)
            case EtcdLeaseRevoke(name):
                lease = leases.id_by_name(name)
                leases.revoke(RevokeLease(lease), time_us)
                return EtcdLeaseResult(versions.revision, lease)
            case EtcdLeaseInspect():
                return self._inspect(asked, time_us)
            case EtcdLeaseList():
                return EtcdLeaseListResult(
                    versions.revision, tuple(map(leases.names.name_of, leases))
                )
            case EtcdCompact(revision):
                return self._compact(revision)
            case InitRevision():
                versions.revision = versions.revision or 1
                return RevisionResult(versions.revision)

    def _grant(self, asked: EtcdLeaseGrant, id: int, time_us: int) -> EtcdLeaseResult | Failed:
        if not asked.name or not -(2**63) <= asked.name < 2**63 or asked.ttl_us > _MAX_TTL_US:
            return invalid_failure(
                "the name of a lease and its time to live fit 64 bits, and are not 0"
            )
        if self._leases.id_by_name(asked.name):
            return Failed(FailureCode.LEASE_EXISTS, asked.name, "a lease has this name already")
        granted = self._leases.grant(GrantLease(asked.ttl_us, asked.owner), id, time_us)
        if isinstance(granted, Failed):
            return granted
        self._leases.names.add(id, asked.name)
        return EtcdLeaseResult(self._versions.revision, id, asked.ttl_us, asked.ttl_us)

    def _renew(self, asked: EtcdLeaseRenew, time_us: int) -> EtcdLeaseResult:
        id = self._leases.id_by_name(asked.name)
        if not id or asked.lease not in (0, id):
            return EtcdLeaseResult(self._versions.revision, 0)
        self._leases.renew(RenewLeases((id,)), time_us)
        ttl_us = self._leases[id].ttl_us
        return EtcdLeaseResult(self._versions.revision, id, ttl_us, ttl_us)

    def _inspect(self, asked: EtcdLeaseInspect, time_us: int) -> EtcdLeaseResult | Failed:
        versions = self._versions
        id = self._leases.id_by_name(asked.name)
        if not id:
            return EtcdLeaseResult(versions.revision, 0)
        keys: list[bytes] = []
        room_bytes = self._settings.max_value_bytes
        for key in versions.attachments.keys_of_lease(id) if asked.keys else ():
            room_bytes -= len(key) + PAIR_OVERHEAD_BYTES
            if room_bytes < 0:
                bound = self._settings.max_value_bytes
                text = f"the keys of the lease have more than {bound} bytes: read them as a range"
                return Failed(FailureCode.ANSWER_TOO_LARGE, bound, text)
            if not versions.has_deferred_work or versions.record(key) is not None:
                keys.append(key)
        lease = self._leases[id]
        left_us = max(0, lease.ends_us - time_us)
        return EtcdLeaseResult(versions.revision, id, lease.ttl_us, left_us, tuple(keys))

    def _compact(self, revision: int) -> RevisionResult | Failed:
        now, oldest = self._versions.revision, self._views.oldest_revision
        if revision > now:
            return future_compaction_failure(revision, now)
        if revision < 0 or (oldest and revision <= oldest):
            return repeated_compaction_failure(oldest)
        self._views.raise_floor(revision)
        if revision - 1 > self._versions.compacted:
            self._compaction.compact(Compact(revision - 1))
        return RevisionResult(now)
