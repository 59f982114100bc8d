"""The files of a suite, from which a report is written.

    DIR/suite.json            a `Suite`: the host, the software and the planned cases
    DIR/results/NAME.json     a `Result`: one case with all its rounds so far
    DIR/samples/NAME.npz      its raw samples, an array for each round: "0", "1", ...
    DIR/operations/NAME.npz   for a load, the `OPERATION` of each sample, in the same form
    DIR/raycons-VERSION/      the files of a sweep as that version left them; see `upgrading`

Samples are in seconds. Usually they are the latencies of all operations. For elections, they are
how long each trial had no leader, or no service. For a failover, they are when each operation was
acknowledged, from the start of the round on, like the figure `fault_at_s`. The samples of a
round with several rates follow each other in the order of its steps.

A case is one measurement under fixed circumstances, repeated in rounds with the same settings. Its
result is written after each round, by renaming a complete file. So an interrupted run keeps its
results, and a resumed one only needs the missing rounds.
"""

import contextlib
import fcntl
import hashlib
import json
import os
import re
import statistics
import zipfile
from collections.abc import Hashable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal

import msgspec
import numpy as np
import numpy.typing as npt

from raycons.errors import BadArgument
from raycons.lab.variants.places import take_turns

FORMAT = 2
# Increases when the same system would get other figures. Method 1, until 0.6.0, did not confirm a
# search or place the leader, and left out the operations in flight at the end of a closed loop.
METHOD = 2
# The same for the rounds that run as experiments; see `Round.method` and `is_comparable`.
EXPERIMENT_METHOD = 3
CORRECTED = (
    "raycons 0.9.0 and earlier measured simulated loads and a Node differently. They counted whole"
    " waves of operations, and left out those in flight at the start of a round. The seed chose"
    " the member of a leaderless Node's clients, and a reply from another member was free."
)
ALL_FIGURES = "*"  # in `Round.corrected`
SUITE = "suite.json"
RESULT_FILES = (SUITE, "results/*.json", "samples/*.npz", "operations/*.npz")
GRID = "grid"  # the profile of a sweep
PER_CLIENT = "one per client"  # the parameter `connections` of independent clients
PER_PROCESS = "one per process"
AUTO = "auto"  # the parameter `offered_per_second` of a search for the highest rate
SIMULATED_BACKEND = "simulated"  # the parameter `backend` in virtual time; other cases lack it
# A case omits these parameters while they have their default, so it matches those of older runs.
OMITTED_DEFAULTS: Mapping[str, str | float] = {
    "quorums": "majority",
    "heartbeat_ms": "default",
    "raft": "default",
    "pre_vote": "on",
    "jitter_ms": 0.0,
    "sync_ms": "default",
    "conflicts": "off",
    "members": "all",
    "down": "none",
    "read_level": "linearizable",
}
# What a protocol can show instead of numbers; see `Result.outcome`.
NEVER_RECOVERED = "never recovered"
NO_LEADER = "no leader"
NO_PROGRESS = "no progress"
NO_QUORUM = "no quorum"  # after the loss of a place
NO_SUCH_OPERATION = "no such operation"
CONFIRMATION_FACTOR = 5  # the run that confirms such a rate takes this many times `seconds`
NAME = re.compile(r"[a-z0-9][a-z0-9.-]*")  # of a case and its files
DIRECTORY_ADVICE = "name another directory"

Samples = npt.NDArray[np.float64]
# `start_s` counts from the start of the measurement. `location` is an index of `Case.locations`.
OPERATION = np.dtype([("start_s", np.float32), ("is_read", np.bool_), ("location", np.int16)])
NO_LOCATION = -1
Operations = npt.NDArray[np.void]  # of `OPERATION`

# The families of cases; a report has a section for each.
Family = Literal[
    "throughput",  # a closed loop of clients
    "rate",  # an open loop at a fixed rate
    "mix",  # reads and writes as in YCSB
    "election",  # faults of real leaders
    "simulated-election",  # the Raft paper's figure 16
    "failover",  # one fault, second by second
    "partition",  # the same, for the clients of both sides at each level
    "growth",  # against the length of the log, or the number of keys
    "watch",  # the delivery of changes to watchers
    "map",  # parallel maps, beside plain Ray tasks
    "peer",  # other systems, on the same host in the same run
    "command",  # a case of a single command, which is never saved
]


class Environment(msgspec.Struct, frozen=True, kw_only=True):
    """The host and the software of a suite."""

    host: str
    processor: str
    cores: int
    memory_bytes: int
    kernel: str
    disk: str  # the file system of the data, and its directory
    sync_ms: float  # the median time to append and sync a block of 4 KiB
    python: str
    ray: str
    raycons: str
    revision: str  # the commit, if the version in `raycons` does not identify the code
    load_average: float  # over the minute before the start
    machines: int = 1  # those of the Ray cluster over which members are spread


class CheckResult(msgspec.Struct, frozen=True):
    """A property that a run had to prove, and whether it did."""

    claim: str
    holds: bool
    detail: str


class Violation(msgspec.Struct, frozen=True):
    """A safety property that a measured protocol broke, as in an experiment's `Verdict`."""

    invariant: str  # "linearizability", "agreement", ...
    explanation: str

    @property
    def label(self) -> str:
        """The words that mark the protocol in a report."""
        labels = {"linearizability": "not linearizable", "assertion": "fails an assertion"}
        return labels.get(self.invariant, f"violates {self.invariant}")


class Suite(msgspec.Struct, frozen=True, kw_only=True):
    """What a run measures, where and when."""

    format: int = FORMAT
    method: int = 1  # see `METHOD`
    profile: str
    started: str  # ISO 8601, UTC
    environment: Environment
    # The planned number of rounds of each case, by family and name, in the order of a report. The
    # cases of a family are compared with each other, so they are planned and measured together.
    cases: Mapping[Family, Mapping[str, int]]
    claims: tuple[CheckResult, ...] = ()  # the results of proofs
    # Of a sweep that resumed after an upgrade: each earlier version, and the cases kept from it.
    inherited: Mapping[str, tuple[str, ...]] = {}

    @property
    def rounds(self) -> dict[str, int]:
        """The planned number of rounds of each case, by its name."""
        return {name: count for family in self.cases.values() for name, count in family.items()}


class Case(msgspec.Struct, frozen=True, kw_only=True):
    """One measurement and its circumstances."""

    name: str
    family: Family
    subject: str  # the measured system, as a report names it: "raycons, Raft", "etcd", ...
    parameters: Mapping[str, str | int | float | bool]  # clients=64, replicas=3, ...
    durable: str = ""  # what is on which disks when a client has its answer
    labels: tuple[str, ...] = ()  # of each member, such as its region; `leader` counts from 1
    is_node: bool = False  # whether the protocol is a user's `Node`
    # The axes of a grid that the protocol does not have. The case stands for all their values.
    inapplicable: tuple[str, ...] = ()
    locations: tuple[str, ...] = ()  # of the clients, by label; empty: they have no added delay
    setting_names: tuple[str, ...] = ()  # the parameters that are attributes of a user's class
    places: tuple[str, ...] = ()  # the rows of `rtt_ms` if `members` chose some; otherwise `labels`
    weights: tuple[float, ...] = ()  # of `locations`; empty: they are equal
    # The budget of a ranking. It affects no measurement, unlike the parameter of a rate search.
    max_p99_ms: float | None = None

    @property
    def clients_by_location(self) -> dict[str, int]:
        weights = self.weights or [1.0] * len(self.locations)
        turns = take_turns(weights, int(self.parameters["clients"])) if weights else []
        return {name: turns.count(number) for number, name in enumerate(self.locations)}

    @property
    def identity(self) -> Hashable:
        """What is measured; equal for the same case in two runs, whatever its name."""
        return self.family, self.subject, frozenset(self.parameters.items())

    def parameters_without(self, *names: str) -> dict[str, str | int | float]:
        return {name: value for name, value in self.parameters.items() if name not in names}

    @property
    def is_load(self) -> bool:
        """Whether it is a closed or an open loop of raycons's clients, without a fault."""
        return self.family in ("throughput", "rate")

    @property
    def is_simulated(self) -> bool:
        """Whether a grid ran it in virtual time, where throughput has no limit."""
        return self.parameters.get("backend") == SIMULATED_BACKEND


class Hardware(msgspec.Struct, frozen=True, kw_only=True):
    """The host of a Ray node, as in `Environment`."""

    processor: str
    memory_bytes: int
    disk: str
    sync_ms: float


class NodeUse(msgspec.Struct, frozen=True, kw_only=True):
    """A Ray node during one round."""

    node: str  # Ray's id
    host: str  # its name and address
    members: int
    clients: int  # processes
    cores: float
    processes: int  # members and clients on these cores, including those of other nodes
    other_load_percent: float  # the share of the cores that other programs used
    hardware: Hardware | None = None
    rtt_ms: float | None = None  # the median over the network to the members on other nodes


class RateStep(msgspec.Struct, frozen=True, kw_only=True):
    """One rate in a search for the highest one.

    Its samples, latencies and counts cover all runs at this rate. The rest is from the last run.
    """

    rate: float
    figures: Mapping[str, float]  # as in `Round`
    limited_by: str
    samples: int  # their number
    seconds: float | None = None  # of all runs together
    confirming: bool = False  # whether the last run was a long one, which may have failed


class Round(msgspec.Struct, frozen=True, kw_only=True):
    """One measurement of a case."""

    at_s: float  # when the round began, in seconds since the start of the suite
    # The names include units: operations_per_second, p50_ms, p99_ms, max_ms, resident_bytes, ...
    figures: Mapping[str, float]
    nodes: tuple[NodeUse, ...] = ()  # of members and clients; empty if they were not recorded
    limited_by: str = ""  # see `nodes.bottleneck`; "": unknown
    # Of a search, by rate. `figures` are then those of the highest sustained rate, and `limited_by`
    # is that of the next one.
    steps: tuple[RateStep, ...] = ()
    # The result of a search, except with method 1. If no rate passed, it is 0, and `figures` has
    # only a throughput of 0.
    confirmed_rate: float | None = None
    leader: int | None = None  # the member that led when the measurement began
    leader_changed: bool = False  # whether another one took over during a load
    linearizable: bool | None = None  # of the clients' history; None: it was not checked
    # The number of `operations` and the percentiles of their latency, for each of `Case.locations`.
    by_location: Mapping[str, Mapping[str, float]] = {}
    # Without a leader: the member that a fault hit, or that all clients without a location used.
    client_member: int | None = None
    method: int = 0  # `EXPERIMENT_METHOD`, if it ran as an experiment after 0.9.0
    corrected: tuple[str, ...] = ()  # the figures for which 0.9.0 would have given another value
    # With `down`, the member that led after the loss. `leader` is then the one before it.
    new_leader: int | None = None
    seconds: float | None = None  # if it ran longer than planned, to get enough samples


class Spread(msgspec.Struct, frozen=True):
    """The median and range of a figure over the rounds."""

    median: float
    min: float
    max: float

    def __iter__(self) -> Iterator[float]:
        return iter((self.median, self.min, self.max))

    @classmethod
    def of(cls, values: Sequence[float]) -> Spread:
        return cls(statistics.median(values), min(values), max(values))

    def rounded(self, digits: int) -> Spread:
        return Spread(*(round(value, digits) for value in self))


def spread(values: Sequence[float], digits: int = 3) -> Spread:
    """The median, least and greatest of some values, rounded.

    >>> spread([3.0, 1.0, 2.0])
    Spread(median=2.0, min=1.0, max=3.0)
    """
    return Spread.of(values).rounded(digits)


class Result(msgspec.Struct, frozen=True, kw_only=True):
    """A case and its rounds so far."""

    case: Case
    settings: Mapping[str, int | float] = {}  # of every round: seconds, warm_up_s, trials, ...
    rounds: tuple[Round, ...] = ()
    problem: str = ""  # why there are no more rounds, and what to do about it
    absent: bool = False  # no failure: the measured system is not on this host, or see `outcome`
    pooled: Mapping[str, float] = {}  # figures over all rounds, such as those of `with_statistics`
    # Such as `NEVER_RECOVERED`. One such round completes the case: the result then has no rounds,
    # whose median would hide it, and that of a `Node` is `absent`. `problem` has the details.
    outcome: str = ""
    violation: Violation | None = None  # the first one in any round
    # The milliseconds of `p50_ms` and `p99_ms` by cause, from a further run; one load per protocol.
    breakdown: Mapping[str, Mapping[str, float]] = {}

    def value(self, figure: str) -> float:
        """The value that reports show for a measured figure."""
        if figure in self.pooled:
            return self.pooled[figure]
        return statistics.median(self.values(figure))

    def values(self, figure: str) -> list[float]:
        """The values of one figure, from all rounds that have it."""
        return [each.figures[figure] for each in self.rounds if figure in each.figures]

    def spread(self, figure: str) -> Spread:
        """The `value` of a measured figure, with the range of its rounds."""
        values = self.values(figure)
        return Spread(self.value(figure), min(values), max(values))

    def spreads(self, **digits: int) -> dict[str, Spread | None]:
        """The spread of each of these figures, to so many decimals; None if no round has it."""
        found = {figure: self.values(figure) for figure in digits}
        return {name: spread(them, digits[name]) if them else None for name, them in found.items()}

    def ratio(self, other: Result, figure: str, digits: int = 3) -> Spread:
        """A figure divided by that of another case, round by round."""
        rounds = zip(self.values(figure), other.values(figure), strict=True)
        return spread([ours / theirs for ours, theirs in rounds], digits)


def case_digest(parameters: Mapping[str, str | int | float]) -> str:
    """The end of the name of a grid's case."""
    return hashlib.sha256(json.dumps(parameters, sort_keys=True).encode()).hexdigest()[:8]


def is_comparable(before: Result, after: Result, figure: str) -> bool:
    """Whether no correction between two runs of a case affects this figure; see `CORRECTED`."""
    rounds = (*before.rounds, *after.rounds)
    if len({one.method for one in rounds}) <= 1:
        return True
    return all({figure, ALL_FIGURES}.isdisjoint(one.corrected) for one in rounds)


class UnsupportedFormat(BadArgument):
    """Another release wrote the file, perhaps with other fields."""


class _Format(msgspec.Struct):
    format: int


class MemoryStore(dict[str, Result]):
    """The results of a run that has no directory, by name. It keeps no samples."""

    def result(self, name: str) -> Result | None:
        """The result of a case; None if it has no rounds yet."""
        return self.get(name)

    def save(self, result: Result, samples: object = None, operations: object = None) -> None:
        self[result.case.name] = result


class ResultStore:
    """The directory of one suite.

    Raises BadArgument if `path` holds something else; the message names the file and says what to
    do.
    """

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.path = Path(path)

    # --- the suite --------------------------------------------------------------------------------

    def begin(self, suite: Suite) -> None:
        """Create the directory, or update the description of a resumed suite."""
        for directory in (self.path, self.path / "results", self.path / "samples"):
            directory.mkdir(parents=True, exist_ok=True)
        _write_json(self.path / SUITE, suite)

    def suite(self) -> Suite | None:
        """The suite in the directory; None if there is none yet."""
        file = self.path / SUITE
        if not file.exists():
            return None
        format = _read(file, _Format, DIRECTORY_ADVICE).format
        if format != FORMAT:
            raise UnsupportedFormat(
                f"{file} has format {format}, but this release reads {FORMAT}: read it with the "
                "release that wrote it, or use another directory"
            )
        return _read(file, Suite, DIRECTORY_ADVICE)

    @contextlib.contextmanager
    def lock(self) -> Iterator[None]:
        """Lock the directory, because two runs would overwrite each other's rounds.

        Raises BadArgument if another run is using it.
        """
        descriptor = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            os.close(descriptor)
            raise BadArgument(
                f"another run is writing to {self.path}: wait for it to finish, or "
                f"{DIRECTORY_ADVICE}"
            ) from error
        except OSError:
            pass  # some network file systems cannot lock directories
        try:
            yield
        finally:
            os.close(descriptor)

    # --- results ----------------------------------------------------------------------------------

    def result(self, name: str) -> Result | None:
        """The result of a case; None if it has no rounds yet."""
        file = self._result_file(name)
        if not file.exists():
            return None
        return _read(file, Result, f"remove it to measure that case again, or {DIRECTORY_ADVICE}")

    def results(self) -> Iterator[Result]:
        """All results, in the planned order."""
        suite = self.suite()
        for name in suite.rounds if suite is not None else ():
            result = self.result(name)
            if result is not None:
                yield result

    def save(
        self, result: Result, samples: Samples | None = None, operations: Operations | None = None
    ) -> None:
        """Write a result, and the raw samples and the operations of its newest round."""
        name, newest = result.case.name, len(result.rounds) - 1
        for folder, array in (("samples", samples), ("operations", operations)):
            if array is not None:
                # Arrays from before the first round belong to a result that the user has removed.
                kept = self._arrays(folder, name) if newest else {}
                _write_arrays(self.path / folder / f"{name}.npz", kept | {str(newest): array})
        _write_json(self._result_file(name), result)

    def remove(self, name: str) -> None:
        """Delete the result of a case, and its arrays."""
        self._result_file(name).unlink()
        for folder in ("samples", "operations"):
            (self.path / folder / f"{name}.npz").unlink(missing_ok=True)

    def samples(self, name: str) -> dict[str, Samples]:
        """The raw samples of a case, by the number of the round; empty if there are none."""
        return self._arrays("samples", name)

    def operations(self, name: str) -> dict[str, Operations]:
        """The operation of each of these samples. Faults, and runs until 0.9.0, have none."""
        return self._arrays("operations", name)

    def _arrays(self, folder: str, name: str) -> dict[str, Any]:
        file = self.path / folder / f"{name}.npz"
        if not file.exists():
            return {}
        with self._reading_samples(name, file), np.load(file) as arrays:
            return {key: arrays[key] for key in arrays.files}

    def sample_counts(self, name: str) -> dict[str, int]:
        """The lengths of the arrays of `samples`, from their headers alone."""
        file = self.path / "samples" / f"{name}.npz"
        counts = {}
        if file.exists():
            with self._reading_samples(name, file), zipfile.ZipFile(file) as arrays:
                for entry in arrays.namelist():
                    with arrays.open(entry) as array:
                        np.lib.format.read_magic(array)
                        shape, _, _ = np.lib.format.read_array_header_1_0(array)
                    counts[entry.removesuffix(".npy")] = shape[0]
        return counts

    @contextlib.contextmanager
    def _reading_samples(self, name: str, file: Path) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # a damaged zip file can raise many types
            remedy = (
                "remove it to continue without these samples, and also remove "
                f"{self._result_file(name)} to measure that case again"
            )
            raise _corrupt_file_error(file, error, remedy) from error

    def _result_file(self, name: str) -> Path:
        if not NAME.fullmatch(name):
            raise ValueError(
                f"{name!r} is not a valid name for a case: use lower-case letters, digits, dots "
                "and dashes"
            )
        return self.path / "results" / f"{name}.json"


def _read[T](file: Path, type: type[T], remedy: str) -> T:
    try:
        return msgspec.json.decode(file.read_bytes(), type=type)
    except (OSError, ValueError, msgspec.MsgspecError) as error:
        raise _corrupt_file_error(file, error, remedy) from error


def _corrupt_file_error(file: Path, error: Exception, remedy: str) -> BadArgument:
    return BadArgument(f"{file} cannot be read ({error}); {remedy}")


def _write_arrays(file: Path, arrays: Mapping[str, Any]) -> None:
    file.parent.mkdir(exist_ok=True)
    part = file.with_suffix(".part")
    with part.open("wb") as stream:
        np.savez_compressed(stream, **arrays)
    part.replace(file)


def _write_json(file: Path, content: Suite | Result) -> None:
    part = file.with_suffix(".part")
    part.write_bytes(msgspec.json.format(msgspec.json.encode(content)))
    part.replace(file)
