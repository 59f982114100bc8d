"""A member whose Ray node dies has crashed, and the experiment keeps running.

The test runs in a process of its own, because a driver that was in one Ray cannot join another.
"""

import os
import subprocess
import sys
import tempfile

import pytest

from tests.docs.pages import ROOT

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

SCRIPT = """
import contextlib, time

import psutil, pytest, ray
from ray.cluster_utils import Cluster

import raycons
from tests.lab.experiments.test_both_backends import serve, until

options = {"num_cpus": 0, "object_store_memory": 80 * 1024 * 1024}
nodes = Cluster(initialize_head=True, head_node_args={**options, "include_dashboard": False})
workers = {node.node_id: node for node in [nodes.add_node(**options) for _ in range(2)]}
ray.init(address=nodes.address, log_to_driver=False)
frozen = []
try:
    with raycons.lab.Experiment(backend="ray", hosts=3, rtt_ms=50, election_timeout_ms=1000) as x:
        silent, killed = (row for row in x.placement().itertuples() if row.node in workers)
        x.transfer(silent.member)
        serve(x)
        # Like a host that loses power, a frozen node closes no connection.
        raylet = psutil.Process(workers[silent.node].all_processes["raylet"][0].process.pid)
        frozen = [raylet, *raylet.children(recursive=True)]
        for process in frozen:
            with contextlib.suppress(psutil.NoSuchProcess):
                process.suspend()
        died_s = x.now
        x.run(3)
        assert x.now < died_s + 8
        serve(x)
        x.delay(silent.member, ms=1)
        assert silent.member not in (x.leader, *x.followers)
        x.restart()
        with pytest.raises(raycons.BadArgument, match="Ray node that has died"):
            x.restart(silent.member)
        x.add()
        nodes.remove_node(workers[killed.node], allow_graceful=False)
        until(x, lambda: killed.member not in (x.leader, *x.followers))
        closing_s = time.monotonic()
    assert time.monotonic() < closing_s + 30
    crashes = {it.actor: it.at_s for it in x.trace().events if it.kind.name == "CRASHED"}
    assert crashes[killed.member] > crashes[silent.member] == pytest.approx(died_s, abs=2)
    assert f"{silent.member} loses its Ray node" in set(x.elections().cause)
    assert f"{silent.member} loses its Ray node" in x._repr_html_() and x.check()
finally:
    for process in frozen:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()
    ray.shutdown()
    nodes.shutdown()
"""


def test_a_silent_node_and_a_killed_one_are_crashes() -> None:
    environment = {k: v for k, v in os.environ.items() if not k.startswith(("RAY_", "RAYCONS_"))}
    with tempfile.TemporaryDirectory(prefix="rc-", dir="/tmp") as home:  # short, for sockets
        environment |= {"PYTHONPATH": str(ROOT), "RAY_TMPDIR": home, "RAYCONS_HOME": home}
        environment |= {"RAY_AUTH_MODE": "disabled", "RAY_USAGE_STATS_ENABLED": "0"}
        command = [sys.executable, "-c", SCRIPT]
        done = subprocess.run(
            command, env=environment, capture_output=True, timeout=240, check=False, text=True
        )
    assert done.returncode == 0, done.stderr[-3000:]
