"""Each of these benches runs for a moment, from its options to its report, on the tests' Ray."""

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from raycons.cli import main
from raycons.lab.bench.availability import failover, partition
from raycons.lab.bench.keys import bound, loads
from tests.runtime.cluster.cluster_factory import ClusterFactory

Bench = Callable[..., Any]
BRIEFLY = ("--clients", "2", "--seconds", "1.5")


@pytest.fixture(scope="module")
def name(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The option that selects the one cluster of this file."""
    cluster_factory = ClusterFactory(tmp_path_factory.mktemp("benches"))
    cluster_factory.start(fault_injection=True)
    yield f"--name={cluster_factory.name}"
    cluster_factory.clear()


@pytest.fixture
def bench(
    ray_session: None, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Bench:
    """Runs `raycons bench` in this process, with short warm-ups; returns its report."""
    import ray

    address = ray.get_runtime_context().gcs_address
    for module, constant in (
        (bound, "WARM_UP_S"),
        (loads, "WARM_UP_S"),
        (failover, "SETTLE_S"),
        (partition, "BEFORE_S"),
        (partition, "AFTER_S"),
    ):
        monkeypatch.setattr(module, constant, 0.1)

    def run(*arguments: str) -> Any:
        code = main.run(["bench", *arguments, "--ray", address, "--format=json"])
        output = capsys.readouterr()
        assert code == 0, output.err
        return json.loads(output.out)

    return run


def test_write_reports_the_costs_of_a_commit(bench: Bench, name: str) -> None:
    report = bench("write", name, "--clients", "1", "--seconds", "1.5")
    # An append and its acknowledgement. The slower follower may get several entries at once.
    assert report["messages_per_commit"] >= 2
    assert report["cpu_per_commit_us"] > 0


def test_write_names_its_connections(bench: Bench, name: str) -> None:
    assert bench("write", name, *BRIEFLY, "--connections=9")["connections"] == 2


def test_read_reports_throughput_and_latency(bench: Bench, name: str) -> None:
    report = bench("read", name, *BRIEFLY, "--level=session")
    assert (report["operation"], report["level"], report["clients"]) == ("read", "session", 2)
    assert report["operations_per_second"] > 0
    assert 0 < report["p50_ms"] <= report["p99_ms"]


def test_bound_reports_throughput_and_latency_without_a_cluster(bench: Bench) -> None:
    report = bench("bound", *BRIEFLY)
    assert report["operations_per_second"] > 0
    assert 0 < report["p50_ms"] <= report["p99_ms"]


def test_compare_divides_the_figures_of_writes_by_those_of_the_bound(
    bench: Bench, name: str
) -> None:
    report = bench("compare", name, *BRIEFLY, "--rounds=1")
    ours, bound = (report[f"{each}_operations_per_second"] for each in ("raycons", "bound"))
    ratio = ours["median"] / bound["median"]
    assert report["throughput_ratio"]["median"] == pytest.approx(ratio, abs=0.001)


@pytest.mark.long
def test_transactions_compares_transfers_with_plain_two_phase_commit(
    bench: Bench, name: str
) -> None:
    (figures,) = bench("transactions", name, *BRIEFLY, "--rounds=1")["transfers"]
    assert figures["clients"] == 2
    assert figures["p50_ratio"]["median"] > 0


def test_cap_reports_that_the_minority_serves_only_old_reads(bench: Bench, name: str) -> None:
    report = bench("cap", name, "--seconds=1", "--rate=10", "--keep-leader")
    share = {(one["side"], one["level"]): one["answered_percent"] for one in report["served"]}
    assert share["minority", "linearizable"] == 0 < share["minority", "stale"]
    assert share["majority", "linearizable"] > 0


def test_failover_reports_the_time_until_the_next_write(bench: Bench, name: str) -> None:
    report = bench("failover", name, "--fault=pause", "--trials=1")
    assert (report["fault"], report["trials"]) == ("pause", 1)
    assert report["failover_ms"]["p50"] > 0


@pytest.mark.long
def test_compare_relates_blocking_processes_to_those_of_etcd(bench: Bench) -> None:
    load = ("--processes=2", "--operation=write", "--seconds=1.5", "--rounds=1")
    ours, etcd = bench("compare", "--peers=etcd", *load)["rows"]
    assert (ours["processes"], etcd["processes"], etcd["subject"]) == (2, 2, "etcd")
    assert etcd["throughput_ratio"]["median"] > 0


@pytest.mark.long
def test_start_subtracts_the_time_of_ray_alone(bench: Bench) -> None:
    report = bench("start", "--rounds=1")
    assert len(report) == 4
    for row in report:
        ours, alone, added = (
            row[f"{key}_s"]["median"] for key in ("raycons", "ray_alone", "added")
        )
        assert min(ours, alone) > 0
        assert added == pytest.approx(ours - alone, abs=0.02)
