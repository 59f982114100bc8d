"""The loads of each profile: each differs from the usual load in what its name says.

The usual load has a cluster with default settings (Raft, three replicas, disk, TCP), 64 clients,
each with its own connection, and values of 64 bytes. YCSB's records have 1,000 bytes.
"""

from collections.abc import Hashable, Iterable, Iterator

import msgspec

from raycons.features.kv.handle import Level
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.suite.loads.placement import MAX_PROCESSES
from raycons.lab.bench.suite.loads.search import USUAL_LONG_RUNS, USUAL_SHORT_RUNS
from raycons.lab.bench.suite.loads.table import RECORDS
from raycons.lab.bench.suite.loads.ycsb import CORE_WORKLOADS, OperationMix
from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.records import (
    AUTO,
    CONFIRMATION_FACTOR,
    NO_LOCATION,
    PER_CLIENT,
    Family,
)
from raycons.lab.bench.suite.setups import ClusterCase, Setup, compared_shapes
from raycons.lab.variants.places import take_turns

WRITE = OperationMix(update=1.0, distribution="uniform")
READ = OperationMix(read=1.0, distribution="uniform")
LOCK = OperationMix(lock=1.0, distribution="uniform")
SIMPLE_MIXES = {"write": WRITE, "read": READ, "lock": LOCK}

DEFAULT_CLIENTS = 64
MULTIPROCESS_CLIENTS = 256  # in all processes together: enough to keep eight of them busy
DEFAULT_VALUE_BYTES = 64
RECORD_BYTES = 1000
OTHER_SHAPES = (Shape(replicas=1), Shape(storage="memory"))

ROUND_OVERHEAD_S = 0.5  # the additional time of a round, on two busy cores
CONNECT_S = 0.003


class LoadCase(ClusterCase, frozen=True, kw_only=True):
    """A load on a cluster."""

    mix: OperationMix
    value_bytes: int
    clients: int = 0  # of a closed loop
    connections: int = DEFAULT_CLIENTS
    # The actors that run the clients; 0: the measuring process does; None: by the free cores.
    processes: int | None = None
    operations_per_second: float = 0  # of an open loop; 0: this is a closed loop
    seconds: float = 1.5  # of each round, after the warm-up
    warm_up_s: float = 0.5
    slices: int = 1  # the demo splits a round into time slices, each with its own warm-up
    max_p99_ms: float | None = None  # of a search
    locations: tuple[int, ...] = ()  # the home of each of `Case.locations`
    read_level: Level = "linearizable"
    min_samples: int = 0  # a simulation runs on until each location has so many
    conflicts: float | None = None  # the share of operations on the hot key; see `Experiment`

    @property
    def client_locations(self) -> list[int]:
        """Each client's index in `locations`. Connections are where the first clients are."""
        if not self.locations:
            return [NO_LOCATION] * self.clients
        return take_turns(self.case.weights or [1.0] * len(self.locations), self.clients)

    @property
    def searches_rate(self) -> bool:
        """Whether a round tries many rates, each for `seconds`, and then confirms one."""
        return self.case.parameters.get("offered_per_second") == AUTO

    @property
    def wanted_nodes(self) -> int:
        """One for each member and client actor."""
        return super().wanted_nodes + (MAX_PROCESSES if self.processes is None else self.processes)

    @property
    def group(self) -> Hashable:
        """A search overloads its cluster, so it shares that with no other case."""
        return self.case.name if self.searches_rate else super().group

    @property
    def settings(self) -> dict[str, int | float]:
        """The duration of a round, the number of keys, and the cluster's heartbeat."""
        keys = RECORDS if self.conflicts is None else self.clients
        load = {"seconds": self.seconds, "warm_up_s": self.warm_up_s, "keys": keys}
        if self.slices > 1:
            load["slices"] = self.slices
        return {**load, **self.setup.heartbeat, **self.setup.code}

    @property
    def round_s(self) -> float:
        short, long = (USUAL_SHORT_RUNS, USUAL_LONG_RUNS) if self.searches_rate else (1, 0)
        return (
            (short + CONFIRMATION_FACTOR * long) * self.seconds
            + (short + long) * (self.warm_up_s + ROUND_OVERHEAD_S)
            + self.connections * CONNECT_S
        )


def with_duration(planned: LoadCase, seconds: float, warm_up_s: float) -> LoadCase:
    """The same load with another duration."""
    return msgspec.structs.replace(planned, seconds=seconds, warm_up_s=warm_up_s)


def setup_time_s(cases: Iterable[PlannedCase]) -> float:
    """The approximate time to start the clusters for the loads among these cases."""
    shapes = {one.shape for one in cases if isinstance(one, LoadCase) and not one.dedicated}
    return sum(Setup(shape).start_s for shape in shapes)


def smoke() -> Iterator[LoadCase]:
    """Loads that only test whether everything works: they are too short for comparisons."""
    few = (
        closed_loop_case("write"),
        closed_loop_case("read"),
        ycsb_case("a", CORE_WORKLOADS["a"]),
        open_loop_case(500),
    )
    return (with_duration(planned, seconds=0.5, warm_up_s=0.1) for planned in few)


def quick() -> Iterator[LoadCase]:
    """The most important loads, for a few seconds each."""
    return (with_duration(planned, seconds=1.0, warm_up_s=0.3) for planned in _quick())


def full() -> Iterator[LoadCase]:
    """All loads, with enough steps for curves."""
    return (with_duration(planned, seconds=5.0, warm_up_s=1.0) for planned in _full())


def _quick() -> Iterator[LoadCase]:
    for clients in (1, 16, 64, 256):
        yield _dedicated(closed_loop_case("write", clients=clients))
    for clients in (64, 1024):
        yield _dedicated(closed_loop_case("write", clients=clients, batching=True))
    for clients in (1, 64, 256):
        yield closed_loop_case("read", clients=clients)
    for value_bytes in (1024, 65536):
        yield closed_loop_case("write", value_bytes=value_bytes)
    for shape in compared_shapes(3):
        yield _dedicated(closed_loop_case("write", shape=shape))
    yield from _over_actor_calls("write")
    yield multiprocess_case(2)
    for letter in CORE_WORKLOADS:
        yield ycsb_case(letter, CORE_WORKLOADS[letter])
    for rate in (500, 2000):
        yield open_loop_case(rate)
    yield from _rate_searches()


def _full() -> Iterator[LoadCase]:
    for operation in ("write", "read"):
        for clients in (1, 4, 16, 64, 256):
            yield _dedicated(closed_loop_case(operation, clients=clients))
        for clients in (64, 1024):
            yield _dedicated(closed_loop_case(operation, clients=clients, batching=True))
        yield from _over_actor_calls(operation)
        for value_bytes in (16, 1024, 4096, 16384, 65536):
            yield closed_loop_case(operation, value_bytes=value_bytes)
    for shape in (*compared_shapes(3, 5, 7), *OTHER_SHAPES):
        for clients in (1, 16, 64, 256):
            yield _dedicated(closed_loop_case("write", shape=shape, clients=clients))
        yield _dedicated(closed_loop_case("read", shape=shape))
    for processes in (1, 2, 4, 8):
        yield multiprocess_case(processes)
    for letter, mix in CORE_WORKLOADS.items():
        yield ycsb_case(letter, mix)
        if mix.distribution == "zipfian":
            yield ycsb_case(letter, msgspec.structs.replace(mix, distribution="uniform"))
    for rate in (250, 500, 1000, 2000, 4000, 8000):
        yield open_loop_case(rate)
    yield from _rate_searches()


def _rate_searches() -> Iterator[LoadCase]:
    for shape in (Shape(), *compared_shapes(3)):
        name = f"write-highest-rate{Setup(shape).suffix}"
        search = _load(name, "rate", "write", WRITE, shape, offered_per_second=AUTO)
        yield msgspec.structs.replace(_dedicated(search), most_rounds=3)


def _over_actor_calls(operation: str) -> Iterator[LoadCase]:
    """Each request of an independent client is a call, and many of them overload a small host."""
    shape = Shape(transport="actor")
    for clients in (1, 16):
        yield _dedicated(closed_loop_case(operation, clients=clients, shape=shape))
    yield _dedicated(closed_loop_case(operation, shape=shape, batching=True))


def _dedicated(planned: LoadCase) -> LoadCase:
    """For loads that compare clusters: none of those should be older or fuller than the others."""
    return msgspec.structs.replace(planned, dedicated=Setup(planned.shape))


# --- cases ----------------------------------------------------------------------------------------


def closed_loop_case(
    operation: str,
    *,
    clients: int = DEFAULT_CLIENTS,
    value_bytes: int = DEFAULT_VALUE_BYTES,
    shape: Shape | None = None,
    batching: bool = False,
) -> LoadCase:
    """A closed loop of writes, reads or locks. `batching` clients share one connection."""
    shape = shape or Shape()
    size = "" if value_bytes == DEFAULT_VALUE_BYTES else f"-{value_bytes}-bytes"
    name = f"{operation}-{clients}-clients{size}{Setup(shape).suffix}"
    mix = SIMPLE_MIXES[operation]
    load = _load(name, "throughput", operation, mix, shape, value_bytes, clients)
    return _varied(load, "batching", connections=1) if batching else load


def multiprocess_case(processes: int) -> LoadCase:
    """Writes by clients that are spread evenly over several processes."""
    usual = closed_loop_case("write", clients=MULTIPROCESS_CLIENTS)
    return _varied(usual, f"{processes}-processes", processes=processes)


def ycsb_case(letter: str, mix: OperationMix) -> LoadCase:
    """The YCSB workload `letter`, with the distribution of keys in `mix`."""
    name, operation = f"ycsb-{letter}-{mix.distribution}", f"YCSB {letter.upper()}"
    return _load(name, "mix", operation, mix, Shape(), RECORD_BYTES, DEFAULT_CLIENTS)


def open_loop_case(operations_per_second: int) -> LoadCase:
    """Writes at a fixed rate."""
    name = f"write-{operations_per_second}-per-second"
    load = _load(name, "rate", "write", WRITE, Shape(), offered_per_second=operations_per_second)
    return msgspec.structs.replace(load, operations_per_second=operations_per_second)


def _varied(load: LoadCase, suffix: str, **fields: int) -> LoadCase:
    """The same load with other values of some fields, which its parameters and its name show."""
    name, parameters = f"{load.case.name}-{suffix}", {**load.case.parameters, **fields}
    case = msgspec.structs.replace(load.case, name=name, parameters=parameters)
    return msgspec.structs.replace(load, case=case, **fields)


def _load(
    name: str,
    family: Family,
    operation: str,
    mix: OperationMix,
    shape: Shape,
    value_bytes: int = DEFAULT_VALUE_BYTES,
    clients: int = 0,
    **more_parameters: str | int,
) -> LoadCase:
    setup = Setup(shape)
    parameters: dict[str, str | int | float] = {
        "operation": operation,
        "read_share": mix.read + mix.scan + mix.read_modify_write / 2,
        "distribution": mix.distribution,
        "value_bytes": value_bytes,
        **setup.parameters,
    }
    if clients:
        parameters["clients"] = clients
    parameters["connections"] = PER_CLIENT if clients else DEFAULT_CLIENTS
    return LoadCase(
        case=setup.case(name, family, parameters | more_parameters),
        shape=shape,
        mix=mix,
        value_bytes=value_bytes,
        clients=clients,
        connections=clients or DEFAULT_CLIENTS,
    )
