"""Peers: their plan, the reports about missing and failed ones, and real ones."""

import asyncio
import os
import re
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
import uvloop

from raycons.errors import BadArgument, ClusterError
from raycons.lab.bench.options import PEERS
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.peers import etcd, processes
from raycons.lab.bench.suite.peers.cases import CATALOGUE, PeerCase, comparison_cases
from raycons.lab.bench.suite.peers.processes import LOOPBACK, ProcessGroup
from raycons.lab.bench.suite.peers.serving import PeerRunner
from raycons.lab.bench.suite.plan import NotInstalled, Plan, PlannedCase
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.runner import Measurement, begin_suite, missing_rounds, run_rounds
from raycons.lab.bench.suite.summary import summarize_suite
from tests.cli.sandbox import Sandbox
from tests.lab.bench.test_records import ENVIRONMENT

COMMON = ("operation", "value_bytes", "clients")
QUICK_PEERS = ("etcd", "redis", "pysyncobj-tuned", "actor")  # the others are like these, or slower


def planned(name: str, operation: str = "write", clients: int = 4) -> PeerCase:
    _, case = comparison_cases(
        [name], operations=(operation,), clients=(clients,), seconds=0.3, warm_up_s=0.1
    )
    assert isinstance(case, PeerCase)
    return case


# --- what is planned ------------------------------------------------------------------------------


@pytest.mark.usefixtures("processes")
def test_each_peer_gets_the_load_that_raycons_gets() -> None:
    cases = list(
        comparison_cases(
            PEERS, operations=("write", "read"), clients=(1, 64), seconds=1, value_bytes=100
        )
    )
    ours = [case for case in cases if isinstance(case, LoadCase)]
    loads = [[case.case.parameters[name] for name in COMMON] for case in ours]
    assert loads == [["write", 100, 1], ["write", 100, 64], ["read", 100, 1], ["read", 100, 64]]
    for name in PEERS:
        theirs = [case for case in cases if isinstance(case, PeerCase) and case.peer == name]
        assert [[case.case.parameters[one] for one in COMMON] for case in theirs] == (
            loads[:2] if name == "bound" else loads
        )
    assert {case.case.family for case in cases} == {"peer"}
    assert all(case.case.durable for case in cases)


def test_an_unknown_peer_is_refused_with_those_that_there_are() -> None:
    with pytest.raises(
        BadArgument, match="no peer 'consul'; choose from gateway, etcd, zookeeper, "
    ):
        list(comparison_cases(["etcd", "consul"], operations=("write",), clients=(1,), seconds=1))


# --- what is absent or fails ----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("name", "remedy"),
    [
        ("etcd", "apt-get install etcd-server"),
        ("redis", "apt-get install redis-server"),
        ("zookeeper", "apt-get install (zookeeper|default-jre-headless)"),
    ],
)
def test_an_absent_peer_is_a_row_that_says_what_to_install(
    name: str, remedy: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    plan = Plan(profile="peers", cases=(planned(name),), rounds=2)
    records = ResultStore(tmp_path / "out")
    begin_suite(records, plan, ENVIRONMENT)

    async def look(case: PlannedCase, number: int) -> Measurement:
        CATALOGUE[name].find()
        raise AssertionError("it was found")

    asyncio.run(
        run_rounds(missing_rounds(plan, records), records, look, progress=lambda over, name: None)
    )
    summary = summarize_suite(records)
    assert re.search(remedy, summary.cases[0].problem)
    assert summary.failed == 0


@pytest.mark.usefixtures("processes")
def test_a_process_that_ends_is_quoted(tmp_path: Path) -> None:
    async def never() -> None:
        return None

    with ProcessGroup("Consul", tmp_path) as running:
        running.start("two", ("sh", "-c", "echo starting; echo the port is taken; echo; exit 3"))
        with pytest.raises(ClusterError) as caught:
            asyncio.run(running.wait_until_ready(never))
    told = "Consul has lost its process 'two' (exit code 3); its last output: the port is taken"
    assert told in str(caught.value)


@pytest.mark.usefixtures("processes")
def test_a_peer_that_does_not_serve_in_time_is_quoted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(processes, "READY_TIMEOUT_S", 0.5)

    async def refused() -> None:
        raise ConnectionRefusedError

    with ProcessGroup("Consul", tmp_path) as running:
        running.start("one", ("sh", "-c", "echo no leader yet; sleep 60"))
        with pytest.raises(ClusterError, match=r"did not serve within .* one: no leader yet"):
            asyncio.run(running.wait_until_ready(refused))
        process = running._running["one"]
    assert process.poll() is not None


# --- on several machines --------------------------------------------------------------------------

# In a process of its own, because a driver that was in one Ray cannot have another.
TWO_MACHINES = """
import asyncio

import ray
from ray._private.state import state
from ray.cluster_utils import Cluster

from raycons.lab.bench.keys import bound
from raycons.lab.bench.harness.placement import host_count
from raycons.lab.bench.suite.peers.serving import PeerRunner
from raycons.lab.bench.suite.plan import NotMeasurable
from tests.lab.bench.test_peers import planned

size = {"num_cpus": 1, "object_store_memory": 80 * 1024 * 1024}
nodes = Cluster(initialize_head=True, head_node_args={**size, "include_dashboard": False})
nodes.add_node(**size, node_ip_address="127.0.0.2")
ray.init(address=nodes.address, log_to_driver=False)


async def main():
    assert host_count() == 2
    for _ in range(3):
        async with bound.three_replicas() as port:
            await bound.measure(port, clients=1, seconds=0.1, value_bytes=64)
    places = [actor["Address"]["NodeID"] for actor in state.actor_table(None).values()]
    assert places == [ray.get_runtime_context().get_node_id()] * 9
    async with PeerRunner() as peers:
        try:
            await peers.measure(planned("actor"), 0)
        except NotMeasurable as error:
            assert "this Ray cluster has 2 hosts" in str(error)
        else:
            raise AssertionError("it was measured")


asyncio.run(main())
ray.shutdown()
nodes.shutdown()
"""


@pytest.mark.long
def test_all_that_raycons_is_compared_with_runs_on_the_machine_that_asks(sandbox: Sandbox) -> None:
    done = subprocess.run(
        [sys.executable, "-c", TWO_MACHINES],
        env=sandbox.environment
        | {"PYTHONPATH": str(Path(__file__).parents[3]), "RAY_AUTH_MODE": "disabled"},
        capture_output=True,
        check=False,
        text=True,
    )
    assert done.returncode == 0, done.stderr[-3000:]


# --- the real ones --------------------------------------------------------------------------------


def need(name: str) -> None:
    try:
        CATALOGUE[name].find()
    except NotInstalled as error:
        pytest.skip(str(error))


@pytest.mark.parametrize(
    "name",
    [name if name in QUICK_PEERS else pytest.param(name, marks=pytest.mark.long) for name in PEERS],
)
@pytest.mark.usefixtures("ray_session")
def test_a_peer_answers_what_was_written_and_is_measured(name: str, tmp_path: Path) -> None:
    need(name)
    peer = CATALOGUE[name]

    async def ask() -> None:
        with ProcessGroup(peer.subject, tmp_path) as running:
            async with peer.serve(running, 1) as client:
                for value in (b"old", b"v" * 65536):
                    await client.put(b"some-key", value)
                if client.get is not None:
                    assert b"v" * 65536 in await client.get(b"some-key")
                assert (client.lock is not None) == peer.locks
                if client.lock is not None:
                    for _ in range(2):  # the second time only if the first has released it
                        await client.lock(b"some-lock")
        for process in running._running.values():
            assert process.poll() is not None

    async def measure() -> list[Measurement]:
        async with PeerRunner() as peers:
            return [await peers.measure(planned(name), number) for number in range(2)]

    uvloop.run(ask())
    for measured in uvloop.run(measure()):
        figures = measured.figures
        assert figures["operations_per_second"] > 0
        assert 0 < figures["p50_ms"] <= figures["max_ms"]


@pytest.mark.usefixtures("ray_session")
def test_the_error_for_a_taken_port_names_the_peer_that_needs_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    need("etcd")

    async def measure() -> None:
        async with PeerRunner() as peers:
            await peers.measure(planned("etcd"), 0)

    with socket.create_server((LOOPBACK, 0)) as taken:
        ports = [taken.getsockname()[1], *processes.free_ports(5)]
        monkeypatch.setattr(etcd, "free_ports", lambda count: ports)
        with pytest.raises(ClusterError, match=r"etcd has lost .*address already in use.*again"):
            uvloop.run(measure())


@pytest.mark.usefixtures("ray_session")
def test_a_peer_that_dies_costs_its_own_rows_alone(tmp_path: Path) -> None:
    need("redis")
    cases = (planned("redis"), planned("actor"))
    plan = Plan(profile="peers", cases=cases, rounds=3)
    records = ResultStore(tmp_path / "out")
    begin_suite(records, plan, ENVIRONMENT)

    async def run() -> None:
        async with PeerRunner() as peers:

            async def measure(case: PlannedCase, number: int) -> Measurement:
                assert isinstance(case, PeerCase)
                if case.peer == "redis" and number == 1:
                    running = peers._served["redis"].processes._running
                    os.kill(running["primary"].pid, signal.SIGKILL)
                return await peers.measure(case, number)

            await run_rounds(
                missing_rounds(plan, records), records, measure, progress=lambda over, name: None
            )

    uvloop.run(run())
    redis, actor = summarize_suite(records).cases
    assert (redis.rounds, actor.rounds, actor.problem) == (1, 3, "")
    assert "Redis has lost its process 'primary' (exit code -9)" in redis.problem
