"""Durable actors whose methods wait for themselves, hang, or end their process."""

import json
import logging
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import ray

import raycons
from raycons.cli.main import run
from raycons.features.api.blocking import Cluster
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually

SOON_S = 60.0


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One cluster for all of them; each test uses names of its own."""
    cluster_factory = ClusterFactory(tmp_path_factory.mktemp("hanging"))
    yield cluster_factory.start(storage="memory", replicas=1)
    cluster_factory.clear()


def clerk(cluster: Cluster, name: str) -> Any:
    """An actor that has others do its work."""

    @raycons.durable(num_cpus=0)
    class Clerk:
        def __init__(self) -> None:
            self.done = 0

        def work(self) -> int:
            self.done += 1
            return self.done

        def leave_work_to(self, other: Any) -> None:
            self.done += 100
            other.work.remote()

        def wait_for(self, *others: Any) -> int:
            self.done += 100
            if len(others) > 1:
                return ray.get(others[0].wait_for.remote(*others[1:]))  # type: ignore[no-any-return]
            return ray.get([others[0].work.remote()])[0]  # type: ignore[no-any-return]

        async def wait_later_for(self, other: Any) -> int:
            return await other.work.remote()  # type: ignore[no-any-return]

        def meet(self, other: Any, both_came: str) -> int:
            with open(both_came, "a") as file:
                file.write(".")
            while os.path.getsize(both_came) < 2:
                time.sleep(0.01)
            return ray.get(other.work.remote())  # type: ignore[no-any-return]

        def hang(self, begun: Path) -> None:
            self.done += 100
            begun.touch()
            while True:
                time.sleep(0.1)

        def go(self) -> None:
            self.done += 1
            ray.actor.exit_actor()

    return Clerk.options(name=name, cluster=cluster.name).remote()


def test_a_method_that_waits_for_its_own_actor_fails(cluster: Cluster) -> None:
    ada = clerk(cluster, "ada")
    for call in ada.wait_for.remote(ada), ada.wait_later_for.remote(ada):
        with pytest.raises(raycons.errors.Deadlock, match=r"ada\.wait.* waits for ada\.work, whi"):
            ray.get(call, timeout=SOON_S)
    ray.get(ada.leave_work_to.remote(ada), timeout=SOON_S)  # and does not wait for the answer
    assert ray.get(ada.work.remote(), timeout=SOON_S) == 102


def test_actors_that_wait_for_each_other_fail(cluster: Cluster, tmp_path: Any) -> None:
    bea, cid = clerk(cluster, "bea"), clerk(cluster, "cid")
    with pytest.raises(
        raycons.errors.Deadlock,
        match=r"bea\.wait_for waits for cid\.wait_for, which waits for bea\.work, which cannot run",
    ):
        ray.get(bea.wait_for.remote(cid, bea), timeout=SOON_S)
    assert ray.get([bea.work.remote(), cid.work.remote()], timeout=SOON_S) == [1, 1]

    both_came = str(tmp_path / "both")
    calls = [bea.meet.remote(cid, both_came), cid.meet.remote(bea, both_came)]
    failed = [_error(call) for call in calls]
    assert sorted(map(bool, failed)) == [False, True]  # the other one gets its answer


def _error(call: Any) -> str:
    try:
        ray.get(call, timeout=SOON_S)
    except raycons.errors.Deadlock as error:
        return str(error)
    return ""


def test_a_step_and_a_method_that_wait_for_each_other_are_named(
    cluster: Cluster, tmp_path: Path
) -> None:
    logged = tmp_path / "log"

    @raycons.durable(num_cpus=0)
    class Reporter:
        def report(self, cluster: str) -> int:
            logging.getLogger("raycons").addHandler(logging.FileHandler(logged))
            return raycons.connect(cluster).once("report", int)

    gus = Reporter.options(name="gus", cluster=cluster.name).remote()

    def step() -> int:
        return ray.get(gus.report.remote(cluster.name))  # type: ignore[no-any-return]

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(cluster.once, "report", step)
        deadline = time.monotonic() + SOON_S
        while not logged.exists() or not logged.read_text():
            assert time.monotonic() < deadline
            time.sleep(0.1)
        assert raycons.restart_actor("gus", cluster=cluster.name)
        with pytest.raises(
            raycons.NotApplied, match="'gus' was restarted while report was running"
        ):
            running.result(timeout=SOON_S)
    (line,) = logged.read_text().splitlines()
    assert line.startswith("a method of durable actor 'gus' waits for the result of step 'report'")
    assert f"(process {os.getpid()} on " in line


def test_an_actor_that_hangs_is_restarted(
    cluster: Cluster, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    dan = clerk(cluster, "dan")
    ray.get(dan.work.remote())
    begun = tmp_path / "begun"
    hanging, behind = dan.hang.remote(begun), dan.work.remote()
    eventually(begun.exists, within_s=SOON_S, what="the method hangs")
    assert ray.wait([behind], timeout=0.5)[0] == []
    assert run(["actors", "--name", cluster.name, "restart", "dan", "--format", "json"]) == 0
    *_, line = capsys.readouterr().out.splitlines()  # after messages of Ray
    assert json.loads(line) == {"name": "dan", "restarted": True}
    with pytest.raises(raycons.NotApplied, match="'dan' was restarted while hang was running"):
        ray.get(hanging, timeout=SOON_S)
    assert ray.get(behind, timeout=SOON_S) == 2
    assert not raycons.restart_actor("nobody", cluster=cluster.name)


def test_an_actor_that_was_ended_comes_back_with_the_next_call(cluster: Cluster) -> None:
    eve = clerk(cluster, "eve")
    assert ray.get(eve.work.remote()) == 1
    with pytest.raises(ray.exceptions.ActorDiedError):
        ray.get(eve.go.remote(), timeout=SOON_S)
    assert ray.get(eve.work.remote(), timeout=SOON_S) == 3
    for done, for_good in (4, True), (5, False):
        ray.kill(eve, no_restart=for_good)
        assert ray.get(eve.work.remote(), timeout=SOON_S) == done
