"""Pictures of what a real or simulated cluster did: roles, terms, messages and commits.

    import raycons

    with raycons.trace.record(cluster) as trace:
        cluster.transfer_leader()
    trace                                   # in a notebook: a timeline, and an animation

    raycons.trace.simulate([(1.0, "crash", "leader")], replicas=5)

Showing a trace needs neither Ray nor a network, and works in saved notebooks.

trace        `Trace`, the public class
recording    records a real cluster
pairing      matches sent and received messages
spans        the members' roles and outages over time
elections    finds the elections
sampling     chooses the messages to show of too many
links        the faulty links over time
logs         a member's log as an event

text         describes a trace in text
page         converts a trace to HTML
steps        converts a run of numbered steps to HTML
timeline     draws roles, terms and faults as SVG
link_row     draws the faulty links in that timeline
time_scale   stretches the time axis where more happens
animation    the data of the animation
assets       the style sheets and scripts
chrome       exports a trace in Chrome's trace event format
shiviz       exports a trace for ShiViz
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
