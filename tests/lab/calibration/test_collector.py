"""A load generator does not collect garbage while it measures."""

import contextlib
import gc
import weakref
from functools import partial
from typing import Any

import pytest
import uvloop

from raycons.lab.bench.harness import collector
from raycons.lab.bench.harness.arena import Shape, throwaway_cluster
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.workload import closed_loop, open_loop
from raycons.lab.bench.suite.loads.table import RecordTable
from raycons.lab.bench.suite.loads.ycsb import KINDS, OperationMix
from tests.lab.calibration.servers import ModelServer, collects_garbage
from tests.lab.calibration.virtual_time import run

LOOPS = [partial(closed_loop, clients=2), partial(open_loop, operations_per_second=10)]


def settings() -> object:
    return gc.isenabled(), gc.get_threshold()


@pytest.mark.parametrize("loop", LOOPS)
@pytest.mark.parametrize("ending", [None, RuntimeError])
def test_a_loop_pauses_the_collector_and_restores_it(loop: Any, ending: Any) -> None:
    before, server, seen = settings(), ModelServer(latencies_s=[0.2]), set()

    async def operation(number: int) -> None:
        seen.add(collects_garbage())
        await server()
        if ending and number == 5:
            raise ending

    with pytest.raises(ExceptionGroup) if ending else contextlib.nullcontext():
        run(loop(operation, seconds=1))
    assert seen == {False}
    assert settings() == before and collects_garbage()


@pytest.mark.parametrize("disable", [gc.disable, partial(gc.set_threshold, 0)])
def test_a_disabled_collector_stays_disabled(disable: Any) -> None:
    disable()
    before = settings()
    with collector_paused():
        pass
    assert settings() == before


def test_a_setting_that_the_program_changes_meanwhile_stays() -> None:
    with collector_paused():
        gc.set_threshold(900)
    assert gc.get_threshold()[0] == 900


def test_pauses_can_end_in_any_order() -> None:
    before, first = settings(), contextlib.ExitStack()
    first.enter_context(collector_paused())
    with collector_paused():
        first.close()
        assert not collects_garbage()
    assert settings() == before


def test_garbage_is_bounded_in_a_long_run(monkeypatch: pytest.MonkeyPatch) -> None:
    class Cycle:
        def __init__(self) -> None:
            self.itself = self

    monkeypatch.setattr(collector, "MAX_NEW_OBJECTS", 5000)
    alive: weakref.WeakSet[Cycle] = weakref.WeakSet()
    with collector_paused():
        for _ in range(30_000):
            alive.add(Cycle())
            assert len(alive) < 5100


@pytest.mark.usefixtures("ray_session")
def test_real_operations_leave_nothing_to_collect() -> None:
    async def main() -> None:
        async with throwaway_cluster(Shape(replicas=1)) as cluster:
            await (table := RecordTable(cluster.kv(), value_bytes=8)).fill()
            for kind in KINDS:
                shares: Any = {kind: 1.0}
                [operation] = table.operations(OperationMix(**shares), 0, [cluster])
                await operation(0)
                with collector_paused():
                    gc.collect(0)
                    for number in range(200):
                        await operation(number)
                    assert gc.collect(0) < 200, kind

    uvloop.run(main())
