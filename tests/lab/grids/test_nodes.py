"""A sweep on a Ray cluster whose nodes come and go."""

import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import asyncio, threading
from pathlib import Path

from raycons import lab
from raycons.lab.bench.harness import arena
from raycons.lab.bench.suite.loads.clusters import LoadRunner
from raycons.lab.chaos.nodes import LocalNodes

measure, start = LoadRunner.measure, arena.start_cluster

def kill(spared=()):  # without telling Ray, which takes a while to notice
    node, _ = nodes._nodes.pop(min(nodes.killable().difference(spared)))
    node.all_processes["raylet"][0].process.kill()

async def start_after_a_death(*arguments, **options):
    arena.start_cluster = start
    assert sum(node["Alive"] for node in arena.ray_nodes()) == 4
    await asyncio.to_thread(late.join)
    kill()
    return await start(*arguments, **options)

async def measure_before_a_death(runner, planned, number):
    LoadRunner.measure = measure
    measured = await measure(runner, planned, number)
    kill(spared=[use.node for use in measured.nodes])
    return measured

with LocalNodes(Path.cwd(), 3) as nodes:
    LoadRunner.measure, arena.start_cluster = measure_before_a_death, start_after_a_death
    late = threading.Timer(10, lambda: asyncio.run(nodes.add(nodes.empty_root())))
    late.start()
    results = lab.sweep(replicas=1, clients=1, hosts=4, rounds=2, seconds=0.5, out="out")
    assert results.failures == [] and len(results.to_pandas()) == 2
"""


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.usefixtures("processes")
def test_a_sweep_waits_for_hosts_and_survives_the_death_of_unused_ones(tmp_path: Path) -> None:
    subprocess.run([sys.executable, "-c", PROGRAM], cwd=tmp_path, check=True)
