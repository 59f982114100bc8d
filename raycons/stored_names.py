"""Lets `pickle` find the classes and functions that stored data names by an earlier path.

Users and Ray call plain `pickle.loads`, so an `Unpickler` is not enough: the earlier modules must
import. They are empty apart from the names in `MOVED`.

Moving or renaming something that is ever pickled costs one entry, whether or not its module stays.
"""

import sys
from abc import ABCMeta
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from types import FrameType, ModuleType
from typing import Any

# From the path in a pickle to the present one, both without "raycons.".
MOVED = {
    "api.metrics:MetricsService": "features.api.metrics:MetricsService",
    "api.passing:UnpickledQueue": "features.api.passing:UnpickledQueue",
    "api.passing:unpickle_async_lock": "features.api.passing:unpickle_async_lock",
    "api.passing:unpickle_lock": "features.api.passing:unpickle_lock",
    "api.passing:unpickle_queue": "features.api.passing:unpickle_queue",
    "archive.running.actor:Archiver": "features.archive.running.actor:Archiver",
    "archive.running.aside:_serials_here": "features.archive.running.aside:_serials_here",
    "archive.running.aside:_set_aside_here": "features.archive.running.aside:_set_aside_here",
    "archive.running.messages:Ending": "features.archive.running.messages:Ending",
    "archive.running.messages:Progress": "features.archive.running.messages:Progress",
    "archive.running.messages:StartRequest": "features.archive.running.messages:StartRequest",
    "archive.settings:ArchiveSettings": "features.archive.settings:ArchiveSettings",
    "autostart:Autostart": "features.autostart:Autostart",
    "batches.answers:_RemoteTraceback": "features.jobs.maps.storage.outcomes:_RemoteTraceback",
    "batches.blocking:Job": "features.jobs.maps.blocking:Job",
    "batches.code.functions:NeedsAssignments": "features.jobs.maps.code.functions:NeedsAssignments",
    "batches.code.functions:NeedsSeveralArguments": (
        "features.jobs.maps.code.functions:NeedsSeveralArguments"
    ),
    "batches.code.functions:load_function": "features.jobs.maps.code.functions:load_function",
    "batches.conductor:WorkerDied": "features.jobs.maps.running.contract:WorkerDied",
    "batches.core.durations:Durations": "features.jobs.maps.core.durations:Durations",
    "batches.core.execution:UnitResult": "features.jobs.maps.core.execution:UnitResult",
    "batches.core.execution:_Failure": "features.jobs.maps.core.execution:_Failure",
    "batches.core.streaks:FailedCall": "features.jobs.maps.core.streaks:FailedCall",
    "batches.core.streaks:Guidance": "features.jobs.maps.core.streaks:Guidance",
    "batches.core.streaks:HeldFailure": "features.jobs.maps.core.streaks:HeldFailure",
    "batches.core.streaks:RetryPolicy": "features.jobs.maps.core.streaks:RetryPolicy",
    "batches.core.streaks:StreakReport": "features.jobs.maps.core.streaks:StreakReport",
    "batches.core.streaks:Undecided": "features.jobs.maps.core.streaks:Undecided",
    "batches.core.streaks:WorkerHealth": "features.jobs.maps.core.streaks:WorkerHealth",
    "batches.core.streaks:WorkerId": "features.jobs.maps.core.streaks:WorkerId",
    "batches.description:Cancelled": "errors:JobCancelled",
    "batches.description:Deleted": "errors:JobDeleted",
    "batches.description:Description": "features.jobs.maps.storage.spec:BatchSpec",
    "batches.description:Replaced": "features.jobs.maps.storage.spec:InputsReplaced",
    "batches.errors:UnitError": "features.jobs.maps.errors:UnitError",
    "batches.execution:Answer": "features.jobs.maps.core.execution:UnitResult",
    "batches.functions:NeedsNewerRaycons": "features.jobs.maps.code.functions:NeedsNewerRaycons",
    "batches.functions:load_function": "features.jobs.maps.code.functions:load_function",
    "batches.handle:AsyncJob": "features.jobs.maps.handle:AsyncJob",
    "batches.planner:Report": "features.jobs.maps.core.planner:RunReport",
    "batches.planner:Run": "features.jobs.maps.core.planner:Run",
    "batches.progress:Progress": "features.jobs.maps.progress:Progress",
    "batches.provenance:CodeChanged": "features.jobs.maps.provenance:CodeChanged",
    "batches.running.checkpoints:AsyncUnit": "features.jobs.maps.running.checkpoints:AsyncUnit",
    "batches.running.checkpoints:Unit": "features.jobs.maps.running.checkpoints:Unit",
    "batches.running.checkpoints:current_unit": (
        "features.jobs.maps.running.checkpoints:current_unit"
    ),
    "batches.running.contract:UnattributedDeath": (
        "features.jobs.maps.running.contract:UnattributedDeath"
    ),
    "batches.running.contract:WorkerDied": "features.jobs.maps.running.contract:WorkerDied",
    "batches.running.contract:WorkerKilled": "features.jobs.maps.running.contract:WorkerKilled",
    "batches.running.contract:WorkerLost": "features.jobs.maps.running.contract:WorkerLost",
    "batches.running.row_unit:Superseded": "features.jobs.maps.running.row_unit:Superseded",
    "batches.running.scheduler:UnattributedDeath": (
        "features.jobs.maps.running.contract:UnattributedDeath"
    ),
    "batches.running.scheduler:WorkerDied": "features.jobs.maps.running.contract:WorkerDied",
    "batches.running.scheduler:WorkerKilled": "features.jobs.maps.running.contract:WorkerKilled",
    "batches.running.scheduler:WorkerLost": "features.jobs.maps.running.contract:WorkerLost",
    "batches.running.tasks:finish": "features.jobs.maps.running.tasks:finish",
    "batches.running.worker:InitFailed": "features.jobs.maps.running.worker:InitFailed",
    "batches.running_units:RunningUnit": "features.jobs.maps.running_units:RunningUnit",
    "batches.storage.input_records:KeysAdded": "features.jobs.maps.storage.input_records:KeysAdded",
    "batches.storage.outcomes:_RemoteTraceback": (
        "features.jobs.maps.storage.outcomes:_RemoteTraceback"
    ),
    "batches.storage.row_records:Ending": "features.jobs.maps.storage.row_records:Ending",
    "batches.storage.spec:BatchSpec": "features.jobs.maps.storage.spec:BatchSpec",
    "batches.storage.spec:InputsReplaced": "features.jobs.maps.storage.spec:InputsReplaced",
    "batches.storage.spec:RowCounts": "features.jobs.maps.storage.spec:RowCounts",
    "batches.tables.values:_TooDeep": "features.jobs.maps.tables.values:_TooDeep",
    "batches.worker:CannotRun": "features.jobs.maps.running.worker:CannotRun",
    "bench.postgres:PostgresServer": "lab.bench.databases.postgres:PostgresServer",
    "calling.caller:AtMostExceeded": "features.user_functions.caller:AtMostExceeded",
    "calling.caller:CallCancelled": "features.user_functions.caller:CallCancelled",
    "calling.caller:TooManyHungCalls": "features.user_functions.caller:TooManyHungCalls",
    "calling.script:_install_on_demand": "features.user_functions.script:_install_on_demand",
    "calling.symptoms:Symptom": "features.user_functions.symptoms:Symptom",
    "client.blocking:Kv": "features.kv.blocking:Kv",
    "client.blocking:Txn": "features.kv.blocking:Txn",
    "client.blocking:Watch": "features.kv.blocking:Watch",
    "client.blocking_locks:Election": "features.locks.blocking:Election",
    "client.blocking_locks:Lease": "features.locks.blocking:Lease",
    "client.blocking_locks:Lock": "features.locks.blocking:Lock",
    "client.blocking_locks:RwLock": "features.locks.blocking:RwLock",
    "client.blocking_queues:Item": "features.queues.blocking:Item",
    "client.blocking_queues:Items": "features.queues.blocking:Items",
    "client.blocking_queues:Queue": "features.queues.blocking:Queue",
    "client.blocking_queues:Ticket": "features.queues.blocking:Ticket",
    "client.claimants:Claimant": "features.locks.claimants:Claimant",
    "client.claims.claim_handle:ClaimRelease": "runtime.client.claims.claim_handle:ClaimRelease",
    "client.codecs:Plain": "runtime.serialization.codecs:BytesCodec",
    "client.codecs:ValueCodec": "runtime.serialization.codecs:ValueCodec",
    "client.codecs:json": "runtime.serialization.codecs:json",
    "client.codecs:msgpack": "runtime.serialization.codecs:msgpack",
    "client.codecs:pickled": "runtime.serialization.codecs:pickled",
    "client.copies:with_own_classes": "runtime.serialization.copies:with_own_classes",
    "client.entries:Entries": "features.kv.entries:Entries",
    "client.entries:Entry": "features.kv.entries:Entry",
    "client.entries:Outcome": "features.kv.entries:Outcome",
    "client.foreign:Unreadable": "runtime.serialization.unreadable:Unreadable",
    "client.holding:AsyncLease": "features.locks.lease:AsyncLease",
    "client.kv:AsyncKv": "features.kv.handle:AsyncKv",
    "client.kv:AsyncTxn": "features.kv.handle:AsyncTxn",
    "client.limits:Terms": "features.rate_limits.loans:RateLimitSpec",
    "client.locks:AsyncElection": "features.locks.handles:AsyncElection",
    "client.locks:AsyncLock": "features.locks.handles:AsyncLock",
    "client.nearby:Mark": "runtime.client.requests.follower_reads:SessionPosition",
    "client.not_picklable:HandleOrigin": "runtime.client.not_picklable:HandleOrigin",
    "client.not_picklable:Origin": "runtime.client.not_picklable:HandleOrigin",
    "client.pickles:_class_named": "runtime.serialization.pickles:_class_named",
    "client.queues.handle:AsyncQueue": "features.queues.handle:AsyncQueue",
    "client.queues.items:AsyncItem": "features.queues.items:AsyncItem",
    "client.queues.items:AsyncItems": "features.queues.items:AsyncItems",
    "client.queues.listings:Length": "features.queues.listings:Length",
    "client.queues.listings:Queued": "features.queues.listings:Queued",
    "client.queues.listings:SetAside": "features.queues.listings:FailedItem",
    "client.queues.rules:Schedule": "features.queues.rules:Schedule",
    "client.queues.steps:QueueSteps": "features.queues.steps:QueueSteps",
    "client.queues.tickets:AsyncTicket": "features.queues.tickets:AsyncTicket",
    "client.queues:SetAside": "features.queues.listings:FailedItem",
    "client.settings:ClientSettings": "runtime.client.settings:ClientSettings",
    "client.transactions:Condition": "features.kv.transactions:Condition",
    "client.transactions:KeyOf": "features.kv.transactions:KeyOf",
    "client.transactions:Step": "features.kv.transactions:Step",
    "client.transactions:Steps": "features.kv.transactions:Steps",
    "client.watch:AsyncWatch": "features.kv.watch:AsyncWatch",
    "client.watch:Change": "features.kv.watch:Change",
    "cluster.backup:Backup": "features.backups.saving:Backup",
    "cluster.batch_coordinator:Coordinator": "features.jobs.maps.running.coordinator:Coordinator",
    "cluster.batch_coordinator:run_coordinator": (
        "features.jobs.maps.running.coordinator:run_coordinator"
    ),
    "cluster.batch_tasks:Instance": "features.jobs.maps.running.tasks:Instance",
    "cluster.batch_tasks:carry_out": "features.jobs.maps.running.tasks:carry_out",
    "cluster.batch_tasks:load": "features.jobs.maps.running.tasks:load",
    "cluster.batches:AsyncBatch": "features.jobs.maps.handle:AsyncJob",
    "cluster.batches:FailedUnit": "features.jobs.maps.handle:FailedUnit",
    "cluster.blocking:Cluster": "features.api.blocking:Cluster",
    "cluster.blocking:clusters": "features.api.blocking:clusters",
    "cluster.blocking:connect": "features.api.blocking:connect",
    "cluster.blocking:restore": "features.api.blocking:restore",
    "cluster.blocking:start": "features.api.blocking:start",
    "cluster.blocking:stop": "features.api.blocking:stop",
    "cluster.blocking_batches:Batch": "features.jobs.maps.blocking:Job",
    "cluster.blocking_steps:Once": "features.once.blocking:Once",
    "cluster.blocking_steps:run_in_task": "features.once.blocking:run_in_task",
    "cluster.blocking_steps:run_nested": "features.once.blocking:run_nested",
    "cluster.coordination:AsyncRwLock": "features.locks.handles:AsyncRwLock",
    "cluster.creation:_Doubtful": "runtime.cluster.supervision.creation:_StartUncertain",
    "cluster.eligibility:Node": "runtime.cluster.eligibility:Node",
    "cluster.fleet:Charter": "runtime.cluster.member_actors:ClusterSpec",
    "cluster.gateway_actor:EtcdGateway": "features.etcd.hosting.actor:EtcdGateway",
    "cluster.gateway_orders:GatewayReport": "features.etcd.hosting.gateway_config:GatewayReport",
    "cluster.gateways:Gateways": "features.etcd.hosting.service:GatewayService",
    "cluster.handle:AsyncCluster": "features.api.handle:AsyncCluster",
    "cluster.holders:Holder": "runtime.cluster.store_holders:LockHolder",
    "cluster.hosts:HostReport": "runtime.cluster.hosts:HostReport",
    "cluster.hosts:StoreReport": "runtime.cluster.hosts:StoreReport",
    "cluster.hosts:_destroy_task": "runtime.cluster.hosts:_destroy_task",
    "cluster.hosts:_end_orphans_task": "runtime.cluster.hosts:_end_orphans_task",
    "cluster.hosts:_mark_task": "runtime.cluster.hosts:_mark_task",
    "cluster.hosts:_renew_task": "runtime.cluster.hosts:_renew_task",
    "cluster.hosts:look_here": "runtime.cluster.hosts:look_here",
    "cluster.limiters:AsyncLimiter": "features.rate_limits.handles:AsyncLimiter",
    "cluster.limiters:Limiter": "features.rate_limits.handles:Limiter",
    "cluster.listing:ClusterSummary": "runtime.cluster.listing:ClusterSummary",
    "cluster.listing:Stored": "runtime.cluster.listing:StoredCluster",
    "cluster.listing:_stored_task": "runtime.cluster.listing:_stored_task",
    "cluster.lost_settings:origins_here": "runtime.cluster.supervision.lost_settings:origins_here",
    "cluster.markers:Marker": "runtime.cluster.markers:ClusterMarker",
    "cluster.nesting:Run": "features.once.nesting:RunningStep",
    "cluster.passing:ArrivedCluster": "features.api.passing:UnpickledCluster",
    "cluster.passing:ArrivedKv": "features.api.passing:UnpickledKv",
    "cluster.passing:arrived_async_ticket": "features.api.passing:unpickle_async_ticket",
    "cluster.passing:arrived_cluster": "features.api.passing:unpickle_cluster",
    "cluster.passing:arrived_kv": "features.api.passing:unpickle_kv",
    "cluster.passing:arrived_ticket": "features.api.passing:unpickle_ticket",
    "cluster.passport:Passport": "features.api.references:ClusterReference",
    "cluster.revival:_call": "features.autostart:_call",
    "cluster.runtime.nodes:_exclusions_on_head": (
        "runtime.cluster.ray_connection.nodes:_exclusions_on_head"
    ),
    "cluster.scheduling:Ticking": "features.queues.service:TickerService",
    "cluster.seed:BackupSource": "features.backups.source:BackupSource",
    "cluster.seed:Seed": "runtime.cluster.supervision.initial_state:InitialState",
    "cluster.settings:ClusterSettings": "runtime.cluster.settings:ClusterSettings",
    "cluster.status:ArchiveStatus": "runtime.cluster.status:ArchiveStatus",
    "cluster.status:ClusterStatus": "runtime.cluster.status:ClusterStatus",
    "cluster.status:ReplicaStatus": "runtime.cluster.status:ReplicaStatus",
    "cluster.steps:AsyncOnce": "features.once.handle:AsyncOnce",
    "cluster.supervisor:Supervisor": "features.api.supervisor:Supervisor",
    "compatibility.classes:Relocated": "stored_names:Relocated",
    "databases.conflicts:conflict_of": "features.transactions.conflicts:conflict_of",
    "databases.interface:transact": "features.transactions.interface:transact",
    "databases.interface:transaction": "features.transactions.interface:transaction",
    "databases.libpq:ConnectionLost": "features.transactions.libpq:ConnectionLost",
    "databases.other_clusters:OtherCluster": "features.transactions.other_clusters:OtherCluster",
    "databases.participants:Away": "features.transactions.participants:Away",
    "databases.participants:EndedOtherwise": "features.transactions.participants:HeuristicOutcome",
    "databases.participants:Participant": "features.transactions.participants:Participant",
    "databases.passwords:WithPassword": "features.transactions.passwords:WithPassword",
    "databases.postgres:Postgres": "features.transactions.postgres:Postgres",
    "databases.resolver:Resolver": "features.transactions.resolver:Resolver",
    "databases.resolver:run_resolver": "features.transactions.resolver:run_resolver",
    "databases.sessions:NotBegun": "features.transactions.sessions:NotBegun",
    "databases.transaction:AsyncTransaction": "features.transactions.transaction:AsyncTransaction",
    "databases.transaction:Transaction": "features.transactions.transaction:Transaction",
    "decree.actors:AcceptorActor": "runtime.single_paxos.actors:AcceptorActor",
    "decree.actors:LearnerActor": "runtime.single_paxos.actors:LearnerActor",
    "decree.actors:ProposerActor": "runtime.single_paxos.actors:ProposerActor",
    "decree.arguments:SynodSettings": "runtime.single_paxos.arguments:SynodSettings",
    "decree.blocking:Acceptor": "runtime.single_paxos.blocking:Acceptor",
    "decree.blocking:Learner": "runtime.single_paxos.blocking:Learner",
    "decree.blocking:Proposer": "runtime.single_paxos.blocking:Proposer",
    "decree.blocking:Synod": "runtime.single_paxos.blocking:Synod",
    "decree.blocking:synod": "runtime.single_paxos.blocking:synod",
    "decree.handle:AsyncAcceptor": "runtime.single_paxos.handle:AsyncAcceptor",
    "decree.handle:AsyncLearner": "runtime.single_paxos.handle:AsyncLearner",
    "decree.handle:AsyncProposer": "runtime.single_paxos.handle:AsyncProposer",
    "decree.handle:AsyncSynod": "runtime.single_paxos.handle:AsyncSynod",
    "decree.hosts:_read_here": "runtime.single_paxos.hosts:_read_here",
    "decree.hosts:_remove_here": "runtime.single_paxos.hosts:_remove_here",
    "decree.spec:AcceptorStatus": "runtime.single_paxos.spec:AcceptorStatus",
    "decree.spec:Letter": "runtime.single_paxos.spec:Envelope",
    "decree.spec:SynodSpec": "runtime.single_paxos.spec:SynodSpec",
    "error_groups:ErrorGroup": "util.error_groups:ErrorGroup",
    "errors:BatchCancelled": "errors:JobCancelled",
    "errors:BatchDeleted": "errors:JobDeleted",
    "errors:BatchPaused": "errors:JobPaused",
    "etcd.hosting.service:GatewayService": "features.etcd.hosting.service:GatewayService",
    "etcd.settings:EtcdSettings": "features.etcd.settings:EtcdSettings",
    "lab.bench.availability.elections:Times": "lab.bench.availability.figure_16:Times",
    "lab.experiments.search:CheckResult": "lab.checking.result:CheckResult",
    "lab.experiments.search:Counterexample": "lab.checking.contract:Counterexample",
    "lab.experiments.search:Step": "lab.checking.program:Step",
    "lab.experiments.search:check": "lab.checking.driver:check",
    "lab.grids.results:load": "lab.loading:load",
    "lab.report.parts:LegendEntry": "lab.report.elements.parts:LegendEntry",
    "lab.simulation.merging:evening": "lab.simulation.merging:simulate_merging",
    "limiters.handles:AsyncReservation": "features.rate_limits.handles:AsyncReservation",
    "limiters.handles:Reservation": "features.rate_limits.handles:Reservation",
    "limiters.stats:LimitPage": "features.rate_limits.stats:LimitPage",
    "limiters.stats:LimitStats": "features.rate_limits.stats:LimitStats",
    "machines.kv.commands:Append": "runtime.state_machines.kv.commands:Append",
    "machines.kv.commands:Compare": "runtime.state_machines.kv.commands:Compare",
    "machines.kv.commands:Delete": "runtime.state_machines.kv.commands:Delete",
    "machines.kv.commands:Put": "runtime.state_machines.kv.commands:Put",
    "machines.kv.commands:Range": "runtime.state_machines.kv.commands:Range",
    "machines.kv.commands:Relation": "runtime.state_machines.kv.commands:Relation",
    "machines.kv.commands:Target": "runtime.state_machines.kv.commands:Target",
    "machines.kv.quotas.messages:Rule": "runtime.state_machines.kv.rate_limits.messages:RateRule",
    "member.actor:Member": "runtime.member.actor:Member",
    "member.clock:boottime": "runtime.member.clock:boottime",
    "member.layout:LogBase": "runtime.member.storage.layout:LogBase",
    "member.monitoring.report:ElectionWon": "runtime.member.monitoring.report:ElectionWon",
    "member.origin:Origin": "runtime.member.origin:StoreOrigin",
    "member.report:RoleChange": "runtime.member.monitoring.report:RoleChange",
    "member.serving.archiving:Link": "runtime.member.serving.archiving:Link",
    "member.spec:Introduction": "runtime.member.spec:MemberInfo",
    "member.spec:MemberSpec": "runtime.member.spec:MemberSpec",
    "member.spec:MemberState": "runtime.member.spec:MemberState",
    "member.spec:Witnessed": "runtime.member.spec:TraceEvents",
    "programs.actors:DurableActor": "features.durable_actors.handles:DurableActor",
    "programs.actors:DurableClass": "features.durable_actors.handles:DurableClass",
    "programs.actors:durable": "features.durable_actors.handles:durable",
    "programs.circles:Circle": "features.durable_actors.deadlocks:WaitCycle",
    "programs.circles:Step": "features.durable_actors.deadlocks:WaitEdge",
    "programs.host:Host": "features.durable_actors.host:Host",
    "programs.listing:DurableActorInfo": "features.durable_actors.listing:DurableActorInfo",
    "programs.listing:restart_actor": "features.durable_actors.listing:restart_actor",
    "programs.maps:Map": "features.durable_actors.maps:Map",
    "programs.maps:_stored": "features.durable_actors.maps:_stored",
    "programs.storage:Superseded": "features.durable_actors.storage:Superseded",
    "queues.calls:AtMostExceeded": "features.user_functions.caller:AtMostExceeded",
    "queues.calls:TooManyHungCalls": "features.user_functions.caller:TooManyHungCalls",
    "queues.listings:FailedItem": "features.queues.listings:FailedItem",
    "queues.service:TickerService": "features.queues.service:TickerService",
    "queues.sigterm:Aborted": "features.queues.sigterm:Aborted",
    "queues.stats:QueueConsumer": "features.queues.stats:QueueConsumer",
    "queues.stats:QueuePage": "features.queues.stats:QueuePage",
    "queues.stats:QueueStats": "features.queues.stats:QueueStats",
    "report.figure:Figure": "lab.report.figure:Figure",
    "rtt:RttEstimator": "util.rtt:RttEstimator",
    "runtime.user_code.type_hints:_fill_alias": "runtime.serialization.type_hints:_fill_alias",
    "runtime.user_code.type_hints:_lazy_alias": "runtime.serialization.type_hints:_lazy_alias",
    "serialization.pickles:PickleTooLong": "runtime.serialization.pickles:PickleTooLong",
    "shards.blocking:FileBatch": "features.jobs.map_batches.blocking:FileJob",
    "shards.core.attempt:CallStuck": "features.jobs.map_batches.core.attempt:CallStuck",
    "shards.core.blame:Limits": "features.jobs.map_batches.core.blame:Limits",
    "shards.core.contract:Overtaken": "features.jobs.map_batches.core.contract:Overtaken",
    "shards.core.contract:SchemaConflict": "features.jobs.map_batches.core.contract:SchemaConflict",
    "shards.core.contract:Unwanted": "features.jobs.map_batches.core.contract:Unwanted",
    "shards.core.format:FailedRow": "features.jobs.map_batches.core.format:FailedRow",
    "shards.core.slots:Recalled": "features.jobs.map_batches.core.slots:Recalled",
    "shards.handle:AsyncFileBatch": "features.jobs.map_batches.handle:AsyncFileJob",
    "shards.preview:preview": "features.jobs.map_batches.preview:preview",
    "shards.running.calls:CallOptions": "features.jobs.map_batches.running.calls:CallOptions",
    "shards.running.last_step:LastStep": "features.jobs.map_batches.running.last_step:LastStep",
    "shards.running.worker:ShardInput": "features.jobs.map_batches.running.worker:ShardInput",
    "shards.running.worker:ShardWorker": "features.jobs.map_batches.running.worker:ShardWorker",
    "shards.running.worker:WorkerOptions": "features.jobs.map_batches.running.worker:WorkerOptions",
    "shards.running.worker:_FirstLines": "features.jobs.map_batches.running.worker:_FirstLines",
    "simulation.by_hand:PaxosByHand": "lab.simulation.by_hand:PaxosByHand",
    "simulation.merging:evening": "lab.simulation.merging:simulate_merging",
    "sources.file:File": "features.jobs.input_files.file:File",
    "sources.listing:Files": "features.jobs.input_files.listing:Files",
    "sources.listing:files": "features.jobs.input_files.listing:files",
    "sources.patterns:Pattern": "features.jobs.input_files.patterns:Pattern",
    "sources.tables.parquet:Bookmark": "features.jobs.input_files.tables.parquet:Bookmark",
    "sources.tables.shards:Extent": "features.jobs.input_files.tables.shards:Extent",
    "sources.tables.shards:Shard": "features.jobs.input_files.tables.shards:Shard",
    "sources.tables.shards:Span": "features.jobs.input_files.tables.shards:Span",
    "sources.tables.text:Malformed": "features.jobs.input_files.tables.text:Malformed",
    "trace.simulated:simulate": "lab.traces.simulated:simulate",
    "transport.contract:Address": "runtime.transport.contract:Address",
    "transport.contract:Greeting": "runtime.transport.contract:Greeting",
    "transport.versions:VersionRange": "runtime.transport.versions:VersionRange",
    "transport.versions:Versions": "runtime.transport.versions:VersionRange",
}
_MODULES = {f"raycons.{path.partition(':')[0]}" for path in MOVED}
_PACKAGES = {name[:at] for name in _MODULES for at, sign in enumerate(name) if sign == "."}
Relocated = ABCMeta  # the metaclass of stored subclasses of `JobPaused` and nine other classes


class _Finder:
    """Supplies the modules that pickles name, if they are gone or have lost a name."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if not name.startswith("raycons."):
            return None
        if name not in _MODULES and name not in _PACKAGES and not _is_imported_by_function():
            return None
        spec = PathFinder.find_spec(name, path)
        if spec is None or spec.origin is None:  # or only a folder with old bytecode is left
            spec = ModuleSpec(name, None, is_package=True)
        elif name not in _MODULES:
            return None
        spec.loader = _Loader(spec.loader)  # type: ignore[assignment]
        return spec


class _Loader:
    """Runs the present loader of a module, if it has one, and then adds the moved names."""

    def __init__(self, present: Any) -> None:
        self._present = present

    def __getattr__(self, name: str) -> Any:  # for `python -m`, `inspect` and resources
        return getattr(self._present, name)

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        if self._present is not None:
            self._present.exec_module(module)
        _add_moved_names(module)


def _is_imported_by_function() -> bool:
    """Whether cloudpickle is importing a module for a function that it loads.

    A function is pickled with each module whose name it happens to use, such as the former module
    "kv" if it calls the method of that name. It doesn't need that module, but fails without it.
    """
    frame: FrameType | None = sys._getframe(2)
    while frame and frame.f_code.co_filename.startswith("<frozen importlib"):
        frame = frame.f_back
    return frame is not None and frame.f_code.co_name == "subimport"


def _add_moved_names(module: ModuleType) -> None:
    own = vars(module).get("__getattr__")

    def find(name: str) -> Any:
        if present := MOVED.get(f"{module.__name__.removeprefix('raycons.')}:{name}"):
            path, _, name = present.partition(":")
            return getattr(import_module(f"raycons.{path}"), name)
        if own is not None:
            return own(name)
        raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")

    vars(module)["__getattr__"] = find


def install() -> None:
    """Put the finder first, because it also completes modules that exist."""
    sys.meta_path.insert(0, _Finder())
    for name in _MODULES & sys.modules.keys():
        _add_moved_names(sys.modules[name])
