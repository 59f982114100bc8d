"""How a load is spread over processes, and which bottleneck their CPU times reveal."""

import numpy as np
import pytest

from raycons.lab.bench.harness.workload import ClosedLoopResult, OpenLoopResult
from raycons.lab.bench.suite.loads.measuring import pool_closed_loops, pool_open_loops
from raycons.lab.bench.suite.loads.placement import affordable_processes, client_nodes
from raycons.lab.bench.suite.loads.processes import share_of
from raycons.lab.bench.suite.nodes import bottleneck
from raycons.lab.bench.suite.probes import Probe
from raycons.lab.bench.suite.statistics import is_sustained
from raycons.lab.grids.planning import plan_grid


def node(name: str, cores: int = 4, kernel: str = "") -> Probe:
    return Probe(True, name, name, kernel or name, tuple(range(cores)), cores, 0, 0, 0)


@pytest.mark.parametrize(
    ("clients", "connections", "expected"),
    [(10, None, [(4, 4), (3, 3), (3, 3)]), (10, 1, [(4, 1), (3, 1), (3, 1)]), (2, 9, [(1, 1)] * 2)],
)
def test_no_client_is_lost_and_each_process_has_a_connection(
    clients: int, connections: int | None, expected: list[tuple[int, int]]
) -> None:
    grid = {"clients": clients, "connections": connections, "processes": np.int64(3), "rate": 90}
    (load,) = plan_grid(grid).cases
    shares = [share_of(load, number, load.processes) for number in range(load.processes)]
    assert [(one.clients, one.connections) for one in shares] == expected
    assert sum(one.operations_per_second for one in shares) == 90
    assert load.wanted_nodes == 3 + len(expected)


def test_the_default_keeps_the_process_and_the_name_of_released_sweeps() -> None:
    (load,) = plan_grid({}).cases
    assert (load.processes, load.case.name) == (0, "load-raft-3-replicas-64-clients-0df8d7a9")


def test_samples_are_pooled_before_percentiles_are_taken() -> None:
    loads = [ClosedLoopResult(1, n, 1, np.full(n, s)) for n, s in ((90, 0.001), (10, 0.1))]
    figures = pool_closed_loops(loads)[0].figures
    assert (figures["operations_per_second"], figures["p50_ms"], figures["p99_ms"]) == (100, 1, 100)


def test_a_growing_backlog_is_not_sustained_but_a_scattered_latency_is() -> None:
    scattered = np.random.default_rng(1).uniform(0.2, 0.4, 2000)
    for latencies_s, expected in ((np.linspace(0.02, 0.1, 2000), False), (scattered, True)):
        load = OpenLoopResult(2000, 0, 0, 0, 2.0, 1920, 2000, latencies_s)
        assert is_sustained(pool_open_loops([load])[0].figures, 1000) == expected


def test_clients_avoid_the_nodes_of_members() -> None:
    members = [node(name, 64) for name in "abc"]
    spare = [node("d", 2), node("e", 2)]
    assert [one.node for one in client_nodes(members + spare, members, 5)] == [*"deded"]
    assert [one.node for one in client_nodes(members, members, 3)] == [*"abc"]


def test_the_suite_starts_a_process_for_each_free_core() -> None:
    laptops = [node("a", cores) for cores in (2, 6, 64)]
    assert [affordable_processes([one]) for one in laptops] == [1, 3, 4]
    real, virtual = ([node(name, 2, kernel) for name in "abcd"] for kernel in ("", "shared"))
    assert [affordable_processes(nodes) for nodes in (real, virtual)] == [2, 1]


@pytest.mark.parametrize(
    ("client", "leader", "busy", "quota", "verdict"),
    [
        (0.97, 0.9, 4.0, 4, "clients"),
        (0.5, 1.1, 2.4, 4, "member"),
        (0.5, 0.6, 3.9, 4, "host"),
        (0.5, 0.6, 1.9, 2, "host"),
        (0.5, 0.6, 1.9, 4, "none"),
    ],
)
def test_the_busiest_process_or_else_a_full_host_is_the_limit(
    client: float, leader: float, busy: float, quota: int, verdict: str
) -> None:
    before = [node("a")._replace(is_member=n < 2, quota=quota) for n in range(4)]
    shares = zip(before, (0.4, leader, 0.4, client), strict=True)
    after = [one._replace(at_s=2, own_s=2 * share, busy_s=2 * busy) for one, share in shares]
    assert bottleneck(before, after) == ({"client_cpu": client, "member_cpu": leader}, verdict)
