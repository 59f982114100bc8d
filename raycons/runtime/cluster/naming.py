"""Cluster names, and the actors that Ray has under them."""

import re

from raycons.errors import BadArgument
from raycons.runtime.member.ray_support.lookup import actor_names
from raycons.runtime.member.ray_support.naming import cluster_of, member_id
from raycons.util.formatting import brief

MAX_NAME = 64
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")


def check_name(name: str) -> str:
    """Return a valid cluster name; it becomes part of paths and of actors' names.

    Raises BadArgument.
    """
    if not isinstance(name, str):
        raise BadArgument(f"a cluster's name must be a string, not {type(name).__name__}")
    if not is_valid_name(name):
        raise BadArgument(
            f"cluster name {brief(name)}: use 1 to {MAX_NAME} letters, digits, '.', '_' or '-', "
            "beginning with a letter or digit"
        )
    return name


def is_valid_name(name: str) -> bool:
    """Whether this is a valid cluster name."""
    return _NAME.fullmatch(name) is not None and len(name) <= MAX_NAME


def running_clusters() -> list[str]:
    """The names of all clusters that have an actor in this Ray cluster. Raises Unavailable."""
    return sorted({name for name in map(cluster_of, actor_names()) if name is not None})


def running_members(cluster: str) -> list[int]:
    """The ids of the cluster's members that have an actor, alive or restarting.

    Raises Unavailable if Ray does not answer.
    """
    ids = (member_id(cluster, actor) for actor in actor_names())
    return sorted(id for id in ids if id is not None)
