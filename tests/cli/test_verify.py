"""`raycons status --verify` on real clusters."""

import contextlib
import json
import os
import shutil
import signal
import threading
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import pytest

import raycons
from raycons.cli.main import run
from raycons.config import MIB
from raycons.features.api.blocking import Cluster
from raycons.runtime.store.contract import Batch, Space
from raycons.runtime.store.rocks import RocksStore
from tests.runtime.cluster.cluster_factory import ClusterFactory, is_healthy
from tests.waiting import eventually

ROLES = {
    "protocol": "multipaxos",
    "roles": raycons.Roles(proposers=1, acceptors=3, replicas=2, proxies=1),
}


class Operator:
    """Runs commands for the cluster of a test."""

    def __init__(self, name: str, output: pytest.CaptureFixture[str]) -> None:
        self._name = name
        self._output = output

    def run(self, *arguments: str) -> tuple[int, str]:
        self._output.readouterr()
        code = run([*arguments, "--name", self._name])
        printed = self._output.readouterr()
        return code, printed.out or printed.err

    def verify(self) -> dict[str, Any]:
        code, printed = self.run("status", "--verify", "--format", "json")
        assert printed.startswith("{"), printed
        report: dict[str, Any] = json.loads(printed)["verify"]
        assert code == (0 if report["ok"] else 1)
        return report

    def verify_until(self, condition: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
        """On a busy host, a member may be too slow for one run."""
        for _ in range(5):
            if condition(report := self.verify()):
                return report
        pytest.fail(str(report))


@pytest.fixture
def operator(cluster_factory: ClusterFactory, capsys: pytest.CaptureFixture[str]) -> Operator:
    return Operator(cluster_factory.name, capsys)


def column(report: dict[str, Any], field: str) -> list[str]:
    return [member[field] for member in report["members"]]


def all_read(report: dict[str, Any]) -> bool:
    return "not read" not in column(report, "store")


def all_agree(report: dict[str, Any]) -> bool:
    assert report["ok"], report
    return set(column(report, "comparison")) == {"agrees"}


def fill(cluster: Cluster, size_bytes: int, value_bytes: int = 100_000) -> None:
    kv, random = cluster.kv(), Random(1)
    for number in range(size_bytes // value_bytes):
        kv.put(f"k{number}", random.randbytes(value_bytes), timeout=120)


def flip_a_bit(store: Path, family: bytes) -> None:
    """In the middle of the largest table of this family."""
    tables = [it for it in store.glob("db/*.sst") if b"name" + family in it.read_bytes()[-3000:]]
    table = max(tables, key=lambda file: file.stat().st_size)
    raw = bytearray(table.read_bytes())
    raw[len(raw) // 2] ^= 1
    table.write_bytes(raw)


def restart(cluster_factory: ClusterFactory, meanwhile: Callable[[], None]) -> Cluster:
    raycons.stop(cluster_factory.name, path=cluster_factory.root)  # this writes the tables
    meanwhile()
    return cluster_factory.start()


@pytest.mark.parametrize("other", [["--watch"], ["--archive", "folder"], ["--timeout", "-1"]])
def test_bad_options_are_refused(other: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["status", "--verify", *other]) != 0
    assert other[0].lstrip("-") in capsys.readouterr().err


@pytest.mark.parametrize(
    "protocol",
    ["raft", *(pytest.param(it, marks=pytest.mark.long) for it in ("multipaxos", "caspaxos"))],
)
@pytest.mark.timeout(600)
def test_a_flipped_bit_is_reported_and_the_advice_repairs_it(
    cluster_factory: ClusterFactory, operator: Operator, protocol: str
) -> None:
    fill(cluster_factory.start(protocol=protocol), 2_000_000)
    cluster = restart(cluster_factory, lambda: flip_a_bit(cluster_factory.store(2), b"current"))
    eventually(is_healthy(cluster))
    report = operator.verify_until(all_read)
    assert column(report, "store") == ["intact", "damaged", "intact"]
    code, table = operator.run("status", "--verify")
    assert code == 1
    assert "replica 2: Corruption: block checksum mismatch" in table
    assert str(cluster_factory.store(2) / "db") in table
    eventually(is_healthy(cluster))  # the check only reports

    for step in report["advice"]:
        if step.startswith("  raycons"):
            assert operator.run(*step.split()[1:-2])[0] == 0, step
    report = operator.verify_until(all_read)
    assert (report["ok"], column(report, "id")) == (True, [1, 3, 4])


@pytest.mark.long
@pytest.mark.timeout(600)
def test_with_separate_roles_all_read_and_the_replicas_compare(
    cluster_factory: ClusterFactory, operator: Operator
) -> None:
    cluster = cluster_factory.start(**ROLES)
    fill(cluster, 2_000_000)
    victim = next(each.id for each in cluster.status().replicas if each.duty == "replica")
    report = operator.verify_until(lambda it: all_read(it) and it["index"])
    compared = [each["duty"] for each in report["members"] if each["comparison"] == "agrees"]
    assert (report["ok"], compared) == (True, ["replica", "replica"])

    cluster = restart(
        cluster_factory, lambda: flip_a_bit(cluster_factory.store(victim), b"current")
    )
    report = operator.verify_until(all_read)
    assert report["damaged"] == [victim]
    [member] = [each for each in report["members"] if each["id"] == victim]
    shutil.move(member["folder"], cluster_factory.root / "damaged")  # as advised
    os.kill(member["pid"], signal.SIGKILL)
    eventually(lambda: cluster.status().replica(victim) is None)
    assert operator.verify_until(lambda it: all_read(it) and it["index"])["ok"]


@pytest.mark.timeout(600)
def test_a_different_value_with_valid_checksums_is_a_disagreement(
    cluster_factory: ClusterFactory, operator: Operator
) -> None:
    def change_the_value() -> None:
        with contextlib.closing(RocksStore(cluster_factory.store(3) / "db")) as store:
            batch = Batch()
            for key, value in store.scan(Space.CURRENT, b"", b"\xff"):
                batch.put(Space.CURRENT, key, value.replace(b"the new value", b"the old value"))
            store.write(batch)
            store.sync()

    cluster = cluster_factory.start(protocol="multipaxos", transport="actor")
    cluster.kv().put("key", b"the new value")
    eventually(lambda: all(it.applied and not it.lag for it in cluster.status().replicas))
    restart(cluster_factory, change_the_value)
    report = operator.verify_until(lambda it: "not compared" not in column(it, "comparison"))
    assert (report["disagreement"], report["damaged"]) == ([[1, 2], [3]], [])


@pytest.mark.parametrize(
    ("size_mib", "protocol"),
    [
        (8, "raft"),
        *(pytest.param(1024, it, marks=pytest.mark.long) for it in ("raft", "multipaxos")),
    ],
)
@pytest.mark.timeout(3600)
def test_under_writes_it_causes_no_election_and_no_finding(
    cluster_factory: ClusterFactory, operator: Operator, size_mib: int, protocol: str
) -> None:
    # The small run shares its host with other tests, whose load alone could cause an election.
    patient = raycons.RaftSettings(election_timeout_s=2.0)
    cluster = cluster_factory.start(protocol=protocol, raft=patient if size_mib < 100 else None)
    fill(cluster, size_mib * MIB)
    done, revisions = threading.Event(), []

    def keep_writing() -> None:
        kv = cluster.kv()
        while not done.is_set():
            revisions.append(kv.put(f"k{len(revisions) % 50}", os.urandom(4000), timeout=120))

    writer = threading.Thread(target=keep_writing)
    writer.start()
    try:
        term, before = cluster.status().term, len(revisions)
        reports = [operator.verify_until(all_agree) for _ in range(2)]
        assert writer.is_alive() and len(revisions) > before
    finally:
        done.set()
        writer.join()
    assert reports[0]["index"] < reports[1]["index"]
    assert cluster.status().term == term
