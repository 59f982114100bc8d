"""Each figure of the closed and the open loop, compared with the truth of a model server."""

import asyncio
from typing import Any

import numpy as np
import pytest

from raycons.errors import ClusterError
from raycons.lab.bench.harness.workload import OVERLOAD_ERRORS, closed_loop, open_loop, summarize
from raycons.lab.bench.suite.loads.measuring import pool_closed_loops, pool_open_loops
from tests.lab.calibration.servers import ModelServer, Stall
from tests.lab.calibration.virtual_time import run

PERCENTILES = ("p50_ms", "p99_ms", "p999_ms", "max_ms")
# A distribution in which each percentile has its own value.
TAILED_S = np.repeat([0.01, 0.05, 0.1, 0.2], [1940, 52, 7, 1])
TAILED_S = np.random.default_rng(0).permutation(TAILED_S).tolist()
TAILED_MS = dict(zip(PERCENTILES, (10, 50, 100, 200), strict=True))
NO_LOSS = {"failed": 0, "unanswered": 0, "dropped": 0}


def closed(server: ModelServer, clients: int, seconds: float = 2, processes: int = 1) -> Any:
    load: Any = {"clients": clients // processes, "seconds": seconds, "tolerated": OVERLOAD_ERRORS}

    async def main() -> Any:
        return await asyncio.gather(*(closed_loop(server, **load) for _ in range(processes)))

    measured, commits = pool_closed_loops(run(main()))
    assert commits == sum(request.ok for request in server.log)
    return measured.figures


def at_rate(server: ModelServer, rate: float, seconds: float = 2, **options: Any) -> Any:
    load = run(open_loop(server, operations_per_second=rate, seconds=seconds, **options))
    measured, commits = pool_open_loops([load])
    assert commits + load.unanswered == sum(request.ok for request in server.log)
    # `recovered` is an input of the search, and is calibrated with it.
    return {name: value for name, value in measured.figures.items() if name != "recovered"}


class TestClosedLoop:
    @pytest.mark.parametrize("processes", [1, 4])
    def test_a_saturated_server_obeys_littles_law(self, processes: int) -> None:
        truth = {"operations_per_second": 200, "failed": 0, **dict.fromkeys(PERCENTILES, 80)}
        assert closed(ModelServer(capacity=200), 16, processes=processes) == pytest.approx(truth)

    @pytest.mark.parametrize("ms", [170, 230, 300, 450])
    def test_clients_that_move_in_waves(self, ms: float) -> None:
        figures = closed(ModelServer(latencies_s=[ms / 1e3]), 64)
        assert figures["operations_per_second"] == pytest.approx(64e3 / ms, abs=0.05)

    def test_a_queue_that_outlasts_the_warm_up(self) -> None:
        assert closed(ModelServer(capacity=100), 400)["operations_per_second"] == 100

    def test_a_latency_distribution(self) -> None:
        figures = closed(ModelServer(latencies_s=TAILED_S), 8, seconds=sum(TAILED_S) / 8)
        truth = {"operations_per_second": 8 / np.mean(TAILED_S), "failed": 0, **TAILED_MS}
        assert figures == pytest.approx(truth, rel=0.01)

    @pytest.mark.parametrize(("at_s", "lost_s"), [(0.2, 2.7), (1, 3), (3.5, 1), (4.4, 0.1)])
    def test_a_stall_keeps_its_latency_wherever_it_falls(self, at_s: float, lost_s: float) -> None:
        figures = closed(ModelServer(capacity=200, stall=Stall(at_s, 3)), 8, seconds=4)
        assert (figures["p50_ms"], figures["max_ms"]) == pytest.approx((40, 3040), abs=6)
        assert figures["operations_per_second"] == pytest.approx(200 * (1 - lost_s / 4), abs=2)

    @pytest.mark.parametrize(("seconds", "failed", "waited_ms"), [(2, 16, 2000), (5, 24, 3600)])
    def test_timeouts_do_not_hide_a_stall(self, seconds: int, failed: int, waited_ms: int) -> None:
        server = ModelServer(latencies_s=[0.1], stall=Stall(0.95, 3.55), timeout_s=1)
        figures = closed(server, 8, seconds)
        assert (figures["failed"], figures["max_ms"]) == pytest.approx((failed, waited_ms))

    def test_refusals_are_neither_commits_nor_fast_answers(self) -> None:
        figures = closed(ModelServer(latencies_s=[0.04], refuses_every=2), 1)
        truth = {"operations_per_second": 25, "failed": 50, **dict.fromkeys(PERCENTILES, 40)}
        assert figures == pytest.approx(truth)

    def test_a_round_without_an_answer_has_no_figures(self) -> None:
        with pytest.raises(ClusterError, match="no operation completed"):
            closed(ModelServer(latencies_s=[5]), 2)

    def test_the_summary_of_a_single_command(self) -> None:
        report = summarize(run(closed_loop(ModelServer(capacity=200), clients=4, seconds=2)))
        assert (report.operations_per_second, report.operations, report.seconds) == (200, 400, 2)
        assert (report.clients, report.p50_ms, report.p99_ms) == (4, 20, 20)


class TestOpenLoop:
    def test_a_latency_distribution(self) -> None:
        truth = {"operations_per_second": 500, "offered": 2000, "completed": 2000, **NO_LOSS}
        truth |= {"backlog_growth_percent": 0, **TAILED_MS}
        assert at_rate(ModelServer(latencies_s=TAILED_S), 500, 4) == pytest.approx(truth, rel=0.002)

    def test_a_latency_beyond_the_whole_run(self) -> None:
        truth = {"operations_per_second": 50, "offered": 100, "completed": 100, **NO_LOSS}
        truth |= {"backlog_growth_percent": 0, **dict.fromkeys(PERCENTILES, 3000)}
        assert at_rate(ModelServer(latencies_s=[3]), 50) == pytest.approx(truth)

    @pytest.mark.parametrize("at_s", [0.5, 2, 4.5])
    def test_a_stall_delays_all_that_were_due_in_it(self, at_s: float) -> None:
        figures = at_rate(ModelServer(stall=Stall(at_s, 1)), 100, 5)
        # A fifth of the operations wait, uniformly for up to a second.
        assert [figures[name] for name in PERCENTILES] == pytest.approx([2, 952, 997, 1002], abs=11)
        assert figures["completed"] == 500

    def test_an_overload(self) -> None:
        figures = at_rate(ModelServer(capacity=200), 300)
        # An operation that is due at time t waits for t / 2.
        truth = {"p50_ms": 750, "p99_ms": 1240, "p999_ms": 1249, "max_ms": 1250, **NO_LOSS}
        truth |= {"operations_per_second": 200, "offered": 600, "completed": 600}
        assert figures == pytest.approx({**truth, "backlog_growth_percent": 50}, rel=0.01)

    def test_refusals(self) -> None:
        figures = at_rate(ModelServer(refuses_every=10), 100)
        assert (figures["failed"], figures["completed"]) == (20, 180)
        assert (figures["operations_per_second"], figures["p50_ms"]) == (90, 2)

    def test_timeouts_count_with_their_wait(self) -> None:
        figures = at_rate(ModelServer(stall=Stall(0.995, 1), timeout_s=0.4), 100)
        assert (figures["failed"], figures["p99_ms"]) == (60, 400)
        assert figures["operations_per_second"] == 70

    def test_a_server_that_never_recovers(self) -> None:
        figures = at_rate(ModelServer(stall=Stall(1.495, 99)), 100, max_in_flight=30)
        counts = [figures[name] for name in ("completed", "failed", "unanswered", "dropped")]
        assert (counts, figures["operations_per_second"]) == ([100, 0, 30, 70], 50)
        assert figures["max_ms"] == pytest.approx(
            7000, abs=20
        )  # the load, the lag and the patience
