"""The loads of blocking processes, which are the same for raycons and its peers."""

from collections.abc import Iterable, Iterator, Sequence

import msgspec

from raycons.errors import BadArgument
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.suite.blocking.callers import PEER_CALLERS
from raycons.lab.bench.suite.loads.cases import DEFAULT_VALUE_BYTES, closed_loop_case
from raycons.lab.bench.suite.peers.cases import ComparedCase, peer_case, select_peers
from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.records import Case

OPERATIONS = ("write", "read", "lock", "queue")
CONNECT_S = 0.3  # of a process, for all systems


class BlockingCase(ComparedCase, frozen=True, kw_only=True):
    """A closed loop in each of some processes."""

    shape: Shape
    processes: int


def quick() -> Iterator[PlannedCase]:
    """Writes."""
    return blocking_cases(PEER_CALLERS, operations=("write",), processes=(1, 16), seconds=1.0)


def full() -> Iterator[PlannedCase]:
    """All operations."""
    return blocking_cases(PEER_CALLERS, operations=OPERATIONS, processes=(1, 16, 64), seconds=2.0)


def setup_time_s(cases: Iterable[PlannedCase]) -> float:
    """The approximate time to start the processes."""
    counts = (case.processes for case in cases if isinstance(case, BlockingCase))
    return max(counts, default=0) * CONNECT_S


def blocking_cases(
    names: Iterable[str],
    *,
    operations: Sequence[str],
    processes: Sequence[int],
    seconds: float,
    warm_up_s: float = 0.5,
    value_bytes: int = DEFAULT_VALUE_BYTES,
    shape: Shape | None = None,
    rounds: int = 5,
) -> Iterator[PlannedCase]:
    """The cases of raycons and of the named peers; raises BadArgument."""
    peers, shape = select_peers(names), shape or Shape()
    if others := [peer.name for peer in peers if peer.name not in PEER_CALLERS]:
        raise BadArgument(
            f"--processes has no blocking client for {others[0]}; it compares with "
            + " and ".join(PEER_CALLERS)
        )
    if shape.transport != "tcp":
        raise BadArgument("processes without Ray connect over TCP: leave out --transport actor")
    for operation in operations:
        for count in processes:
            like = "write" if operation == "queue" else operation
            ours = closed_loop_case(like, clients=count, value_bytes=value_bytes, shape=shape).case
            name = "peer-" + ours.name.replace(like, operation, 1)
            cases = {"": _blocking(ours, name, operation, count, "")}
            for peer in peers:
                theirs = peer_case(peer, operation, value_bytes, count)
                client = PEER_CALLERS[peer.name].client
                cases[peer.name] = _blocking(theirs, theirs.name, operation, count, client)
            for name, case in cases.items():
                yield BlockingCase(
                    case=case,
                    most_rounds=rounds,
                    peer=name,
                    shape=shape,
                    operation=operation,
                    value_bytes=value_bytes,
                    processes=count,
                    seconds=seconds,
                    warm_up_s=warm_up_s,
                )


def _blocking(case: Case, name: str, operation: str, processes: int, client: str) -> Case:
    """`case`, with each of its clients in a process of its own."""
    kept = case.parameters_without("read_share", "distribution")
    parameters = {**kept, "operation": operation, "processes": processes}
    return msgspec.structs.replace(
        case,
        name=name.replace("-clients", "-processes"),
        family="peer",
        parameters=parameters | ({"client": client} if client else {}),
    )
