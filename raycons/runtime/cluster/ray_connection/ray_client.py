"""Makes a program that uses Ray Client, at an address with ray://, work like a driver."""

import functools

from raycons.errors import ClusterError
from raycons.runtime.member.ray_support.naming import NAMESPACE
from raycons.runtime.ray_internals import patches
from raycons.runtime.ray_internals.process import (
    client_connection,
    is_client_broken,
    ray_connection_id,
    uses_extra_client,
)

GAVE_UP = (
    "Ray Client has lost its connection, and no longer tries to restore it: call ray.shutdown(), "
    "and then ray.init() with the same address"
)

_connection: object = None  # the last one that raycons has used; Ray forgets it when it gives up


def uses_ray_client() -> bool:
    """Whether this process is connected through Ray Client."""
    import ray

    return bool(ray.is_initialized()) and not ray_connection_id()


def refuse_extra_client() -> None:
    """Raise ClusterError if this thread's connection to Ray is invisible to raycons's threads."""
    if uses_extra_client():
        raise ClusterError(
            "raycons cannot use a Ray Client connection with allow_multiple=True, because that "
            "belongs to a single thread: call ray.init(address) without allow_multiple"
        )


def prepare_client() -> None:
    """Call this once the process has a Ray, with or without Ray Client."""
    global _connection
    _connection = client_connection()
    if _connection is not None:
        _patch_once()


@functools.cache
def _patch_once() -> None:
    patches.ignore_late_replies()
    patches.await_named_actors(NAMESPACE)


def has_client_given_up() -> bool:
    """Whether Ray Client has stopped reconnecting, and the program has not connected again."""
    import ray

    if _connection is None or not is_client_broken(_connection):
        return False
    return client_connection() is _connection or not ray.is_initialized()
