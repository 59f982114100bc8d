"""Compares Raft and MultiPaxos in a small suite, and checks a history across each one's failovers.

The host's speed changes within seconds. So all clusters run at the same time, and take turns in
many time slices. The faults come last, so that they do not disturb the loads.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterator, Sequence

import msgspec
from msgspec.structs import replace

from raycons.aio import AsyncCluster
from raycons.config import Roles
from raycons.errors import ClusterError
from raycons.lab.bench.availability.failover import failover_trials
from raycons.lab.bench.availability.faults import FaultKind
from raycons.lab.bench.demo.time_slices import SlicedLoads
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.harness.connections import open_connections
from raycons.lab.bench.harness.scratch import scratch_directory, scratch_root
from raycons.lab.bench.suite.elections.cases import ElectionCase, election_case
from raycons.lab.bench.suite.environment import describe_environment
from raycons.lab.bench.suite.loads.cases import LoadCase, closed_loop_case, with_duration
from raycons.lab.bench.suite.loads.clusters import LoadRunner
from raycons.lab.bench.suite.plan import Plan, PlannedCase
from raycons.lab.bench.suite.records import CheckResult, Result, ResultStore
from raycons.lab.bench.suite.runner import (
    Measure,
    Measurement,
    begin_suite,
    missing_rounds,
    run_rounds,
)
from raycons.lab.bench.suite.setups import ClusterCase, Setup
from raycons.lab.bench.suite.statistics import with_statistics
from raycons.lab.chaos.recorded_clients import RECORDED_CLIENTS, HistoryResult, RecordedClients

SETUPS = (
    Setup(Shape()),
    Setup(Shape(protocol="multipaxos")),
    Setup(Shape(protocol="multipaxos", roles=Roles(proxies=0))),
)
CLIENTS = (1, 8, 64)
ROUNDS = 4
SLICES = 7  # per round
LOAD_S = 0.56  # of a round, in all its slices
WARM_UP_S = 0.04  # of each slice
KILLS = 3
PAUSES = 2
PACE_S = 0.02  # between the operations of a recorded client, which should add little load
OPERATIONS_PER_KEY = 4  # few, because the next write to a key hides the loss of the previous one


class ProtocolResult(msgspec.Struct, frozen=True, kw_only=True):
    """The medians of one protocol, without those that could not be measured."""

    protocol: str
    operations_per_second: dict[int, float]  # by the number of clients
    p50_ms: dict[int, float]
    failover_ms: float | None  # after a kill
    pause_failover_ms: float | None = None
    linearizable: bool | None  # whether that was proven; None: no history was recorded
    problems: list[str]


class ComparisonReport(msgspec.Struct, frozen=True, kw_only=True):
    """The results of all protocols, and whether all measurements and checks succeeded."""

    verdict: bool
    clients: tuple[int, ...]
    kills: int
    pauses: int = 0
    protocols: list[ProtocolResult]


async def compare_protocols(
    records: ResultStore, progress: Callable[[str], None]
) -> ComparisonReport:
    """Measure a suite into an empty directory, in the Ray that this process has joined.

    `progress` is called with each next step. Failures are part of the report.
    """
    loads = [_load(setup, clients) for setup in SETUPS for clients in CLIENTS]
    faults = [planned for setup in SETUPS for planned in _faults(setup)]
    plan = Plan(profile="demo", cases=(*loads, *faults), rounds=max(ROUNDS, KILLS, PAUSES))
    suite = begin_suite(records, plan, describe_environment())
    async with LoadRunner() as clusters:
        for setup in SETUPS:
            progress(f"starting {_name(setup)}")
            with contextlib.suppress(ClusterError):  # each of its cases reports the error
                await clusters.cluster_of(_load(setup, CLIENTS[0]))
        progress(f"measuring throughput and latency in {ROUNDS * SLICES} alternating time slices")
        async with contextlib.AsyncExitStack() as connections:
            measure = SlicedLoads(clusters, loads, connections).measure
            await _alternate(replace(plan, cases=tuple(loads)), "clients", records, measure)
        progress(f"killing each leader {KILLS} times, and pausing it {PAUSES} times")
        checks = await _measure_faults(clusters, replace(plan, cases=tuple(faults)), records)
    records.begin(replace(suite, claims=tuple(checks[it] for it in SETUPS if it in checks)))
    protocols = [_summarize(setup, records, checks.get(setup)) for setup in SETUPS]
    verdict = all(each.linearizable and not each.problems for each in protocols)
    return ComparisonReport(
        verdict=verdict, clients=CLIENTS, kills=KILLS, pauses=PAUSES, protocols=protocols
    )


async def _measure_faults(
    clusters: LoadRunner, plan: Plan, records: ResultStore
) -> dict[Setup, CheckResult]:
    """Inject one fault in each round, and check the clients' history across it."""
    histories: dict[Setup, list[HistoryResult]] = {}

    async def measure(planned: PlannedCase, number: int) -> Measurement:
        assert isinstance(planned, ElectionCase)
        cluster = await clusters.cluster_of(planned)
        with _recorded_clients(prefix=f"{planned.fault}-{number}/") as clients:
            try:
                async with _running(clients, cluster):
                    return await (await failover_trials(cluster, planned.fault))(1)
            finally:  # a protocol that loses writes may also crash its members
                histories.setdefault(planned.setup, []).append(await clients.check_history())

    await _alternate(plan, "fault", records, measure)
    return {setup: _check(setup, found) for setup, found in histories.items()}


async def _alternate(plan: Plan, parameter: str, records: ResultStore, measure: Measure) -> None:
    """Run all rounds. Within each, the cases that agree on `parameter` run next to each other."""
    rounds = missing_rounds(plan, records)
    rounds.sort(key=lambda turn: (turn[0], turn[1].case.parameters[parameter]))
    await run_rounds(rounds, records, measure)


def _load(setup: Setup, clients: int) -> LoadCase:
    load = with_duration(closed_loop_case("write", clients=clients), LOAD_S, WARM_UP_S)
    return _on(setup, replace(load, processes=0, slices=SLICES, most_rounds=ROUNDS))


def _faults(setup: Setup) -> list[ElectionCase]:
    counts: dict[FaultKind, int] = {"kill": KILLS, "pause": PAUSES}
    return [
        _on(setup, election_case(fault, trials=1, most_rounds=count))
        for fault, count in counts.items()
    ]


def _on[C: ClusterCase](setup: Setup, planned: C) -> C:
    """Move a case from the default cluster to this one."""
    case = replace(
        planned.case,
        name=planned.case.name + setup.suffix,
        subject=setup.subject,
        parameters={**planned.case.parameters, **setup.parameters},
        durable=setup.durable,
    )
    return replace(planned, case=case, shape=setup.shape, dedicated=setup)


def _name(setup: Setup) -> str:
    return setup.subject.removeprefix("raycons, ")


@contextlib.contextmanager
def _recorded_clients(prefix: str) -> Iterator[RecordedClients]:
    with (
        scratch_directory("demo") as root,
        RecordedClients(
            root / "history.jsonl",
            keep_in=scratch_root(),
            prefix=prefix,
            pace_s=PACE_S,
            operations_per_key=OPERATIONS_PER_KEY,
        ) as clients,
    ):
        yield clients


@contextlib.asynccontextmanager
async def _running(clients: RecordedClients, cluster: AsyncCluster) -> AsyncIterator[None]:
    """Run independent clients until the context ends, and then read all their keys."""
    stopped = asyncio.Event()
    async with open_connections(cluster, RECORDED_CLIENTS) as handles, asyncio.TaskGroup() as group:
        for number, handle in enumerate(handles):
            group.create_task(clients.run(handle.kv, number, stopped.is_set))
        yield
        stopped.set()
    await clients.final_reads(cluster.kv())


def _check(setup: Setup, histories: Sequence[HistoryResult]) -> CheckResult:
    """The histories have no keys in common, so their union is linearizable if each of them is."""
    failures = [history.proof.detail for history in histories if not history.proof.holds]
    operations = sum(history.operations for history in histories)
    detail = failures[0] if failures else f"{operations:,} operations"
    return CheckResult(f"the history of {_name(setup)} is linearizable", not failures, detail)


def _summarize(setup: Setup, records: ResultStore, check: CheckResult | None) -> ProtocolResult:
    results = [one for one in records.results() if one.case.subject == setup.subject]
    problems = list(dict.fromkeys(one.problem for one in results if one.problem))
    if check and not check.holds:
        problems.insert(0, check.detail)

    def measured(planned: PlannedCase) -> Result | None:
        result = records.result(planned.case.name)
        return with_statistics(result, records) if result and result.rounds else None

    loads = {n: one for n in CLIENTS if (one := measured(_load(setup, n)))}
    kills, pauses = map(measured, _faults(setup))
    return ProtocolResult(
        protocol=_name(setup),
        operations_per_second={n: one.value("operations_per_second") for n, one in loads.items()},
        p50_ms={n: one.value("p50_ms") for n, one in loads.items()},
        failover_ms=kills.value("p50_ms") if kills else None,
        pause_failover_ms=pauses.value("p50_ms") if pauses else None,
        linearizable=check.holds if check else None,
        problems=problems,
    )
