"""The names of raycons's actors in Ray: one namespace, with the cluster's name as prefix."""

NAMESPACE = "raycons"
_REPLICA = "/replica-"
_SUPERVISOR = "/supervisor"


def member_name(cluster: str, id: int) -> str:
    """The actor name of a member.

    >>> member_name("prod", 3)
    'prod/replica-3'
    """
    return f"{cluster}{_REPLICA}{id}"


def supervisor_name(cluster: str) -> str:
    """The actor name of a cluster's supervisor.

    >>> supervisor_name("prod")
    'prod/supervisor'
    """
    return f"{cluster}{_SUPERVISOR}"


def member_id(cluster: str, actor: str) -> int | None:
    """The member id of an actor of `cluster`, from its name; None for any other actor.

    >>> member_id("prod", "prod/replica-3"), member_id("prod", "prod/supervisor")
    (3, None)
    """
    prefix = f"{cluster}{_REPLICA}"
    digits = actor[len(prefix) :]
    return int(digits) if actor.startswith(prefix) and digits.isdigit() else None


def cluster_of(actor: str) -> str | None:
    """The cluster of an actor, from its name; None for an unrelated actor.

    >>> cluster_of("prod/replica-3"), cluster_of("prod/supervisor"), cluster_of("else")
    ('prod', 'prod', None)
    """
    name, slash, rest = actor.rpartition("/")
    ours = slash and (rest == "supervisor" or member_id(name, actor) is not None)
    return name if ours else None
