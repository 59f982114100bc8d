"""The three protocols in scopes that show what each can do: two participants, a few failures."""

from typing import NamedTuple

import msgspec

from raycons.charts.chart import Chart
from raycons.errors import BadArgument
from raycons.selftest.atomic_commit import paxos_commit, three_phase, two_phase
from raycons.selftest.atomic_commit.contract import Role
from raycons.selftest.atomic_commit.costs import Costs, costs_of
from raycons.selftest.atomic_commit.state_space import CommitStateSpace, FailureModel
from raycons.selftest.atomic_commit.verdict import Verdict, chart_of, check_all_states
from raycons.selftest.model_checking.explorer import MAX_STATES

PARTICIPANTS = ("p1", "p2")
ACCEPTORS = ("a1", "a2", "a3")


class Protocol(NamedTuple):
    """An atomic commit protocol."""

    title: str
    actors: tuple[Role, ...]
    fewer: tuple[Role, ...] = ()  # for both failures, if `actors` then have millions of states


PROTOCOLS = {
    "2pc": Protocol("two-phase commit", two_phase.actors(PARTICIPANTS)),
    "3pc": Protocol("three-phase commit", three_phase.actors(PARTICIPANTS)),
    "paxos": Protocol(
        "Paxos Commit",
        paxos_commit.actors(PARTICIPANTS, ACCEPTORS),
        paxos_commit.actors(PARTICIPANTS, ACCEPTORS[:1]),
    ),
}
BOTH = "both"
FAILURES = {
    "a crash": FailureModel(crashes=1),
    "a partition": FailureModel(crashes=0, cut_off=frozenset({"p2"})),
    # The only acceptor of `fewer` stands for a majority that is up.
    BOTH: FailureModel(crashes=1, cut_off=frozenset({"p2"}), lasting=frozenset(ACCEPTORS)),
}


class ProtocolAnalysis(msgspec.Struct, frozen=True):
    """What was found about a protocol."""

    protocol: str
    costs: Costs  # when nothing fails
    verdicts: list[Verdict]  # for each kind of failure


def analyze_protocol(name: str, most: int = MAX_STATES) -> tuple[ProtocolAnalysis, list[Chart]]:
    """Search all executions of a protocol; returns also a chart for each verdict.

    Raises BadArgument if there is no such protocol, or if there are more than `most` states.
    """
    if name not in PROTOCOLS:
        raise BadArgument(f"there is no protocol {name!r}; choose from: {', '.join(PROTOCOLS)}")
    protocol = PROTOCOLS[name]
    verdicts, charts = [], []
    for failure, faults in FAILURES.items():
        fewer = protocol.fewer if failure == BOTH else ()
        scope = CommitStateSpace(fewer or protocol.actors, faults)
        verdict = check_all_states(failure, scope, most)
        verdicts.append(verdict)
        title = f"{protocol.title}, {failure}: {verdict.summary}"
        charts.append(chart_of(verdict, scope, title))
    return ProtocolAnalysis(name, costs_of(protocol.actors), verdicts), charts
