"""`env=` brings the program's current variables to the workers of a running Ray."""

import json
import os
import pickle
import secrets
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import ray
from ray.experimental.internal_kv import _internal_kv_del

import raycons
from raycons.features.api.blocking import Cluster
from raycons.features.autostart import kill_program, running_programs
from raycons.features.durable_actors.listing import find_host
from raycons.features.jobs.maps import arguments
from raycons.features.jobs.maps.running import ray_options, variables
from raycons.features.jobs.maps.running.withholding import guarded, revealed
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
    stored = stored_values(cluster)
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
    def start(key: str) -> raycons.FileJob:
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


def stored_values(cluster: Cluster) -> bytes:
    return b"".join(it.value or b"" for it in cluster.kv("bytes").range(prefix=b"raycons/"))


def test_workers_get_the_env_vars_that_are_not_stored(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def start() -> Any:
        task = ray.remote(runtime_env={"env_vars": {"SHOP_KEY": own}})(both_keys)
        return cluster.map("env_vars", task, [0, 1], errors="return", timeout=120)

    def both_keys(fails: int) -> str:
        assert not fails
        return (os.environ["JOB_KEY"] + os.environ["SHOP_KEY"])[::-1]

    of_job, own = secrets.token_hex(), secrets.token_hex()
    job = json.dumps({"env_vars": {"JOB_KEY": of_job, "SHOP_REGION": "north-7"}}).encode()
    monkeypatch.setattr(arguments, "job_environment", lambda hidden: job)
    assert next(iter(start())) == (of_job + own)[::-1]
    stored = stored_values(cluster)
    assert b"north-7" in stored and of_job.encode() not in stored and own.encode() not in stored

    with monkeypatch.context() as patch:  # as in a new Ray
        patch.setattr(ray_options, "share_variables", lambda values: "lost")
        cluster.job("env_vars").watch(timeout=120)
        (waiting := start()).retry()
    eventually(lambda: "JOB_KEY, SHOP_KEY in env_vars" in waiting.progress().trouble, within_s=60)
    assert start().watch(timeout=120).failed == 1


def test_a_durable_actor_gets_the_env_vars_that_are_not_stored(cluster: Cluster) -> None:
    key = secrets.token_hex()

    @raycons.durable(cluster="variables", runtime_env={"env_vars": {"SHOP_KEY": key}})
    class Shop:
        def read(self) -> tuple[str, bool]:
            return os.environ["SHOP_KEY"][::-1], isinstance(self, Shop)

    def restart() -> Any:
        kill_program("variables", "shop")
        eventually(lambda: "shop" not in running_programs("variables"))
        return ray.get(find_host("variables", "shop").__ray_ready__.remote(), timeout=120)

    expected = key[::-1], True
    assert ray.get(Shop.options(name="shop").remote().read.remote(), timeout=120) == expected
    restart()
    assert ray.get(Shop.options(name="shop").remote().read.remote(), timeout=120) == expected
    assert key.encode() not in stored_values(cluster)
    _internal_kv_del(b"", del_by_prefix=True, namespace=variables._NAMESPACE)
    with pytest.raises(raycons.BadArgument, match="SHOP_KEY in env_vars was lost"):
        restart()
    assert ray.get(Shop.options(name="shop").remote().read.remote(), timeout=120) == expected


@pytest.mark.usefixtures("ray_session")
def test_a_stored_class_finds_the_value_that_its_program_gives_to_the_next_ray() -> None:
    def stored(value: str) -> Any:
        options = {"runtime_env": {"env_vars": {"SHOP_KEY": value}}}
        return pickle.loads(pickle.dumps(guarded(options, "Mailer")))

    old = stored("first")
    _internal_kv_del(b"", del_by_prefix=True, namespace=variables._NAMESPACE)
    stored("second")
    assert revealed(old, "")["runtime_env"]["env_vars"] == {"SHOP_KEY": "second"}
    stored("of another actor")
    with pytest.raises(raycons.BadArgument, match="SHOP_KEY in env_vars was lost"):
        revealed(old, "")
