"""The table of `raycons bench compare --peers`."""

import io

from rich.console import Console

from raycons.cli.bench.peers import PeerReport, render_comparison, rows
from raycons.lab.bench.suite.records import Case, Result, Round, Spread


def result(
    subject: str, throughputs: list[float], problem: str = "", begin_s: float = 0.0, **more: str
) -> Result:
    case = Case(
        name=subject.lower().replace(", ", "-"),
        family="peer",
        subject=subject,
        parameters={"operation": "write", "value_bytes": 64, "clients": 64, **more},
        durable=f"what {subject} promises",
    )
    taken = [
        Round(at_s=begin_s, figures={"operations_per_second": one, "p50_ms": 6400 / one})
        for one in throughputs
    ]
    return Result(case=case, rounds=tuple(taken), problem=problem)


def test_each_peer_has_its_ratio_round_by_round_its_promise_and_its_problem() -> None:
    ours, etcd, redis = rows(
        [
            result("raycons, Raft", [100.0, 400.0]),
            result("etcd", [50.0, 100.0]),
            result("Redis", [], problem="install it"),
        ]
    )
    assert (ours.throughput_ratio, ours.rounds) == (None, 2)
    assert etcd.throughput_ratio == etcd.p50_ratio == Spread(3.0, 2.0, 4.0)
    assert (redis.operations_per_second, redis.throughput_ratio) == (None, None)

    screen = io.StringIO()
    report = PeerReport(directory=None, rows=(ours, etcd, redis))
    Console(file=screen, width=200).print(render_comparison(report))
    shown = screen.getvalue()
    assert "3 times as much" in shown
    assert "what etcd promises" in shown
    assert "Redis: install it" in shown


def test_a_peer_of_another_time_has_no_ratio_and_says_why() -> None:
    _, etcd = rows(
        [result("raycons, Raft", [100.0, 400.0]), result("etcd", [50.0, 100.0], begin_s=3600.0)]
    )
    assert (etcd.rounds, etcd.throughput_ratio) == (2, None)
    assert "a different time from raycons" in etcd.problem


def test_the_gateway_has_a_ratio_to_the_peer_that_the_same_client_measured() -> None:
    ours, gateway, etcd, redis = rows(
        [
            result("raycons, Raft", [800.0]),
            result("raycons, gateway", [400.0], client="gRPC"),
            result("etcd", [100.0], client="gRPC"),
            result("Redis", [1600.0], client="RESP"),
        ]
    )
    ratios = [row.throughput_ratio.median for row in (gateway, etcd, redis)]
    assert (ratios, gateway.ratios_to, ours.throughput_ratio) == ([4.0, 8.0, 0.5], "etcd", None)
