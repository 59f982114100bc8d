"""Temporary clusters end with their driver."""

from pathlib import Path

import psutil
import pytest

from tests.cli.sandbox import Sandbox
from tests.cli.user_programs import running_script, session
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(400)

RAY = """
import json, time, ray
print(json.dumps([ray.init(num_cpus=1, include_dashboard=False).address_info["gcs_address"]]))
time.sleep(600)
"""
DRIVER = """
import asyncio, ray
from raycons.lab import Experiment
from raycons.lab.bench.harness import reaper
from raycons.lab.bench.harness.arena import Shape, throwaway_cluster

async def main():
    async with throwaway_cluster(Shape(replicas=1)) as cluster:
        for _, lifeline in reaper._actors.values():  # its crash is not the driver's
            ray.kill(lifeline, no_restart=False)
        x = await asyncio.to_thread(Experiment, "raft", replicas=1, backend="ray")
        assert (await cluster.status()).leader
        print("[]")
        await asyncio.sleep(600)

asyncio.run(main())
"""


def kill_a_driver(sandbox: Sandbox) -> None:
    def data() -> list[Path]:
        return [
            it
            for name in ("raycons-*", "data/raycons-*", "data/bench-*")
            for it in sandbox.root.glob(name)
        ]

    program = f"import tempfile; tempfile.tempdir = {str(sandbox.root)!r}\n"
    program += "from raycons.lab.bench.harness import scratch; scratch.CANDIDATES = ()"
    with running_script(sandbox, program + DRIVER) as driver:
        driver.wait_for(1, within_s=200)
        assert len(data()) >= 2
        driver.kill()
        eventually(lambda: not data(), what="the stores are deleted")


@pytest.mark.long
def test_a_killed_driver_leaves_no_actors_and_no_stores(sandbox: Sandbox) -> None:
    def actors() -> list[str]:
        pids = session(head.process.pid)
        processes = (it for it in psutil.process_iter(["cmdline"]) if it.pid in pids)
        titles = ("".join(it.info["cmdline"] or ()) for it in processes)
        kinds = "ray::Member", "ray::Supervisor", "ray::Reaper", "ray::Lifeline"
        return [title for title in titles if title.startswith(kinds)]

    with running_script(sandbox, RAY) as head:
        ((sandbox.environment["RAY_ADDRESS"],),) = head.wait_for(1)
        kill_a_driver(sandbox)
        eventually(lambda: not actors(), what="the actors have exited")


@pytest.mark.long
def test_a_killed_driver_with_its_own_ray_leaves_no_stores(sandbox: Sandbox) -> None:
    kill_a_driver(sandbox)
