"""`env=` brings the program's current variables to the workers of a running Ray."""

import os
import secrets
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import ray
from ray.experimental.internal_kv import _internal_kv_del

import raycons
from raycons.features.api.blocking import Cluster
from raycons.features.jobs.maps.running import variables
from tests.features.jobs.map_batches.files import column, write_ids
from tests.waiting import eventually


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    root = tmp_path_factory.mktemp("variables")
    with raycons.start("variables", replicas=1, path=root) as cluster:
        yield cluster
    raycons.stop("variables", destroy=True, path=root)


def reversed_key(_: object) -> str:
    return os.environ.get("SHOP_KEY", "")[::-1]


def test_a_corrected_key_arrives_and_is_not_stored(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(2):
        monkeypatch.setenv("SHOP_KEY", key := secrets.token_hex())
        assert [*cluster.map("a", reversed_key, [number], key=str, env=["SHOP_KEY"])] == [key[::-1]]
    assert [*cluster.map("without", reversed_key, [0])] == [""]
    stored = b"".join(it.value or b"" for it in cluster.kv("bytes").range(prefix=b"raycons/"))
    assert key[::-1].encode() in stored and key.encode() not in stored
    node: Any = ray._private.worker._global_node
    logs = Path(node.get_logs_dir_path()).glob("*.*")
    assert not any(key.encode() in each.read_bytes() for each in logs)


class Client:
    def __init__(self) -> None:
        self.key = os.environ["SHOP_KEY"]

    def __call__(self, batch: Any) -> Any:
        return {"id": batch["id"] + int(self.key)}


def test_a_job_waits_for_its_program_if_ray_has_lost_the_values(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def start(key: str) -> raycons.FileBatch:
        monkeypatch.setenv("SHOP_KEY", key)
        options: dict[str, Any] = {"env": ["SHOP_KEY"], "errors": "return", "timeout": 120}
        return cluster.map_batches("files", Client, source, output=tmp_path / "out", **options)

    write_ids(source := tmp_path / "a.parquet", [1])
    job = start("wrong")
    assert job.watch().failed == 1 and job.failed()[0].error.endswith("'***'")
    _internal_kv_del(b"", del_by_prefix=True, namespace=variables._NAMESPACE)
    job.retry()
    eventually(lambda: "the values of env= were lost" in job.progress().trouble)
    assert start("10").watch().done == 1 and column(tmp_path / "out") == [11]
