"""The status that each member reports, as plain values."""

from collections.abc import Mapping
from typing import Any

from raycons.runtime.transport.contract import PeerId

Status = Mapping[str, Any]
Statuses = Mapping[PeerId, Status]


def has_state(said: Status) -> bool:
    """Whether a member applies the log; with separate roles, only the replicas do."""
    return said.get("duty", "all") in ("all", "replica")
