"""Raft and Paxos as Ray actors.

Run them, break them and measure them, on a laptop or a cluster, and build on them.

    import raycons

    with raycons.lab.Experiment("raft", replicas=5, backend="ray") as x:
        x.kill(x.leader)
        x.run(1)
    print(x.elections())

Keys, locks, queues and jobs that resume are built on the same consensus protocols:

    cluster = raycons.start("prod", replicas=3)
    for square in cluster.map("squares", lambda n: n * n, range(10)):  # resumes after a crash
        print(square)
    with cluster.lock("reindex"):  # released if this process dies
        cluster.kv().put("jobs/42", b"done")  # on the disks of a majority when it returns

A job needs only these names, and reaches each feature through a method of `Cluster`:

    the cluster:     start, connect, stop, Cluster
    parallel maps:   Job, Progress, FailedUnit, Unit, current_unit, files, File
    tables:          FileJob, FailedRow, preview
    retries:         GiveUp, RetryAfter, ErrorGroup
    queues:          Queue, Item
    coordination:    Lock, Limiter
    state:           Kv, Once, durable
    errors:          RayconsError, UnitFailed, Unavailable, OutcomeUnknown

The other names, by feature:

    maps:            Files, RunningUnit, Durations, UnitError
    queues:          Items, Ticket, Queued, FailedItem, Schedule, Length, QueueSteps, QueuePage,
                     QueueStats, QueueConsumer
    locks:           RwLock, Election, Lease, Claimant
    rate limits:     Reservation, LimitPage, LimitStats
    keys:            Entry, Entries, Txn, Condition, KeyOf, Step, Steps, Outcome, Watch, Change,
                     ValueCodec, Unreadable
    durable actors:  DurableActor, DurableClass, Map, restart_actor
    databases:       transaction, transact, Transaction, Participant, Prepared, Away, WithPassword
    clusters:        clusters, ClusterSummary, restore, Backup
    status:          ClusterStatus, ReplicaStatus, ArchiveStatus, ElectionWon, RoleChange
    settings:        ArchiveSettings, ClientSettings, EtcdSettings, MemberSettings, RaftSettings,
                     Roles
    Paxos:           synod, Synod, Proposer, Acceptor, AcceptorStatus, Learner, QuorumSystem,
                     Majority, Flexible, Grid, Weighted
    former names:    Batch, FileBatch

All exceptions are exported here, too, and `raycons.errors` explains them. `raycons.aio` is the same
interface for asyncio, and `raycons.trace` draws what members do.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

import raycons.exit_hooks
import raycons.forks  # noqa: F401 - sees each fork from now on
from raycons import errors
from raycons.compatibility import importing
from raycons.compatibility.moved import MOVED
from raycons.errors import (
    ArchiveCorrupt,
    ArchiveError,
    ArchiveHeld,
    BadArgument,
    BadHistory,
    BadValueType,
    BatchCancelled,
    BatchDeleted,
    BatchPaused,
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
    FileChanged,
    FileDamaged,
    FileUnreachable,
    FutureRevision,
    GiveUp,
    InsideForkedProcess,
    InsideRayWorker,
    ItemFailed,
    JobCancelled,
    JobDeleted,
    JobPaused,
    LastVoter,
    LeaseEnded,
    LockLost,
    MembersMissing,
    NoRoom,
    NoSuchMember,
    NotApplied,
    NotHeld,
    OutcomeUnknown,
    OutputUnreachable,
    Overloaded,
    PartlyCommitted,
    ProtocolMismatch,
    PythonMismatch,
    QueueEmpty,
    RayconsError,
    Refused,
    ResultGone,
    RetryAfter,
    RowsFailed,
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
    from raycons import lab as lab
    from raycons import trace
    from raycons.actors.handles import DurableActor, DurableClass, durable
    from raycons.actors.listing import restart_actor
    from raycons.actors.maps import Map
    from raycons.api.blocking import Cluster, clusters, connect, restore, start, stop
    from raycons.archive.settings import ArchiveSettings
    from raycons.backups.saving import Backup
    from raycons.batches.blocking import Batch, Job
    from raycons.batches.core.durations import Durations
    from raycons.batches.errors import UnitError
    from raycons.batches.handle import FailedUnit
    from raycons.batches.progress import Progress
    from raycons.batches.running.checkpoints import Unit, current_unit
    from raycons.batches.running_units import RunningUnit
    from raycons.client.settings import ClientSettings
    from raycons.cluster.listing import ClusterSummary
    from raycons.cluster.status import ArchiveStatus, ClusterStatus, ReplicaStatus
    from raycons.config import MemberSettings, RaftSettings, Roles
    from raycons.consensus.commitment.recovery import Prepared
    from raycons.consensus.quorum import Flexible, Grid, Majority, QuorumSystem, Weighted
    from raycons.databases.interface import transact, transaction
    from raycons.databases.participants import Away, Participant
    from raycons.databases.passwords import WithPassword
    from raycons.databases.transaction import Transaction as Transaction
    from raycons.decree.blocking import Acceptor, Learner, Proposer, Synod, synod
    from raycons.decree.spec import AcceptorStatus
    from raycons.error_groups import ErrorGroup
    from raycons.etcd.settings import EtcdSettings
    from raycons.kv.blocking import Kv, Txn, Watch
    from raycons.kv.entries import Entries, Entry, Outcome
    from raycons.kv.transactions import Condition, KeyOf, Step, Steps
    from raycons.kv.watch import Change
    from raycons.limiters.handles import Limiter, Reservation
    from raycons.limiters.stats import LimitPage, LimitStats
    from raycons.locks.blocking import Election, Lease, Lock, RwLock
    from raycons.locks.claimants import Claimant
    from raycons.member.monitoring.report import ElectionWon, RoleChange
    from raycons.queues import FailedItem, Length, Queued, Schedule
    from raycons.queues.blocking import Item, Items, Queue, Ticket
    from raycons.queues.stats import QueueConsumer, QueuePage, QueueStats
    from raycons.queues.steps import QueueSteps
    from raycons.serialization.codecs import ValueCodec
    from raycons.serialization.unreadable import Unreadable
    from raycons.shards.blocking import FileBatch, FileJob
    from raycons.shards.core.format import FailedRow
    from raycons.shards.preview import preview
    from raycons.sources.file import File
    from raycons.sources.listing import Files, files
    from raycons.steps.blocking import Once

# `Transaction` needs psycopg, which `from raycons import *` must not.
__all__ = [
    "Acceptor",
    "AcceptorStatus",
    "ArchiveCorrupt",
    "ArchiveError",
    "ArchiveHeld",
    "ArchiveSettings",
    "ArchiveStatus",
    "Away",
    "Backup",
    "BadArgument",
    "BadHistory",
    "BadValueType",
    "Batch",
    "BatchCancelled",
    "BatchDeleted",
    "BatchPaused",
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
    "Durations",
    "Election",
    "ElectionWon",
    "Entries",
    "Entry",
    "ErrorGroup",
    "EtcdSettings",
    "FailedItem",
    "FailedRow",
    "FailedUnit",
    "File",
    "FileBatch",
    "FileChanged",
    "FileDamaged",
    "FileJob",
    "FileUnreachable",
    "Files",
    "Flexible",
    "FutureRevision",
    "GiveUp",
    "Grid",
    "InsideForkedProcess",
    "InsideRayWorker",
    "Item",
    "ItemFailed",
    "Items",
    "Job",
    "JobCancelled",
    "JobDeleted",
    "JobPaused",
    "KeyOf",
    "Kv",
    "LastVoter",
    "Learner",
    "Lease",
    "LeaseEnded",
    "Length",
    "LimitPage",
    "LimitStats",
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
    "OutputUnreachable",
    "Overloaded",
    "Participant",
    "PartlyCommitted",
    "Prepared",
    "Progress",
    "Proposer",
    "ProtocolMismatch",
    "PythonMismatch",
    "Queue",
    "QueueConsumer",
    "QueueEmpty",
    "QueuePage",
    "QueueStats",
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
    "RoleChange",
    "Roles",
    "RowsFailed",
    "RunningUnit",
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
    "Unit",
    "UnitError",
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
    "current_unit",
    "durable",
    "errors",
    "files",
    "preview",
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
    "raycons.archive.settings": ("ArchiveSettings",),
    "raycons.batches.progress": ("Progress",),
    "raycons.kv.blocking": ("Kv", "Txn", "Watch"),
    "raycons.locks.blocking": ("Election", "Lease", "Lock", "RwLock"),
    "raycons.queues.blocking": ("Item", "Items", "Queue", "Ticket"),
    "raycons.locks.claimants": ("Claimant",),
    "raycons.serialization.codecs": ("ValueCodec",),
    "raycons.kv.entries": ("Entries", "Entry", "Outcome"),
    "raycons.serialization.unreadable": ("Unreadable",),
    "raycons.queues": ("FailedItem", "Length", "Queued", "Schedule"),
    "raycons.queues.steps": ("QueueSteps",),
    "raycons.client.settings": ("ClientSettings",),
    "raycons.kv.transactions": ("Condition", "KeyOf", "Step", "Steps"),
    "raycons.kv.watch": ("Change",),
    "raycons.backups.saving": ("Backup",),
    "raycons.batches.core.durations": ("Durations",),
    "raycons.batches.running.checkpoints": ("Unit", "current_unit"),
    "raycons.batches.running_units": ("RunningUnit",),
    "raycons.batches.errors": ("UnitError",),
    "raycons.member.monitoring.report": ("ElectionWon", "RoleChange"),
    "raycons.batches.handle": ("FailedUnit",),
    "raycons.api.blocking": ("Cluster", "clusters", "connect", "restore", "start", "stop"),
    "raycons.batches.blocking": ("Batch", "Job"),
    "raycons.shards.blocking": ("FileBatch", "FileJob"),
    "raycons.shards.core.format": ("FailedRow",),
    "raycons.shards.preview": ("preview",),
    "raycons.sources.file": ("File",),
    "raycons.sources.listing": ("Files", "files"),
    "raycons.steps.blocking": ("Once",),
    "raycons.limiters.handles": ("Limiter", "Reservation"),
    "raycons.cluster.listing": ("ClusterSummary",),
    "raycons.cluster.status": ("ArchiveStatus", "ClusterStatus", "ReplicaStatus"),
    "raycons.config": ("MemberSettings", "RaftSettings", "Roles"),
    "raycons.consensus.commitment.recovery": ("Prepared",),
    "raycons.consensus.quorum": ("Flexible", "Grid", "Majority", "QuorumSystem", "Weighted"),
    "raycons.databases.interface": ("transact", "transaction"),
    "raycons.databases.participants": ("Away", "Participant"),
    "raycons.databases.passwords": ("WithPassword",),
    "raycons.databases.transaction": ("Transaction",),
    "raycons.decree.blocking": ("Acceptor", "Learner", "Proposer", "Synod", "synod"),
    "raycons.decree.spec": ("AcceptorStatus",),
    "raycons.error_groups": ("ErrorGroup",),
    "raycons.etcd.settings": ("EtcdSettings",),
    "raycons.actors.handles": ("DurableActor", "DurableClass", "durable"),
    "raycons.actors.listing": ("restart_actor",),
    "raycons.actors.maps": ("Map",),
    "raycons.queues.stats": ("QueueConsumer", "QueuePage", "QueueStats"),
    "raycons.limiters.stats": ("LimitPage", "LimitStats"),
}
_MODULE_OF = {name: module for module, names in _LATE.items() for name in names}
_LATE_MODULES = ("aio", "charts", "lab", "trace", "verify")


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__, *_LATE_MODULES})  # for `help` and for completion


def __getattr__(name: str) -> Any:
    if name in _LATE_MODULES:
        return importlib.import_module(f"raycons.{name}")
    if name in _MODULE_OF:
        return getattr(importlib.import_module(_MODULE_OF[name]), name)
    if name in MOVED:
        return importing.resolve(name)
    raise AttributeError(f"module 'raycons' has no attribute {name!r}")
