"""What a handle takes along to another process, and what remakes the handle there."""

import importlib
from collections.abc import Callable
from typing import Any, Literal, NamedTuple

from msgspec.structs import replace

from raycons.features.once.nesting import RunningSteps, running_steps
from raycons.runtime.client.requests.follower_reads import SessionPosition
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.cluster.member_actors import ClusterSpec

# The module is built on the handles, and is imported when the first handle is pickled.
_UNPICKLERS = "raycons.features.api.passing"
HandleUnpickler = Literal[
    "UnpickledCluster",
    "UnpickledKv",
    "UnpickledQueue",
    "unpickle_cluster",
    "unpickle_kv",
    "unpickle_queue",
    "unpickle_lock",
    "unpickle_async_lock",
    "unpickle_ticket",
    "unpickle_async_ticket",
]


def unpickler_for(name: HandleUnpickler) -> Callable[..., Any]:
    """What makes a handle from a cluster reference; for `__reduce__`."""
    found: Callable[..., Any] = getattr(importlib.import_module(_UNPICKLERS), name)
    return found


type Reduced = tuple[Callable[..., Any], tuple[Any, ...]]  # an unpickler, and its arguments


class ClusterReference(NamedTuple):
    """The cluster, the settings, and how far the session is.

    `cluster_spec` lacks the secret, because the pickle may end up anywhere: a process that is
    connected to Ray learns it from the members.
    """

    cluster_spec: ClusterSpec
    settings: ClientSettings
    mark: SessionPosition
    steps: RunningSteps = ()  # in which the sender runs

    @classmethod
    def of(
        cls, cluster_spec: ClusterSpec, settings: ClientSettings, mark: SessionPosition
    ) -> ClusterReference:
        """The cluster reference of a handle with these values."""
        portable = replace(cluster_spec, uuid=cluster_spec.cluster_uuid, secret=b"")
        return cls(portable, settings, mark, running_steps())
