"""A suite's loads on real clusters."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import numpy as np
import pytest
import uvloop

from raycons.config import Roles
from raycons.features.kv.handle import AsyncKv
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.suite.dispatch import measurement_dispatcher
from raycons.lab.bench.suite.environment import describe_environment
from raycons.lab.bench.suite.loads.cases import (
    closed_loop_case,
    multiprocess_case,
    open_loop_case,
    with_duration,
    ycsb_case,
)
from raycons.lab.bench.suite.loads.table import OPERATIONS_PER_ROUND, RECORDS, RecordTable
from raycons.lab.bench.suite.loads.ycsb import CORE_WORKLOADS, OperationMix, draw
from raycons.lab.bench.suite.plan import Plan
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.runner import begin_suite, missing_rounds, run_rounds
from raycons.lab.bench.suite.summary import summarize_suite
from tests.safety.local_cluster import leave_ray_out, local_cluster, run_async

ONE = Shape(replicas=1)
CASES = (
    closed_loop_case("write", clients=4),
    closed_loop_case("read", clients=4, value_bytes=8192, shape=ONE),
    ycsb_case("d", CORE_WORKLOADS["d"]),
    ycsb_case("e", CORE_WORKLOADS["e"]),
    ycsb_case("f", CORE_WORKLOADS["f"]),
    open_loop_case(100),
    multiprocess_case(2),
)
PLAN = Plan(
    profile="quick",
    cases=tuple(with_duration(planned, seconds=1.0, warm_up_s=0.1) for planned in CASES),
    rounds=2,
)


def test_separate_roles_appear_in_the_report_and_in_its_file_name(tmp_path: Path) -> None:
    roles = Roles(proposers=2, acceptors=5, replicas=3)
    case = closed_loop_case("write", shape=Shape(protocol="multipaxos", roles=roles)).case
    assert ResultStore(tmp_path).result(case.name) is None
    assert case.parameters.items() >= msgspec.structs.asdict(roles).items()
    assert case.durable == "synced to the disks of 3 of 5 acceptors"


@pytest.mark.slow
def test_a_scan_is_one_question_for_the_records_that_were_drawn(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    leave_ray_out(monkeypatch)
    asked: list[Any] = []

    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap([1])
            client = members.client()
            table = RecordTable(AsyncKv(client), value_bytes=8)
            await table.fill()
            read = client.read

            async def noted(query: Any, *more: Any) -> Any:
                done, lag_s = await read(query, *more)
                asked.append((query, done))
                return done, lag_s

            monkeypatch.setattr(client, "read", noted)
            handle: Any = SimpleNamespace(kv=lambda: AsyncKv(client))
            [scan] = table.operations(OperationMix(scan=1.0), 1, [handle])
            for number in range(50):
                await scan(number)

    run_async(story)
    drawn = draw(
        np.random.default_rng(1),
        OperationMix(scan=1.0),
        records=RECORDS,
        count=OPERATIONS_PER_ROUND,
    )
    assert [query.limit for query, _ in asked] == drawn.scanned[:50].tolist()
    for (query, done), record in zip(asked, drawn.records, strict=False):
        assert int(query.key.rpartition(b"/")[2]) == record
        assert len(done.pairs) == min(query.limit, RECORDS - record)


@pytest.mark.long
@pytest.mark.usefixtures("ray_session")
def test_every_kind_of_load_is_measured(tmp_path: Path) -> None:
    records = ResultStore(tmp_path / "out")
    begin_suite(records, PLAN, describe_environment())

    async def run() -> None:
        async with measurement_dispatcher() as measure:
            await run_rounds(
                missing_rounds(PLAN, records), records, measure, progress=lambda over, name: None
            )

    uvloop.run(run())
    summary = summarize_suite(records)
    assert [(case.problem, case.rounds) for case in summary.cases] == [("", 2)] * len(PLAN.cases)
    for case in summary.cases:
        figures = {name: figure.median for name, figure in case.figures.items()}
        assert figures["operations_per_second"] > 0
        assert 0 < figures["p50_ms"] <= figures["p99_ms"] <= figures["max_ms"]
        for samples in records.samples(case.name).values():
            assert len(samples) > 0
            assert samples.max() * 1e3 <= case.figures["max_ms"].max + 0.002
