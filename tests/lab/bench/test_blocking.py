"""Blocking processes, on raycons and on real peers."""

from pathlib import Path

import pytest
import uvloop

from raycons.errors import BadArgument
from raycons.lab.bench.suite.blocking.callers import PEER_CALLERS
from raycons.lab.bench.suite.blocking.cases import OPERATIONS, blocking_cases
from raycons.lab.bench.suite.dispatch import measurement_dispatcher
from raycons.lab.bench.suite.peers.cases import CATALOGUE, comparison_cases
from raycons.lab.bench.suite.peers.processes import ProcessGroup
from raycons.lab.bench.suite.records import Result, Round
from raycons.lab.report.content.peers import ratios
from tests.lab.bench.test_peers import need


@pytest.mark.usefixtures("processes")  # an installed Redis is asked for its version
def test_processes_are_compared_with_processes_and_coroutines_with_coroutines() -> None:
    load = {"operations": ("write",), "seconds": 1}
    planned = [
        *comparison_cases(["redis"], clients=(16,), **load),
        *blocking_cases(["redis"], processes=(16,), **load),
    ]
    results = [
        Result(case=each.case, rounds=(Round(at_s=0, figures={"operations_per_second": rate}),))
        for each, rate in zip(planned, (30, 10, 8, 4), strict=True)
    ]
    assert [each.spread.median for each in ratios(results, "operations_per_second")] == [3, 2]


def test_a_peer_without_a_blocking_client_is_refused() -> None:
    with pytest.raises(BadArgument, match="for zookeeper; it compares with etcd and redis"):
        [*blocking_cases(["zookeeper"], operations=OPERATIONS, processes=(1,), seconds=1)]


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("name", PEER_CALLERS)
def test_the_calls_of_a_peer_do_what_they_say(name: str, tmp_path: Path) -> None:
    need(name)

    async def main() -> None:
        with ProcessGroup(name, tmp_path) as running:
            async with CATALOGUE[name].serve(running, 1) as client:
                caller = PEER_CALLERS[name].connect(client.port)
                for value in (b"one", b"two"):  # the second only if the first has left nothing
                    caller.write("key", value)
                    caller.lock("lock")
                    assert caller.read("key") == caller.queue("queue", value) == value

    uvloop.run(main())


@pytest.mark.usefixtures("ray_session")
def test_each_operation_is_measured_in_processes() -> None:
    cases = blocking_cases([], operations=OPERATIONS, processes=(2,), seconds=0.4, warm_up_s=0.0)

    async def main() -> None:
        async with measurement_dispatcher() as measure:
            for case in cases:
                measured = await measure(case, 0)
                completed = len(measured.samples) - 2  # each process ends with a call in flight
                assert measured.figures["operations_per_second"] == completed / 0.4 > 0

    uvloop.run(main())
