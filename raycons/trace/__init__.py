"""Pictures of what a real or simulated cluster did: roles, terms, messages and commits.

    import raycons

    with raycons.trace.record(cluster) as trace:
        cluster.transfer_leader()
    trace                                   # in a notebook: a timeline, and an animation

    raycons.trace.simulate([(1.0, "crash", "leader")], replicas=5)

Showing a trace needs neither Ray nor a network, and works in saved notebooks.
"""

import importlib
from typing import TYPE_CHECKING, Any

from raycons.charts.events import Event, Kind
from raycons.trace.elections import Election
from raycons.trace.recording import record
from raycons.trace.trace import Trace

if TYPE_CHECKING:
    from raycons.lab.traces.simulated import simulate

__all__ = ["Election", "Event", "Kind", "Trace", "record", "simulate"]


def __getattr__(name: str) -> Any:
    if name == "simulate":  # only its callers load the laboratory
        return importlib.import_module("raycons.lab.traces.simulated").simulate
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
