"""Finds Ray actors by name, and translates Ray's errors.

If Ray's control plane (GCS) restarts without fault tolerance, it has a new identity, does not know
the running nodes, and refuses processes connected to the old one. Calls to known actors still work,
so only the queries in this module fail.
"""

import contextlib
from collections.abc import Callable
from typing import Any

from raycons.errors import Unavailable
from raycons.runtime.member.ray_support.naming import NAMESPACE, member_name
from raycons.runtime.ray_internals.process import ray_connection_id, started_ray_here
from raycons.runtime.transport.contract import PeerId
from raycons.runtime.transport.threads import call_in_thread, call_while_connected

__all__ = [
    "actor_named",
    "actor_names",
    "ask_ray",
    "call_in_thread",
    "member_resolver",
    "ray_connection_id",
    "started_ray_here",
    "translate_ray_error",
]


_ANOTHER = "WrongClusterID"  # part of Ray's error message after such a restart
_REMEDY = (
    "reconnect this process (raycons.start, or else ray.shutdown(), then ray.init()); if that "
    "fails too, restart Ray on every node: raycons.start then resumes the clusters on disk. "
    "Connected clients keep working in the meantime"
)


async def ask_ray[T](query: Callable[[str], T], name: str) -> T:
    """Run a blocking lookup. Raises Unavailable if this process leaves its Ray meanwhile."""
    try:
        return await call_while_connected(query, name)
    except ConnectionError as error:
        raise translate_ray_error(error) from error


def actor_named(name: str) -> Any:
    """The handle of raycons's actor `name`; None if there is none. May block.

    Raises Unavailable if Ray does not answer.
    """
    import ray

    _check_connected()
    try:
        actor = ray.get_actor(name, namespace=NAMESPACE)
        dir(actor)  # Ray Client runs a task to list the methods, which must not block an event loop
        return actor
    except ValueError:
        return None
    except (ray.exceptions.RayError, ConnectionError) as error:
        raise translate_ray_error(error) from error


def member_resolver(cluster: str) -> Callable[[PeerId], Any]:
    """A function that finds the actor of a cluster's member; it returns None if there is none."""

    def resolve(peer: PeerId) -> Any:
        with contextlib.suppress(Unavailable):
            return actor_named(member_name(cluster, peer))
        return None

    return resolve


def actor_names() -> list[str]:
    """The names of all raycons actors, running or restarting. May block.

    Raises Unavailable if Ray does not answer.
    """
    import ray

    _check_connected()
    try:
        named = ray.util.list_named_actors(all_namespaces=True)
    except (ray.exceptions.RayError, ConnectionError) as error:
        raise translate_ray_error(error) from error
    return [actor["name"] for actor in named if actor["namespace"] == NAMESPACE]


def _check_connected() -> None:
    """Raise Unavailable without a connection to Ray, because a query would start a new Ray."""
    import ray

    if not ray.is_initialized():
        raise translate_ray_error(ConnectionError("this process is no longer connected to Ray"))


def translate_ray_error(error: BaseException) -> Unavailable:
    """The exception for the `error` that Ray raised for a query.

    >>> print(translate_ray_error(ConnectionError("it is away")))  # doctest: +ELLIPSIS
    Ray could not list the running actors (it is away): try again; if this persists, ...
    """
    said = next(iter(str(error).splitlines()), "") or type(error).__name__
    if _ANOTHER in said:  # Ray's own message is misleading, because it is about tokens
        return Unavailable(
            f"Ray's control plane was restarted ({_ANOTHER}), and knows neither this process nor "
            f"the earlier nodes: {_REMEDY}"
        )
    return Unavailable(
        f"Ray could not list the running actors ({said}): try again; if this persists, {_REMEDY}"
    )
