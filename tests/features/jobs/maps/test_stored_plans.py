"""The next coordinator continues with the counts of the previous one."""

from random import Random

import msgspec
import pytest

from raycons.features.jobs.maps.core.blame import AttemptHistory
from raycons.features.jobs.maps.core.planner import RunReport
from raycons.features.jobs.maps.core.triage import TriagePlanner
from raycons.features.jobs.maps.storage.plans import StoredPlans
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.spec import BatchSpec
from tests.features.jobs.maps.in_memory import create_batch, in_memory_client


@pytest.mark.parametrize("tail", [[True], []], ids=["0.4.0", "other releases"])
def test_extra_tries_are_stored_and_a_plan_without_them_opens(tail: list[bool]) -> None:
    spec = BatchSpec("a", total=1)
    planner = TriagePlanner(spec.run_options, slots=1, random=Random(0))
    planner.replan({0: 1}, spec.run_options)
    run = planner.next_run(0.0)
    assert run is not None
    planner.finished(run, RunReport(recorded=0, raised=1, executed=1, took_s=1.0), 0.0)

    async def scenario(records: BatchRecords) -> None:
        plans = StoredPlans(records)
        await plans.store(planner, spec)
        assert (await plans.load(spec))[0].history == AttemptHistory({0: 1}, extra_tries={0: 1})
        earlier = msgspec.msgpack.decode(await records.runs.plan(0))[:4] + tail
        await records.runs.put_plans({0: msgspec.msgpack.encode(earlier)}, [])
        assert (await plans.load(spec))[0].history == AttemptHistory({0: 1})

    with in_memory_client() as client:
        id = create_batch(client, "a", abs, [0])
        client.run(lambda it: scenario(BatchRecords(it, id)))
