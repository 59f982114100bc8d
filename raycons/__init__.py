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

Each feature is a method of `Cluster`, so most programs need only these names:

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
    your own class:  StateMachine, query, when, current_call, CurrentCall, FakeClock, ObjectStatus
    durable actors:  DurableActor, DurableClass, Map, restart_actor
    databases:       transaction, transact, Transaction, Participant, Prepared, Away, WithPassword
    clusters:        clusters, ClusterSummary, restore, Backup
    status:          ClusterStatus, ReplicaStatus, ArchiveStatus, ElectionWon, RoleChange
    settings:        ArchiveSettings, ClientSettings, EtcdSettings, MemberSettings, RaftSettings,
                     Roles
    Paxos:           synod, Synod, Proposer, Acceptor, AcceptorStatus, Learner, QuorumSystem,
                     Majority, Flexible, Grid, Weighted

All exceptions are exported here, too, and `raycons.errors` explains them. `raycons.aio` is the same
interface for asyncio, and `raycons.trace` draws what members do.
"""

import importlib
from typing import TYPE_CHECKING, Any

import raycons.runtime.exit_hooks
import raycons.runtime.forks  # sees each fork from now on
import raycons.runtime.serialization.iterators  # noqa: F401 - lets pickle store counters
from raycons import errors, stored_names
from raycons.errors import (
    ArchiveCorrupt,
    ArchiveError,
    ArchiveHeld,
    BadArgument,
    BadHistory,
    BadValueType,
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

stored_names.install()

if TYPE_CHECKING:
    from raycons import aio as aio
    from raycons import lab as lab
    from raycons import trace
    from raycons.config import MemberSettings, RaftSettings, Roles
    from raycons.consensus.commitment.recovery import Prepared
    from raycons.consensus.quorum import Flexible, Grid, Majority, QuorumSystem, Weighted
    from raycons.features.api.blocking import Cluster, clusters, connect, restore, start, stop
    from raycons.features.archive.settings import ArchiveSettings
    from raycons.features.backups.saving import Backup
    from raycons.features.durable_actors.handles import DurableActor, DurableClass, durable
    from raycons.features.durable_actors.listing import restart_actor
    from raycons.features.durable_actors.maps import Map
    from raycons.features.etcd.settings import EtcdSettings
    from raycons.features.jobs.input_files.file import File
    from raycons.features.jobs.input_files.listing import Files, files
    from raycons.features.jobs.map_batches.blocking import FileJob
    from raycons.features.jobs.map_batches.core.format import FailedRow
    from raycons.features.jobs.map_batches.preview import preview
    from raycons.features.jobs.maps.blocking import Job
    from raycons.features.jobs.maps.core.durations import Durations
    from raycons.features.jobs.maps.errors import UnitError
    from raycons.features.jobs.maps.handle import FailedUnit
    from raycons.features.jobs.maps.progress import Progress
    from raycons.features.jobs.maps.running.checkpoints import Unit, current_unit
    from raycons.features.jobs.maps.running_units import RunningUnit
    from raycons.features.kv.blocking import Kv, Txn, Watch
    from raycons.features.kv.entries import Entries, Entry, Outcome
    from raycons.features.kv.transactions import Condition, KeyOf, Step, Steps
    from raycons.features.kv.watch import Change
    from raycons.features.locks.blocking import Election, Lease, Lock, RwLock
    from raycons.features.locks.claimants import Claimant
    from raycons.features.once.blocking import Once
    from raycons.features.queues import FailedItem, Length, Queued, Schedule
    from raycons.features.queues.blocking import Item, Items, Queue, Ticket
    from raycons.features.queues.stats import QueueConsumer, QueuePage, QueueStats
    from raycons.features.queues.steps import QueueSteps
    from raycons.features.rate_limits.handles import Limiter, Reservation
    from raycons.features.rate_limits.stats import LimitPage, LimitStats
    from raycons.features.state_machine.handles import StateMachine
    from raycons.features.transactions.interface import transact, transaction
    from raycons.features.transactions.participants import Away, Participant
    from raycons.features.transactions.passwords import WithPassword
    from raycons.features.transactions.transaction import Transaction as Transaction
    from raycons.runtime.client.settings import ClientSettings
    from raycons.runtime.cluster.listing import ClusterSummary
    from raycons.runtime.cluster.objects import ObjectStatus
    from raycons.runtime.cluster.status import ArchiveStatus, ClusterStatus, ReplicaStatus
    from raycons.runtime.member.monitoring.report import ElectionWon, RoleChange
    from raycons.runtime.objects.calls import CurrentCall, current_call, query
    from raycons.runtime.objects.conditions import when
    from raycons.runtime.objects.fake_clock import FakeClock
    from raycons.runtime.serialization.codecs import ValueCodec
    from raycons.runtime.serialization.unreadable import Unreadable
    from raycons.runtime.single_paxos.blocking import Acceptor, Learner, Proposer, Synod, synod
    from raycons.runtime.single_paxos.spec import AcceptorStatus
    from raycons.util.error_groups import ErrorGroup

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
    "CurrentCall",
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
    "FakeClock",
    "File",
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
    "ObjectStatus",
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
    "StateMachine",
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
    "current_call",
    "current_unit",
    "durable",
    "errors",
    "files",
    "preview",
    "query",
    "restart_actor",
    "restore",
    "start",
    "stop",
    "synod",
    "trace",
    "transact",
    "transaction",
    "when",
]

# These names are imported at their first use. So programs that need only an exception or the
# simulator do not wait for the import of Ray, which takes most of a second, and a job without
# raycons's dependencies can import this package.
_LATE = {
    "raycons.features.archive.settings": ("ArchiveSettings",),
    "raycons.features.jobs.maps.progress": ("Progress",),
    "raycons.features.kv.blocking": ("Kv", "Txn", "Watch"),
    "raycons.features.locks.blocking": ("Election", "Lease", "Lock", "RwLock"),
    "raycons.features.queues.blocking": ("Item", "Items", "Queue", "Ticket"),
    "raycons.features.locks.claimants": ("Claimant",),
    "raycons.runtime.serialization.codecs": ("ValueCodec",),
    "raycons.features.kv.entries": ("Entries", "Entry", "Outcome"),
    "raycons.features.state_machine.handles": ("StateMachine",),
    "raycons.runtime.cluster.objects": ("ObjectStatus",),
    "raycons.runtime.objects.calls": ("CurrentCall", "current_call", "query"),
    "raycons.runtime.objects.conditions": ("when",),
    "raycons.runtime.objects.fake_clock": ("FakeClock",),
    "raycons.runtime.serialization.unreadable": ("Unreadable",),
    "raycons.features.queues": ("FailedItem", "Length", "Queued", "Schedule"),
    "raycons.features.queues.steps": ("QueueSteps",),
    "raycons.runtime.client.settings": ("ClientSettings",),
    "raycons.features.kv.transactions": ("Condition", "KeyOf", "Step", "Steps"),
    "raycons.features.kv.watch": ("Change",),
    "raycons.features.backups.saving": ("Backup",),
    "raycons.features.jobs.maps.core.durations": ("Durations",),
    "raycons.features.jobs.maps.running.checkpoints": ("Unit", "current_unit"),
    "raycons.features.jobs.maps.running_units": ("RunningUnit",),
    "raycons.features.jobs.maps.errors": ("UnitError",),
    "raycons.runtime.member.monitoring.report": ("ElectionWon", "RoleChange"),
    "raycons.features.jobs.maps.handle": ("FailedUnit",),
    "raycons.features.api.blocking": ("Cluster", "clusters", "connect", "restore", "start", "stop"),
    "raycons.features.jobs.maps.blocking": ("Job",),
    "raycons.features.jobs.map_batches.blocking": ("FileJob",),
    "raycons.features.jobs.map_batches.core.format": ("FailedRow",),
    "raycons.features.jobs.map_batches.preview": ("preview",),
    "raycons.features.jobs.input_files.file": ("File",),
    "raycons.features.jobs.input_files.listing": ("Files", "files"),
    "raycons.features.once.blocking": ("Once",),
    "raycons.features.rate_limits.handles": ("Limiter", "Reservation"),
    "raycons.runtime.cluster.listing": ("ClusterSummary",),
    "raycons.runtime.cluster.status": ("ArchiveStatus", "ClusterStatus", "ReplicaStatus"),
    "raycons.config": ("MemberSettings", "RaftSettings", "Roles"),
    "raycons.consensus.commitment.recovery": ("Prepared",),
    "raycons.consensus.quorum": ("Flexible", "Grid", "Majority", "QuorumSystem", "Weighted"),
    "raycons.features.transactions.interface": ("transact", "transaction"),
    "raycons.features.transactions.participants": ("Away", "Participant"),
    "raycons.features.transactions.passwords": ("WithPassword",),
    "raycons.features.transactions.transaction": ("Transaction",),
    "raycons.runtime.single_paxos.blocking": ("Acceptor", "Learner", "Proposer", "Synod", "synod"),
    "raycons.runtime.single_paxos.spec": ("AcceptorStatus",),
    "raycons.util.error_groups": ("ErrorGroup",),
    "raycons.features.etcd.settings": ("EtcdSettings",),
    "raycons.features.durable_actors.handles": ("DurableActor", "DurableClass", "durable"),
    "raycons.features.durable_actors.listing": ("restart_actor",),
    "raycons.features.durable_actors.maps": ("Map",),
    "raycons.features.queues.stats": ("QueueConsumer", "QueuePage", "QueueStats"),
    "raycons.features.rate_limits.stats": ("LimitPage", "LimitStats"),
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
    raise AttributeError(f"module 'raycons' has no attribute {name!r}")
