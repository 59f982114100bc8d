"""Jobs, locks, schedules, queues and state inside Ray that outlive any process.

    import raycons

    cluster = raycons.start("prod", replicas=3)
    for square in cluster.map("squares", lambda n: n * n, range(10)):  # resumes after a crash
        print(square)
    with cluster.lock("reindex"):  # released if this process dies
        cluster.kv().put("jobs/42", b"done")  # on the disks of a majority when it returns

Ray actors replicate all of it by consensus, so no Redis or etcd has to run beside Ray.

`raycons.aio` is the same interface for asyncio, `raycons.errors` has the exceptions, and
`raycons.trace` draws what members do.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

import raycons.endings
import raycons.forks  # noqa: F401 - sees each fork from now on
from raycons import errors
from raycons.errors import (
    BadArgument,
    Closed,
    ClusterExists,
    ClusterLost,
    ClusterNotFound,
    MembersMissing,
    NotApplied,
    OutcomeUnknown,
    Overloaded,
    RayconsError,
    Refused,
    Unavailable,
    UnitFailed,
)
from raycons.version import __version__

if TYPE_CHECKING:
    from raycons import aio as aio
    from raycons import trace
    from raycons.client.foreign import Unreadable
    from raycons.client.settings import ClientSettings
    from raycons.cluster.blocking import Cluster, clusters, connect, restore, start, stop
    from raycons.cluster.blocking_batches import Batch
    from raycons.config import MemberSettings, RaftSettings, Roles
    from raycons.consensus.quorum import Flexible, Grid, Majority, QuorumSystem, Weighted
    from raycons.databases.interface import transact, transaction
    from raycons.decree.blocking import Synod, synod
    from raycons.etcd.settings import EtcdSettings
    from raycons.programs.actors import DurableActor, durable
    from raycons.programs.listing import restart_actor
    from raycons.programs.maps import Map


__all__ = [
    "BadArgument",
    "Batch",
    "ClientSettings",
    "Closed",
    "Cluster",
    "ClusterExists",
    "ClusterLost",
    "ClusterNotFound",
    "DurableActor",
    "EtcdSettings",
    "Flexible",
    "Grid",
    "Majority",
    "Map",
    "MemberSettings",
    "MembersMissing",
    "NotApplied",
    "OutcomeUnknown",
    "Overloaded",
    "QuorumSystem",
    "RaftSettings",
    "RayconsError",
    "Refused",
    "Roles",
    "Synod",
    "Unavailable",
    "UnitFailed",
    "Unreadable",
    "Weighted",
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
    "Batch": "raycons.cluster.blocking_batches",
    "ClientSettings": "raycons.client.settings",
    "EtcdSettings": "raycons.etcd.settings",
    "Unreadable": "raycons.client.foreign",
    **dict.fromkeys(("MemberSettings", "RaftSettings", "Roles"), "raycons.config"),
    **dict.fromkeys(
        ("Flexible", "Grid", "Majority", "QuorumSystem", "Weighted"), "raycons.consensus.quorum"
    ),
    **dict.fromkeys(
        ("Cluster", "clusters", "connect", "restore", "start", "stop"), "raycons.cluster.blocking"
    ),
    **dict.fromkeys(("transact", "transaction"), "raycons.databases.interface"),
    **dict.fromkeys(("Synod", "synod"), "raycons.decree.blocking"),
    "Map": "raycons.programs.maps",
    **dict.fromkeys(("DurableActor", "durable"), "raycons.programs.actors"),
    "restart_actor": "raycons.programs.listing",
}
_LATE_MODULES = ("aio", "charts", "trace", "verify")


def __getattr__(name: str) -> Any:
    if name in _LATE_MODULES:
        return importlib.import_module(f"raycons.{name}")
    if name in _LATE:
        return getattr(importlib.import_module(_LATE[name]), name)
    raise AttributeError(f"module 'raycons' has no attribute {name!r}")
