"""Directories like those of a suite, with figures from simple formulas."""

import asyncio
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from random import Random

import numpy as np
from msgspec.structs import replace

from raycons.lab.bench.suite.latencies import measurement
from raycons.lab.bench.suite.loads.search import search_rates
from raycons.lab.bench.suite.plan import Plan, PlannedCase
from raycons.lab.bench.suite.records import (
    Case,
    Environment,
    Family,
    NodeUse,
    Result,
    ResultStore,
    Round,
    Samples,
    Suite,
)
from raycons.lab.bench.suite.runner import Measurement, begin_suite, missing_rounds, run_rounds

ENVIRONMENT = Environment(
    host="laptop", processor="a processor", cores=2, memory_bytes=8 << 30, kernel="Linux 6.1",
    disk="ext4, /data", sync_ms=0.21, python="3.11.7", ray="2.60.0", raycons="0.1.0",
    revision="0a1b2c3", load_average=0.4,
)  # fmt: skip
IDLE_NODE = NodeUse(
    node="0a1b2c3d4e", host="laptop (127.0.0.1)", members=3, clients=1, cores=8, processes=4,
    other_load_percent=3,
)  # fmt: skip
CURVES = {"raycons, Raft": 1.0, "raycons, MultiPaxos": 0.9}
PEERS = {"etcd": 0.09, "a plain Ray actor": 0.05, "physical bound": 2.1}


class SuiteBuilder:
    """Fills a directory; `pace` is how fast the machine is."""

    def __init__(
        self, path: Path, pace: float = 1.0, rounds: int = 3, seconds: float = 1.5
    ) -> None:
        self.records = ResultStore(path)
        self.random = Random(pace)
        self.pace = pace
        self.rounds = rounds
        self.settings = {"seconds": seconds}
        self.planned: dict[Family, dict[str, int]] = {}

    def begin(self) -> None:
        self.records.begin(
            Suite(
                profile="quick", started="2026-12-18T00:00:00Z", environment=ENVIRONMENT,
                cases=self.planned,
            )
        )  # fmt: skip

    def case(
        self,
        family: Family,
        subject: str,
        parameters: Mapping[str, str | int | float],
        figures: Mapping[str, float],
        samples: Samples | None = None,
        problem: str = "",
    ) -> None:
        """Rounds whose figures lie within 2 % of those given."""
        name = f"{family}-{sum(map(len, self.planned.values()))}"
        self.planned.setdefault(family, {})[name] = self.rounds
        case = Case(
            name=name, family=family, subject=subject, parameters=parameters,
            durable="synced on a majority" if family == "peer" else "",
        )  # fmt: skip
        rounds: tuple[Round, ...] = ()
        self.begin()
        self.records.save(Result(case=case, problem=problem))
        for number in range(0 if problem else self.rounds):
            noisy = {key: value * self.random.uniform(0.98, 1.02) for key, value in figures.items()}
            rounds = (*rounds, Round(at_s=float(number), figures=noisy))
            self.records.save(Result(case=case, settings=self.settings, rounds=rounds), samples)

    def load(
        self, family: Family, subject: str, share: float, clients: int, **more: str | int
    ) -> None:
        throughput = self.pace * share * 60_000 * clients / (clients + 40)
        p50_ms = 1e3 * clients / throughput
        figures = {
            "operations_per_second": throughput,
            "p50_ms": p50_ms,
            "p99_ms": p50_ms * 2.5,
            "max_ms": p50_ms * 9,
        }
        usual = {
            "operation": "write", "value_bytes": 64, "replicas": 3, "storage": "disk",
            "protocol": subject.removeprefix("raycons, ").lower(),
        }  # fmt: skip
        self.case(family, subject, {**usual, "clients": clients, **more}, figures)


def fill(path: Path, pace: float = 1.0, rounds: int = 3) -> SuiteBuilder:
    """A directory with something of every family."""
    maker = SuiteBuilder(path, pace, rounds)
    chance = np.random.default_rng(1)
    for subject, share in CURVES.items():
        for clients in (1, 4, 16, 64, 256, 1024):
            maker.load("throughput", subject, share, clients)
    for value_bytes in (16, 1024, 65536):
        maker.load(
            "throughput", "raycons, Raft", 900 / (900 + value_bytes), 64, value_bytes=value_bytes
        )
    maker.load("throughput", "raycons, Raft", 1.4, 64, storage="memory")
    for rate_per_second in (1000, 5000, 20000):
        latency = {"p50_ms": 1 + rate_per_second / 9e3, "p99_ms": 3 + rate_per_second / 2e3}
        maker.case("rate", "raycons, Raft", {"rate_per_second": rate_per_second}, latency)
    for workload in "ABCDEF":
        figures = {"operations_per_second": 9000.0 + 4000 * "FEADBC".index(workload)}
        maker.case("mix", "raycons, Raft", {"workload": workload}, figures)
    for fault, detection_ms, timeout_ms in (
        ("kill", 12, 200), ("partition", 280, 200), ("pause", 290, 200), ("transfer", 4, 200),
        ("pause", 20, 12), ("pause", 75, 50), ("pause", 450, 300),
    ):  # fmt: skip
        times_ms = 20 + chance.gamma(9, detection_ms / 9, 30)
        figures = {
            "p50_ms": float(np.median(times_ms)),
            "max_ms": float(times_ms.max()),
            "detection_ms": float(detection_ms),
            "election_ms": 14.0,
            "first_commit_ms": 6.0,
            "restless_percent": 100 / timeout_ms,
        }
        given = {"fault": fault, "election_timeout_ms": timeout_ms}
        maker.case("election", "raycons, Raft", given, figures, times_ms / 1e3)
    for least_ms in (12, 25, 50, 100, 150):
        for pre_vote in ("on", "off"):
            times_ms = least_ms + chance.gamma(4, least_ms / 6, 200)
            parameters = {"timeout_ms": f"{least_ms}-{2 * least_ms}", "pre_vote": pre_vote}
            figures = {"p50_ms": float(np.median(times_ms)), "max_ms": float(times_ms.max())}
            maker.case("simulated-election", "raycons, Raft", parameters, figures, times_ms / 1e3)
    acknowledged_s = chance.uniform(0, 12, 6_000)
    acknowledged_s = acknowledged_s[(acknowledged_s < 5) | (acknowledged_s > 5.3)]
    maker.case("failover", "raycons, Raft", {"fault": "kill"}, {"fault_at_s": 5.0}, acknowledged_s)
    for side, level in (("majority", "session"), ("minority", "session"), ("minority", "write")):
        asked_s = np.arange(0, 7, 0.025)
        refused = (asked_s > 1) & (asked_s < 5) if level == "write" else asked_s < 0
        columns = (asked_s, np.where(refused, np.nan, 0.003), np.where(refused, np.nan, 0.1))
        figures = {"unanswered_percent": 0.0, "cut_at_s": 1.0, "healed_at_s": 5.0}
        requests = np.stack(columns, axis=1)
        maker.case("partition", "raycons", {"side": side, "level": level}, figures, requests)
    for entries in (1_000, 10_000, 100_000, 1_000_000):
        figures = {"restart_s": 0.4 + entries / 9e5, "resident_bytes": 9e7 + 110.0 * entries}
        maker.case("growth", "raycons, Raft", {"entries": entries}, figures)
    for watchers in (10, 100, 1000):
        figures = {"p50_ms": 2.0 + watchers / 100, "p99_ms": 5.0 + watchers / 50}
        maker.case("watch", "raycons, Raft", {"watchers": watchers, "processes": 10}, figures)
    for units in (10_000, 100_000):
        figures = {
            "operations_per_second": units / 5,
            "tasks_per_second": 1e3,
            "ratio": units / 5e3,
        }
        maker.case("map", "raycons, Raft", {"units": units, "unit_ms": 0}, figures)
    for clients in (1, 64, 256):
        maker.load("peer", "raycons, Raft", 1.0, clients)
        for subject, share in PEERS.items():
            maker.load("peer", subject, share, clients)
    absent = "not found; install it with: apt-get install zookeeper"
    maker.case("peer", "ZooKeeper", {"clients": 64}, {}, problem=absent)
    return maker


async def serve(capacity: float, rate: float, seconds: float = 2.0) -> Measurement:
    """An open loop on a cluster whose leader manages `capacity` operations per second."""
    latencies_s = np.full(200, 0.002 if rate <= capacity else 0.5)
    made = measurement(latencies_s, operations_per_second=min(rate, capacity), offered=200)
    return replace(made, limited_by="none" if rate <= capacity else "member")


def fill_plan(path: Path, plan: Plan, node: NodeUse = IDLE_NODE) -> None:
    """Run a plan with random samples: 2 per round of elections, and 200 per round of a load."""
    chance = np.random.default_rng(1)

    async def measure(planned: PlannedCase, number: int) -> Measurement:
        if getattr(planned, "searches_rate", False):
            made = await search_rates(
                partial(serve, 8000 / 2**number), max_p99_ms=planned.max_p99_ms
            )
        elif planned.case.family == "election":
            made = measurement(chance.exponential(0.05, 2))
        else:
            made = measurement(
                chance.exponential(0.005, 200),
                operations_per_second=chance.uniform(1e4, 2e4),
                messages_per_commit=chance.uniform(0, 5),
                cpu_per_commit_us=chance.uniform(20, 50),
            )
        return replace(made, nodes=(node,))

    records = ResultStore(path)
    begin_suite(records, plan, ENVIRONMENT)
    rounds = missing_rounds(plan, records)
    asyncio.run(run_rounds(rounds, records, measure, progress=lambda done, name: None))
