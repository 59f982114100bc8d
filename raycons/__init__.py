"""Jobs, locks, schedules, queues and state inside Ray that outlive any process.

    import raycons

    cluster = raycons.start("prod", replicas=3)
    for square in cluster.map("squares", lambda n: n * n, range(10)):  # resumes after a crash
        print(square)
    with cluster.lock("reindex"):  # released if this process dies
        cluster.kv().put("jobs/42", b"done")  # on the disks of a majority when it returns

Ray actors replicate all of it by consensus, so no Redis or etcd has to run beside Ray.

This module exports every type that a program holds or catches. `raycons.aio` is the same interface
for asyncio, `raycons.errors` explains the exceptions, and `raycons.trace` draws what members do.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

import raycons.endings
import raycons.forks  # noqa: F401 - sees each fork from now on
from raycons import errors
from raycons.compatibility import importing
from raycons.compatibility.moved import MOVED
from raycons.errors import (
    BadArgument,
    BadHistory,
    BadValueType,
    BatchCancelled,
    BatchDeleted,
    ChangeInProgress,
    Closed,
    ClusterError,
    ClusterExists,
    ClusterHeld,
    ClusterLost,
    ClusterNotFound,
    CommitUnfinished,
    Compacted,
    ConfigurationChanged,
    Conflict,
    Deadlock,
    FutureRevision,
    GiveUp,
    InsideForkedProcess,
    InsideRayWorker,
    ItemFailed,
    LastVoter,
    LeaseEnded,
    LockLost,
    MembersMissing,
    NoRoom,
    NoSuchMember,
    NotApplied,
    NotHeld,
    OutcomeUnknown,
    Overloaded,
    PartlyCommitted,
    ProtocolMismatch,
    PythonMismatch,
    QueueEmpty,
    RayconsError,
    Refused,
    ResultGone,
    RetryAfter,
    SessionExpired,
    StoreCorrupt,
    StoreError,
    StoreFormatMismatch,
    StoreFull,
    StoreLocked,
    StoreReadOnly,
    TransportError,
    Unavailable,
    UnitFailed,
    Unreachable,
    Unsupported,
    ValueTooLarge,
    WrongEventLoop,
)
from raycons.version import __version__

importing.install()

if TYPE_CHECKING:
    from raycons import aio as aio
    from raycons import trace
    from raycons.batches.progress import Progress
    from raycons.client.blocking import Kv, Txn, Watch
    from raycons.client.blocking_locks import Election, Lease, Lock, RwLock
    from raycons.client.blocking_queues import Item, Items, Queue, Ticket
    from raycons.client.claimants import Claimant
    from raycons.client.codecs import ValueCodec
    from raycons.client.entries import Entries, Entry, Outcome
    from raycons.client.foreign import Unreadable
    from raycons.client.queues import FailedItem, Length, Queued, Schedule
    from raycons.client.queues.steps import QueueSteps
    from raycons.client.settings import ClientSettings
    from raycons.client.transactions import Condition, KeyOf, Step, Steps
    from raycons.client.watch import Change
    from raycons.cluster.backup import Backup
    from raycons.cluster.batches import FailedUnit
    from raycons.cluster.blocking import Cluster, clusters, connect, restore, start, stop
    from raycons.cluster.blocking_batches import Batch
    from raycons.cluster.blocking_steps import Once
    from raycons.cluster.limiters import Limiter, Reservation
    from raycons.cluster.listing import ClusterSummary
    from raycons.cluster.status import ClusterStatus, ReplicaStatus
    from raycons.config import MemberSettings, RaftSettings, Roles
    from raycons.consensus.commitment.recovery import Prepared
    from raycons.consensus.quorum import Flexible, Grid, Majority, QuorumSystem, Weighted
    from raycons.databases.interface import transact, transaction
    from raycons.databases.participants import Away, Participant
    from raycons.databases.passwords import WithPassword
    from raycons.databases.transaction import Transaction as Transaction
    from raycons.decree.blocking import Acceptor, Learner, Proposer, Synod, synod
    from raycons.decree.spec import AcceptorStatus
    from raycons.etcd.settings import EtcdSettings
    from raycons.programs.actors import DurableActor, DurableClass, durable
    from raycons.programs.listing import restart_actor
    from raycons.programs.maps import Map

# `Transaction` needs psycopg, which `from raycons import *` must not.
__all__ = [
    "Acceptor",
    "AcceptorStatus",
    "Away",
    "Backup",
    "BadArgument",
    "BadHistory",
    "BadValueType",
    "Batch",
    "BatchCancelled",
    "BatchDeleted",
    "Change",
    "ChangeInProgress",
    "Claimant",
    "ClientSettings",
    "Closed",
    "Cluster",
    "ClusterError",
    "ClusterExists",
    "ClusterHeld",
    "ClusterLost",
    "ClusterNotFound",
    "ClusterStatus",
    "ClusterSummary",
    "CommitUnfinished",
    "Compacted",
    "Condition",
    "ConfigurationChanged",
    "Conflict",
    "Deadlock",
    "DurableActor",
    "DurableClass",
    "Election",
    "Entries",
    "Entry",
    "EtcdSettings",
    "FailedItem",
    "FailedUnit",
    "Flexible",
    "FutureRevision",
    "GiveUp",
    "Grid",
    "InsideForkedProcess",
    "InsideRayWorker",
    "Item",
    "ItemFailed",
    "Items",
    "KeyOf",
    "Kv",
    "LastVoter",
    "Learner",
    "Lease",
    "LeaseEnded",
    "Length",
    "Limiter",
    "Lock",
    "LockLost",
    "Majority",
    "Map",
    "MemberSettings",
    "MembersMissing",
    "NoRoom",
    "NoSuchMember",
    "NotApplied",
    "NotHeld",
    "Once",
    "Outcome",
    "OutcomeUnknown",
    "Overloaded",
    "Participant",
    "PartlyCommitted",
    "Prepared",
    "Progress",
    "Proposer",
    "ProtocolMismatch",
    "PythonMismatch",
    "Queue",
    "QueueEmpty",
    "QueueSteps",
    "Queued",
    "QuorumSystem",
    "RaftSettings",
    "RayconsError",
    "Refused",
    "ReplicaStatus",
    "Reservation",
    "ResultGone",
    "RetryAfter",
    "Roles",
    "RwLock",
    "Schedule",
    "SessionExpired",
    "Step",
    "Steps",
    "StoreCorrupt",
    "StoreError",
    "StoreFormatMismatch",
    "StoreFull",
    "StoreLocked",
    "StoreReadOnly",
    "Synod",
    "Ticket",
    "TransportError",
    "Txn",
    "Unavailable",
    "UnitFailed",
    "Unreachable",
    "Unreadable",
    "Unsupported",
    "ValueCodec",
    "ValueTooLarge",
    "Watch",
    "Weighted",
    "WithPassword",
    "WrongEventLoop",
    "__version__",
    "clusters",
    "connect",
    "durable",
    "errors",
    "restart_actor",
    "restore",
    "start",
    "stop",
    "synod",
    "trace",
    "transact",
    "transaction",
]

# These names are imported at their first use. So programs that need only an exception or the
# simulator do not wait for the import of Ray, which takes most of a second, and a job without
# raycons's dependencies can import this package.
_LATE = {
    "raycons.batches.progress": ("Progress",),
    "raycons.client.blocking": ("Kv", "Txn", "Watch"),
    "raycons.client.blocking_locks": ("Election", "Lease", "Lock", "RwLock"),
    "raycons.client.blocking_queues": ("Item", "Items", "Queue", "Ticket"),
    "raycons.client.claimants": ("Claimant",),
    "raycons.client.codecs": ("ValueCodec",),
    "raycons.client.entries": ("Entries", "Entry", "Outcome"),
    "raycons.client.foreign": ("Unreadable",),
    "raycons.client.queues": ("FailedItem", "Length", "Queued", "Schedule"),
    "raycons.client.queues.steps": ("QueueSteps",),
    "raycons.client.settings": ("ClientSettings",),
    "raycons.client.transactions": ("Condition", "KeyOf", "Step", "Steps"),
    "raycons.client.watch": ("Change",),
    "raycons.cluster.backup": ("Backup",),
    "raycons.cluster.batches": ("FailedUnit",),
    "raycons.cluster.blocking": ("Cluster", "clusters", "connect", "restore", "start", "stop"),
    "raycons.cluster.blocking_batches": ("Batch",),
    "raycons.cluster.blocking_steps": ("Once",),
    "raycons.cluster.limiters": ("Limiter", "Reservation"),
    "raycons.cluster.listing": ("ClusterSummary",),
    "raycons.cluster.status": ("ClusterStatus", "ReplicaStatus"),
    "raycons.config": ("MemberSettings", "RaftSettings", "Roles"),
    "raycons.consensus.commitment.recovery": ("Prepared",),
    "raycons.consensus.quorum": ("Flexible", "Grid", "Majority", "QuorumSystem", "Weighted"),
    "raycons.databases.interface": ("transact", "transaction"),
    "raycons.databases.participants": ("Away", "Participant"),
    "raycons.databases.passwords": ("WithPassword",),
    "raycons.databases.transaction": ("Transaction",),
    "raycons.decree.blocking": ("Acceptor", "Learner", "Proposer", "Synod", "synod"),
    "raycons.decree.spec": ("AcceptorStatus",),
    "raycons.etcd.settings": ("EtcdSettings",),
    "raycons.programs.actors": ("DurableActor", "DurableClass", "durable"),
    "raycons.programs.listing": ("restart_actor",),
    "raycons.programs.maps": ("Map",),
}
_MODULE_OF = {name: module for module, names in _LATE.items() for name in names}
_LATE_MODULES = ("aio", "charts", "trace", "verify")


def __getattr__(name: str) -> Any:
    if name in _LATE_MODULES:
        return importlib.import_module(f"raycons.{name}")
    if name in _MODULE_OF:
        return getattr(importlib.import_module(_MODULE_OF[name]), name)
    if name in MOVED:
        return importing.resolve(name)
    raise AttributeError(f"module 'raycons' has no attribute {name!r}")
