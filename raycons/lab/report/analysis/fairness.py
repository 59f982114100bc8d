"""Finds the numbers that were not measured on equal terms with those beside them."""

from collections.abc import Sequence

from raycons.lab.bench.suite.records import Result
from raycons.lab.report.analysis.searches import THROUGHPUT

CLOSED_CONNECTION = "only the built-in protocols notice a closed connection"
CLIENT_TIMEOUT = "a Node's clients wait out their timeout at a silent member"
BATCHING = "only the built-in protocols batch automatically"


def remarks(result: Result, results: Sequence[Result]) -> dict[str, str]:
    """For each figure of a `Node` that the built-in protocols have an advantage in, the reason."""
    case, fault = result.case, result.case.parameters.get("fault")
    rivals = (it.case for it in results if it.case.parameters.get("fault") == fault)
    if not case.is_node or all(rival.is_node for rival in rivals):
        return {}
    if fault in ("kill", "node"):
        return {"p50_ms": CLOSED_CONNECTION}
    if fault is not None:
        has_no_leader = any(taken.client_member for taken in result.rounds)
        return {"p50_ms": CLIENT_TIMEOUT} if has_no_leader else {}
    if case.parameters.get("clients") == 1:
        return {}  # there is nothing to batch
    return dict.fromkeys((THROUGHPUT, "messages_per_commit"), BATCHING)
