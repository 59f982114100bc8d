"""The names under which databases keep prepared transactions.

    raycons:CLUSTER:TRANSACTION:PARTICIPANT

A database identifies a prepared transaction only by its name, and any client may finish it. The
name therefore begins with the cluster's UUID, and a resolver touches only names of its own cluster.
"""

import re

import msgspec

from raycons.errors import BadArgument

# The time in milliseconds at which it began, and its coordinator, both in hex digits.
TransactionId = str
CoordinatorId = str

MAX_PARTICIPANT = 60  # characters; PostgreSQL's names have at most 199 bytes
_PARTICIPANT = re.compile(r"[A-Za-z][A-Za-z0-9_]*")


class Name(msgspec.Struct, frozen=True):
    """One participant's part of a transaction.

    >>> str(Name("6f0c", "0193ee0a1b2c-5e1f9c0a", "stock"))
    'raycons:6f0c:0193ee0a1b2c-5e1f9c0a:stock'
    """

    cluster: str  # its UUID
    transaction: TransactionId
    participant: str

    def __str__(self) -> str:
        return f"{prefix_of(self.cluster)}{self.transaction}:{self.participant}"


def prefix_of(cluster: str) -> str:
    """The prefix of all names of a cluster."""
    return f"raycons:{cluster}:"


def parse(name: str, cluster: str) -> Name | None:
    """The parts of a name; None if another cluster or another program gave it.

    >>> parse("raycons:6f0c:0193ee0a1b2c-5e1f9c0a:stock", "6f0c").participant
    'stock'
    >>> parse("raycons:6f0c:0193ee0a1b2c-5e1f9c0a:stock", "7a1b") is None
    True
    """
    if not name.startswith(prefix_of(cluster)):
        return None
    parts = name.removeprefix(prefix_of(cluster)).split(":")
    return Name(cluster, *parts) if len(parts) == 2 else None


def new_transaction(coordinator: CoordinatorId, after: TransactionId, now_ms: int) -> TransactionId:
    """The id of the coordinator's next transaction; `after` is that of its last one, or "".

    >>> first = new_transaction("5e1f9c0a", "", 1_734_866_000_000)
    >>> first, new_transaction("5e1f9c0a", first, 1_734_866_000_000)
    ('0193ee125880-5e1f9c0a', '0193ee125881-5e1f9c0a')
    """
    last_ms = int(after.partition("-")[0], 16) if after else 0
    return f"{max(now_ms, last_ms + 1):012x}-{coordinator}"


def coordinator_of(transaction: TransactionId) -> CoordinatorId:
    """The coordinator that began a transaction.

    >>> coordinator_of("0193ee125880-5e1f9c0a")
    '5e1f9c0a'
    """
    return transaction.partition("-")[2]


def began_at(transaction: TransactionId) -> float:
    """When a transaction began, by its coordinator's clock, in seconds since 1970.

    >>> began_at("0193ee125880-5e1f9c0a")
    1734866000.0
    """
    return int(transaction.partition("-")[0], 16) / 1000


def check_participant(name: str) -> None:
    """Raise BadArgument unless `name` can be part of a prepared transaction's name."""
    if not _PARTICIPANT.fullmatch(name) or len(name) > MAX_PARTICIPANT:
        raise BadArgument(
            f"{name!r} is not a valid database name: use up to {MAX_PARTICIPANT} letters, digits "
            "and '_', beginning with a letter"
        )
