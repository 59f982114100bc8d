"""A job over two Ray nodes, one of which does not see the inputs, has a broken GPU, or drains."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.features.jobs.map_batches.files import write_ids
from tests.runtime.single_paxos.test_nodes import home  # noqa: F401

pytestmark = [pytest.mark.long, pytest.mark.timeout(400), pytest.mark.usefixtures("processes")]

SCRIPT = """
import os, sys, time
from pathlib import Path

import ray
from ray.cluster_utils import Cluster

import raycons

home = Path(sys.argv[1])


def is_bad_host(job):
    if "BAD_HOST" in os.environ:
        (home / f"{job}-{os.getpid()}").touch()
    return "BAD_HOST" in os.environ


class Unmounted:
    def __init__(self):
        if is_bad_host("mount"):
            folders = sys.modules["raycons.features.jobs.input_files.folders"]
            folders.open = lambda *_, **__: open(home / "none")

    def __call__(self, batch):
        time.sleep(0.5)
        return batch


def embed(batch):
    if is_bad_host("gpu"):
        raise RuntimeError("CUDA error: uncorrectable ECC error")
    time.sleep(0.5)
    return batch


size = {"num_cpus": 1, "object_store_memory": 80 << 20}
nodes = Cluster(initialize_head=True, head_node_args={**size, "include_dashboard": False})
try:
    ray.init(address=nodes.address, log_to_driver=False)
    cluster = raycons.start("hosts", replicas=1)
    nodes.add_node(**size, env_vars={"BAD_HOST": "1"})
    for name, function in (("mount", Unmounted), ("gpu", embed)):
        job = cluster.map_batches(name, function, home / "in", output=home / name, parallel=2)
        job.watch(timeout=150)
        assert 1 <= len(bad_workers := [*home.glob(f"{name}-*")]) <= 3, bad_workers
finally:
    ray.shutdown()
    nodes.shutdown()
"""

DRAINING = """
import os, sys, time
from pathlib import Path

import pyarrow.parquet as pq
import ray
from ray.cluster_utils import Cluster

import raycons
from raycons.features.jobs.maps.storage.keys import ROOT
from tests.waiting import eventually

home = Path(sys.argv[1])


def work(batch, name):
    if "SPOT" in os.environ:
        (home / f"{name}-began").touch()
    eventually((home / "go").exists)
    time.sleep(1.0 if "SPOT" in os.environ else 0.1)
    return {"spot": ["SPOT" in os.environ]}


class Work:
    def __call__(self, batch, name):
        return work(batch, name)


class OnGpu:
    def __init__(self):
        import raycons.features.jobs.map_batches.running.last_step as step

        step.finish_run = lambda *_: (home / "held-a-gpu").touch()

    def __call__(self, batch):
        return {"spot": ["SPOT" in os.environ]}


def calls_on_spot(job):
    job.watch(timeout=150)
    return sum(pq.read_table(home / job.name)["spot"].to_pylist())


def start(name, function, **options):
    return cluster.map_batches(name, function, home / "in", output=home / name, **options)


def jobs_that_noticed():
    limits = [it.value for it in cluster.kv().scan(ROOT) if it.key.endswith(b"/limit")]
    return sum(spot.node_id.encode() in limit for limit in limits)


size = {"num_cpus": 2, "num_gpus": 1, "object_store_memory": 80 << 20}
each = {"tasks": 1, "actors": 1}
head = {**size, "resources": each, "include_dashboard": False}
nodes = Cluster(initialize_head=True, head_node_args=head)
try:
    ray.init(address=nodes.address, log_to_driver=False)
    cluster = raycons.start("hosts", replicas=1)
    resources = each | {"accelerator_type:A100": 1}
    spot = nodes.add_node(**size, resources=resources, env_vars={"SPOT": "1"})
    assert calls_on_spot(start("gpu", OnGpu, num_gpus=1, accelerator_type="A100")) == 50
    assert not (home / "held-a-gpu").exists()

    jobs = [
        start(name, function, fn_args=[name], resources={name: 1}, parallel=2)
        for name, function in zip(each, (work, Work))
    ]
    eventually(lambda: len([*home.glob("*-began")]) == 2)
    gcs, preemption = ray._private.worker.global_worker.gcs_client, 2
    assert gcs.drain_node(spot.node_id, preemption, b"", int(1000 * time.time()) + 300_000)[0]
    eventually(lambda: jobs_that_noticed() == 2)
    (home / "go").touch()
    calls = [*map(calls_on_spot, jobs)]
    assert all(1 <= count <= 2 for count in calls), calls  # a worker polls, so one may slip by
finally:
    ray.shutdown()
    nodes.shutdown()
"""


def test_a_bad_host_stops_getting_work(home: Path) -> None:  # noqa: F811
    run(SCRIPT, home)


def test_a_node_is_chosen_by_its_gpu_and_left_when_it_drains(home: Path) -> None:  # noqa: F811
    run(DRAINING, home)


def run(script: str, home: Path) -> None:  # noqa: F811
    for number in range(50):
        write_ids(home / f"in/{number}.parquet", range(10))
    environment = os.environ | {"RAY_AUTH_MODE": "disabled", "RAY_TMPDIR": str(home)}
    environment["PYTHONPATH"] = str(Path(__file__).parents[5])
    command = sys.executable, "-c", script, str(home)
    done = subprocess.run(
        command, env=environment, capture_output=True, timeout=380, check=False, text=True
    )
    assert done.returncode == 0, done.stderr[-3000:]
