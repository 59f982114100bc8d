"""All peers by name, and their loads, which are the same as those of raycons."""

from collections.abc import Iterable, Iterator, Sequence

import msgspec

from raycons.errors import BadArgument
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.options import PEERS
from raycons.lab.bench.suite.loads.cases import DEFAULT_VALUE_BYTES, closed_loop_case, with_duration
from raycons.lab.bench.suite.peers.contract import Peer
from raycons.lab.bench.suite.peers.etcd import ETCD
from raycons.lab.bench.suite.peers.ray_actors import ACTOR, BOUND, GATEWAY
from raycons.lab.bench.suite.peers.redis import REDIS
from raycons.lab.bench.suite.peers.syncobj import PYSYNCOBJ
from raycons.lab.bench.suite.peers.watching import CONNECTIONS, WATCHES
from raycons.lab.bench.suite.peers.zookeeper import ZOOKEEPER
from raycons.lab.bench.suite.plan import NotInstalled, PlannedCase
from raycons.lab.bench.suite.records import Case

QUICK = ("etcd", "redis", "actor", "bound")
ETCD_OPERATIONS = ("watch", "page")  # compared through etcd's protocol alone
ROUND_OVERHEAD_S = 0.2
PEER_START_S = 2.0  # on two cores: none for an actor, five for Java

CATALOGUE = {
    peer.name: peer for peer in (GATEWAY, ETCD, ZOOKEEPER, REDIS, *PYSYNCOBJ, ACTOR, BOUND)
}
assert tuple(CATALOGUE) == PEERS


class ComparedCase(PlannedCase, frozen=True, kw_only=True):
    """A closed loop on one of the compared systems."""

    peer: str  # "": raycons
    operation: str  # "write", "read", "lock", "queue", "watch" or "page"
    value_bytes: int
    seconds: float
    warm_up_s: float

    @property
    def settings(self) -> dict[str, int | float]:
        return {"seconds": self.seconds, "warm_up_s": self.warm_up_s}

    @property
    def round_s(self) -> float:
        return self.warm_up_s + self.seconds + ROUND_OVERHEAD_S


class PeerCase(ComparedCase, frozen=True, kw_only=True):
    """A closed loop of clients on a peer."""

    clients: int


def quick() -> Iterator[PlannedCase]:
    """Writes and locks, compared with peers that most hosts have."""
    yield from comparison_cases(
        QUICK, operations=("write",), clients=(1, 64), seconds=1.0, warm_up_s=0.3
    )
    yield from comparison_cases(
        QUICK, operations=("lock",), clients=(1,), seconds=1.0, warm_up_s=0.3
    )


def full() -> Iterator[PlannedCase]:
    """Writes, reads and locks, compared with all peers."""
    operations = ("write", "read", "lock")
    return comparison_cases(
        PEERS, operations=operations, clients=(1, 64, 256), seconds=2.0, warm_up_s=0.5
    )


def setup_time_s(cases: Iterable[PlannedCase]) -> float:
    """The approximate time to start the peers."""
    return len({case.peer for case in cases if isinstance(case, PeerCase)}) * PEER_START_S


def comparison_cases(
    names: Iterable[str],
    *,
    operations: Sequence[str],
    clients: Sequence[int],
    seconds: float,
    warm_up_s: float = 0.5,
    value_bytes: int = DEFAULT_VALUE_BYTES,
    shape: Shape | None = None,
    rounds: int = 5,
) -> Iterator[PlannedCase]:
    """The cases of raycons and of the named peers. Raises BadArgument for an unknown name."""
    peers = select_peers(names)
    for operation in operations:
        for number in clients:
            if operation not in ETCD_OPERATIONS:
                load = closed_loop_case(
                    operation, clients=number, value_bytes=value_bytes, shape=shape, batching=True
                )
                name = f"peer-{load.case.name.removesuffix('-batching')}"
                case = msgspec.structs.replace(load.case, name=name, family="peer")
                # In this process, like the clients of the peers.
                load = msgspec.structs.replace(load, case=case, most_rounds=rounds, processes=0)
                yield with_duration(load, seconds, warm_up_s)
            for peer in peers:
                if _supports(peer, operation):
                    yield PeerCase(
                        case=peer_case(peer, operation, value_bytes, number),
                        most_rounds=rounds,
                        peer=peer.name,
                        operation=operation,
                        value_bytes=value_bytes,
                        clients=number,
                        seconds=seconds,
                        warm_up_s=warm_up_s,
                    )


def _supports(peer: Peer, operation: str) -> bool:
    able = {"write": True, "read": bool(peer.reads), "lock": peer.locks}
    return peer.watches if operation in ETCD_OPERATIONS else able[operation]


def peer_case(peer: Peer, operation: str, value_bytes: int, clients: int) -> Case:
    """The description of a load on a peer."""
    size = "" if value_bytes == DEFAULT_VALUE_BYTES else f"-{value_bytes}-bytes"
    watches: dict[str, str | int]
    watches = {"operation": "watched change", "watches": WATCHES, "connections": CONNECTIONS}
    return Case(
        name=f"peer-{peer.name}-{operation}-{clients}-clients{size}",
        family="peer",
        subject=peer.subject,
        parameters={
            "operation": operation,
            "value_bytes": value_bytes,
            "replicas": peer.replicas,
            **_version(peer),
            "client": peer.client,
            "clients": clients,
            **(watches if operation == "watch" else {}),
        },
        durable=f"a read: {peer.reads}" if operation == "read" else peer.durable,
    )


def _version(peer: Peer) -> dict[str, str]:
    try:
        found = peer.find()
    except NotInstalled:
        return {}
    return {"version": found} if found else {}


def select_peers(names: Iterable[str]) -> list[Peer]:
    """The peers with these names, without duplicates. Raises BadArgument for an unknown name."""
    unknown = [name for name in names if name not in CATALOGUE]
    if unknown:
        raise BadArgument(f"no peer {unknown[0]!r}; choose from {', '.join(CATALOGUE)}")
    return [CATALOGUE[name] for name in dict.fromkeys(names)]
