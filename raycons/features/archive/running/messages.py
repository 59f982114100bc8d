"""What a program and an archiver tell each other during a start, and at an end."""

from collections.abc import Collection
from typing import Any, NamedTuple

from raycons.features.archive.settings import ArchiveSettings
from raycons.runtime.cluster.settings import ClusterSettings


class StartRequest(NamedTuple):
    """The arguments of a start."""

    archive: ArchiveSettings
    settings: ClusterSettings
    asked: Collection[str]  # the settings that the user chose
    timeout_s: float  # for the hosts and the present owner; and again for a leader
    supervisor: Any  # its actor


class Progress(NamedTuple):
    """What a start does."""

    doing: str = ""  # follows the cluster's name; "": nothing worth a word
    done_bytes: int = 0
    total_bytes: int | None = None  # 0: unknown; None: it only waits


class Ending(NamedTuple):
    """Whether the archive has a cluster's last writes."""

    blocked_reason: str = ""  # why it lacks them; "": it has all
    is_superseded: bool = False  # it never gets them, because it has another owner
