"""Clusters that have lost most of their stores, and recover from one that is left."""

import os
import re
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import raycons
from raycons.errors import MembersMissing, Unavailable
from raycons.features.api.blocking import Cluster
from raycons.features.backups.from_store import save_store
from raycons.runtime.cluster import lost_quorum
from tests.cli.sandbox import TIMEOUT_S, Sandbox
from tests.disks import lose_store
from tests.docs.pages import section
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually

ROLES = raycons.Roles(proposers=1, proxies=0, acceptors=1, replicas=1)


def status_names(cluster: Cluster, command: str) -> None:
    eventually(lambda: any(command in note for note in cluster.status().notes), what=command)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("settings", "lost"),
    [
        ({}, (1, 2)),
        ({"protocol": "multipaxos"}, (1, 2)),
        ({"protocol": "multipaxos", "roles": ROLES}, (1,)),
    ],
    ids=["raft", "multipaxos", "all proposers"],
)
def test_a_running_cluster_names_its_survivor_and_is_restored_from_it(
    cluster_factory: ClusterFactory, tmp_path: Path, settings: dict[str, Any], lost: tuple[int, ...]
) -> None:
    file, survivor = tmp_path / "survivor.backup", cluster_factory.store(3)
    cluster = cluster_factory.start(**settings)
    cluster.kv().put("key", b"value")
    written = cluster.status().commit
    eventually(lambda: cluster.status().replicas[2].applied >= written, what="replica 3 has it")
    with cluster.lock("lock") as held:
        token = held.token
    pids = [each.pid for each in cluster.status().replicas if each.id in lost]
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)  # so that none is replaced in between
    for id in lost:
        shutil.rmtree(cluster_factory.store(id))
    for pid in pids:
        os.kill(pid, signal.SIGKILL)

    command = f"raycons backup FILE --from-store {survivor}"
    with pytest.raises(Unavailable, match=re.escape(command)):
        cluster.backup(file)
    status_names(cluster, command)
    with pytest.raises(MembersMissing, match=re.escape(command)) as raised:
        cluster_factory.start(timeout=600)
    assert not isinstance(raised.value, TimeoutError)

    raycons.stop(cluster_factory.name)
    save_store(survivor, file)
    raycons.stop(cluster_factory.name, destroy=True)
    with raycons.restore(file, path=cluster_factory.root) as restored:
        assert restored.uuid != cluster.uuid
        assert restored.kv().get("key") == b"value"
        with restored.lock("another lock") as held:
            assert held.token > token


def test_stores_that_were_lost_during_a_stop_are_noticed(
    cluster_factory: ClusterFactory, tmp_path: Path
) -> None:
    cluster_factory.start()
    raycons.stop(cluster_factory.name)
    for id in (1, 2):
        shutil.rmtree(cluster_factory.store(id))
    command = f"raycons backup FILE --from-store {cluster_factory.store(3)}"
    with pytest.raises(MembersMissing, match=re.escape(command)):
        cluster_factory.start(timeout=600)
    with raycons.connect(cluster_factory.name) as cluster:
        status_names(cluster, command)
        with pytest.raises(Unavailable, match=re.escape(command)):
            cluster.backup(tmp_path / "backup")


def test_a_backup_waits_for_members_that_are_only_unreachable(
    cluster_factory: ClusterFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    notes: list[str] = []
    look = lost_quorum._look

    async def record(actors: Any) -> str:
        notes.append(await look(actors))
        return notes[-1]

    monkeypatch.setattr(lost_quorum, "_look", record)
    cluster = cluster_factory.start()
    revision = cluster.kv().put("key", b"value")
    pids = [each.pid for each in cluster.status().replicas[:2]]
    with ThreadPoolExecutor(1) as pool:
        try:
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
            backup = pool.submit(cluster.backup, tmp_path / "backup")
            eventually(lambda: notes, what="a look at the members")
            assert not backup.done()
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)
        assert backup.result().revision >= revision


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_steps_of_the_guide_recover_a_cluster(sandbox: Sandbox, tmp_path: Path) -> None:
    status = sandbox.json("up", "--name", "prod", "--replicas", "3")
    sandbox.json("members", "transfer", "3", "--name", "prod")  # so that it has the write
    sandbox.json("kv", "put", "key", "value", "--name", "prod")
    for lost in status["replicas"][:2]:
        lose_store(sandbox.root / "data" / "prod" / f"replica-{lost['id']}")
    for lost in status["replicas"][:2]:
        os.kill(lost["pid"], signal.SIGKILL)

    guide = section("docs/guides/backup.md", "Recover from one surviving disk")
    steps = re.findall(r"^\$ (.*)$", guide, re.MULTILINE)
    assert [step.split()[1] for step in steps] == ["down", "backup", "down", "restore"]
    for step in steps:
        done = subprocess.run(
            ["bash", "-c", step],
            env=sandbox.environment,
            cwd=tmp_path,
            capture_output=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, (step, done.stderr.decode())
    assert sandbox.json("kv", "get", "key", "--name", "prod")["value"] == "value"


def test_members_whose_files_are_gone_refuse_writes_and_can_still_be_backed_up(
    cluster_factory: ClusterFactory, tmp_path: Path
) -> None:
    cluster = cluster_factory.start()
    cluster.kv().put("key", b"value")
    pids = [each.pid for each in cluster.status().replicas]
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)  # so that none is replaced in between
    for id in 1, 2, 3:
        shutil.rmtree(cluster_factory.store(id))
    for pid in pids:
        os.kill(pid, signal.SIGCONT)
    eventually(lambda: {each.state for each in cluster.status().replicas} == {"retired"})
    status_names(cluster, f"raycons backup FILE --name {cluster.name}")
    with pytest.raises(Unavailable, match="is gone"):
        cluster.kv().put("key", b"lost", timeout=3)

    with pytest.raises(raycons.ClusterError, match=r"a stop would lose its data: .*raycons backup"):
        raycons.stop(cluster.name)
    cluster.backup(tmp_path / "last.backup")
    assert [each.pid for each in cluster.status().replicas] == pids
    raycons.stop(cluster.name, destroy=True)
    with raycons.restore(tmp_path / "last.backup", path=cluster_factory.root) as restored:
        assert restored.kv().get("key") == b"value"
