"""Draws the explorer's counterexample for single-decree Paxos as a message sequence chart."""

from raycons.charts.chart import Chart
from raycons.charts.events import Event, Kind
from raycons.selftest.model_checking.charts import events_of
from raycons.selftest.model_checking.explorer import Exploration
from raycons.selftest.model_checking.synod import SynodStateSpace


def chart_of(found: Exploration, scope: SynodStateSpace) -> Chart:
    """The counterexample of an exploration, without the messages that never arrive.

    `scope` is the explored one, with the same mistake planted.
    """
    events = events_of(found.story, scope)
    names = sorted({event.actor for event in events}, key=lambda name: (name[0] != "p", name))
    if found.broken is not None and events:
        events.append(Event(events[-1].at_s, events[-1].actor, Kind.CHOSEN, found.broken))
    return Chart(events, names, title=found.broken or "nothing is broken")
