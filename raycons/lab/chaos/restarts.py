"""Keeps a killed member down until its fault is healed, although Ray restarts its process.

The new process waits while a marker file exists in the cluster's data root.
"""

from __future__ import annotations

import pickle
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from raycons.runtime.member.shell import EngineRunner

if TYPE_CHECKING:
    from raycons.runtime.cluster.settings import ClusterSettings

POLL_S = 0.02


def with_held_restarts(settings: ClusterSettings) -> ClusterSettings:
    """The settings of a cluster whose members obey their markers, if it allows fault injection."""
    if not (settings.fault_injection and settings.path):
        return settings
    return replace(settings, runner=pickle.dumps(partial(_start, settings.path, settings.runner)))


def down_marker(root: str, replica: int) -> Path:
    """The file that keeps this member from starting."""
    return Path(root, f"down-{replica}")


def _start(root: str, runner: bytes, **arguments: Any) -> EngineRunner:
    while down_marker(root, arguments["greeting"].id).exists():
        time.sleep(POLL_S)
    make: type[EngineRunner] = pickle.loads(runner) if runner else EngineRunner
    return make(**arguments)
