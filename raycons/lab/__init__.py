"""The laboratory: run, break and measure consensus. Nothing here runs in production.

    with raycons.lab.Experiment("raft", replicas=5, rtt_ms=20) as x:
        x.kill(x.leader)
        x.run(2)
    x.elections()

To change a rule, subclass `Raft` or `MultiPaxos`, and pass your class to `check`. To write
your own protocol, subclass `Node`.

The public names are imported on first use. The packages behind them:

    variants      members with changed rules, or with slow and cut links
    nodes         a user's own protocol, and a host that runs it without I/O
    simulation    the protocols in virtual time, with simulated disks and networks
    chaos         faults on real clusters, and checks of what the clients saw
    bench         measurements of real clusters, and the demo
    grids         measurements of every combination of some parameters
    experiments   a cluster that the user breaks step by step, simulated or on Ray
    checking      searches for runs in which a protocol is unsafe
    traces        pictures of simulated runs
    report        pages and charts from benchmark results
    loading       `load`, which opens any saved results
"""

import importlib
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from raycons.lab.bench.databases.postgres import PostgresServer
    from raycons.lab.checking.contract import Counterexample
    from raycons.lab.checking.driver import check
    from raycons.lab.checking.nodes.faults import Faults
    from raycons.lab.checking.nodes.scenario import Scenario
    from raycons.lab.checking.result import CheckResult
    from raycons.lab.experiments.experiment import Experiment
    from raycons.lab.experiments.explanations.explanation import Explanation
    from raycons.lab.experiments.verdict import Verdict
    from raycons.lab.grids.results import Results
    from raycons.lab.grids.running import sweep
    from raycons.lab.loading import load
    from raycons.lab.nodes.journal import persistent
    from raycons.lab.nodes.mistakes import NodeError
    from raycons.lab.nodes.node import Node
    from raycons.lab.nodes.request import Request
    from raycons.lab.report.figure import Figure
    from raycons.lab.simulation.by_hand import PaxosByHand
    from raycons.lab.simulation.merging import simulate_merging
    from raycons.lab.variants.rules import MultiPaxos, Raft

__all__ = [
    "CheckResult",
    "Counterexample",
    "Experiment",
    "Explanation",
    "Faults",
    "Figure",
    "MultiPaxos",
    "Node",
    "NodeError",
    "PaxosByHand",
    "PostgresServer",
    "Raft",
    "Request",
    "Results",
    "Scenario",
    "Verdict",
    "check",
    "load",
    "persistent",
    "simulate_merging",
    "sweep",
]

_MODULE_OF = {
    "CheckResult": "checking.result",
    "Counterexample": "checking.contract",
    "Experiment": "experiments.experiment",
    "Explanation": "experiments.explanations.explanation",
    "Faults": "checking.nodes.faults",
    "Figure": "report.figure",
    "PaxosByHand": "simulation.by_hand",
    "PostgresServer": "bench.databases.postgres",
    "Scenario": "checking.nodes.scenario",
    "Verdict": "experiments.verdict",
    "check": "checking.driver",
    "simulate_merging": "simulation.merging",
    "MultiPaxos": "variants.rules",
    "Raft": "variants.rules",
    "Node": "nodes.node",
    "NodeError": "nodes.mistakes",
    "Request": "nodes.request",
    "persistent": "nodes.journal",
    "Results": "grids.results",
    "load": "loading",
    "sweep": "grids.running",
}


def __getattr__(name: str) -> Any:
    if name in _MODULE_OF:
        return getattr(importlib.import_module(f"{__name__}.{_MODULE_OF[name]}"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
