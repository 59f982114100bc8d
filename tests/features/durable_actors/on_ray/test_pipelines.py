"""Pipelined calls get the results of a plain object, while the actor's process is killed."""

import os
import random
import signal
from pathlib import Path
from typing import Any

import ray

import raycons
from tests.features.durable_actors.pipelines import panel_class, plain_results, random_calls
from tests.runtime.cluster.cluster_factory import ClusterFactory

KILLS = 5
CALLS = 300  # around each kill


def result_of(reference: Any) -> Any:
    try:
        return ray.get(reference, timeout=120)
    except ray.exceptions.RayTaskError as error:
        return type(error.cause).__name__


def test_pipelined_calls_get_the_results_of_a_plain_object(cluster_factory: ClusterFactory) -> None:
    cluster = cluster_factory.start(replicas=1)
    options = {"name": "panel", "cluster": cluster.name, "num_cpus": 0}
    panel = raycons.durable(panel_class()).options(**options).remote()
    draw = random.Random(1)
    calls, results = random_calls(draw, "a", KILLS * CALLS), []
    for first in range(0, len(calls), CALLS):
        pid = ray.get(panel.pid.remote())
        references = [
            getattr(panel, method).options(key=key).remote(*arguments)
            for method, arguments, key in calls[first : first + CALLS]
        ]
        ray.wait([references[draw.randrange(CALLS // 2)]], timeout=120)
        os.kill(pid, signal.SIGKILL)
        results += map(result_of, references)
    assert results == plain_results(calls)
    os.kill(ray.get(panel.pid.remote()), signal.SIGKILL)
    assert ray.get(panel.look.remote("a")) == results[-1]


def test_ray_retries_an_exception_if_it_is_asked_to(
    cluster_factory: ClusterFactory, tmp_path: Path
) -> None:
    @raycons.durable(num_cpus=0)
    class Flaky:
        @ray.method(retry_exceptions=True, max_task_retries=1)
        def fetch(self) -> str:
            if not (tmp_path / "tried").exists():
                (tmp_path / "tried").touch()
                raise ConnectionError
            return "fetched"

    cluster = cluster_factory.start(storage="memory", replicas=1)
    flaky = Flaky.options(name="flaky", cluster=cluster.name).remote()
    assert ray.get(flaky.fetch.remote(), timeout=60) == "fetched"
