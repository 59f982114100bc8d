"""A Ray whose real autoscaler starts and ends fake nodes: raylets on this host."""

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ray.autoscaler._private.fake_multi_node.node_provider import (
    FAKE_HEAD_NODE_ID,
    FakeMultiNodeProvider,
)

from raycons.lab.bench.suite.peers.processes import free_ports
from raycons.runtime.cluster.ray_connection.connecting import ENVIRONMENT
from tests.cli.sandbox import TIMEOUT_S, Sandbox
from tests.cli.user_programs import kill_session
from tests.waiting import eventually

STORE_BYTES = 80 << 20


class Provider(FakeMultiNodeProvider):
    """Gives each node a data root of its own, so that it is a host of its own."""

    def _create_node_with_resources_and_labels(self, *arguments: Any) -> None:
        with self.lock:
            os.environ["RAYCONS_HOME"] = f"{os.environ['HOME']}/node-{self._next_node_id + 1}"
            super()._create_node_with_resources_and_labels(*arguments)


def group(least: int, most: int, **labels: str) -> dict[str, Any]:
    """A type of workers with one CPU each."""
    resources = {"CPU": 1, "object_store_memory": STORE_BYTES}
    limits = {"min_workers": least, "max_workers": most}
    return {"resources": resources, "node_config": {}, "labels": labels, **limits}


@contextlib.contextmanager
def autoscaling(sandbox: Sandbox, version: int, **groups: dict[str, Any]) -> Iterator[None]:
    """Let the programs of the sandbox join such a Ray. Its head has no CPU."""
    (port,) = free_ports(1)
    address = f"127.0.0.1:{port}"
    head = {"resources": {"CPU": 0}, "node_config": {}, "max_workers": 0}
    configuration = {
        "cluster_name": "fake",
        "max_workers": 8,
        "idle_timeout_minutes": 0.5,
        "upscaling_speed": 8.0,
        "provider": {
            "type": "external",
            "module": f"{__name__}.Provider",
            "gcs_address": address,
            "use_node_id_as_ip": True,
            "disable_node_updaters": True,
            "disable_launch_config_check": True,
            "launch_multiple": True,
        },
        "auth": {},
        "available_node_types": {"ray.head.default": head, **groups},
        "head_node_type": "ray.head.default",
        "file_mounts": {},
        **{
            f"{name}_commands": []
            for name in ("initialization", "setup", "head_setup", "worker_setup")
        },
        **{f"{name}_start_ray_commands": [] for name in ("head", "worker")},
        "cluster_synced_files": [],
    }
    file = sandbox.root / "autoscaling.json"
    file.write_text(json.dumps(configuration))
    paths = sandbox.environment.get("PYTHONPATH"), str(Path(__file__).parents[3])
    sandbox.environment |= ENVIRONMENT | {
        "PYTHONPATH": os.pathsep.join(filter(None, paths)),
        "RAY_AUTH_MODE": "disabled",
        "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # all nodes are on loopback
    }
    fake = {
        "RAY_FAKE_CLUSTER": "1",
        "AUTOSCALER_UPDATE_INTERVAL_S": "1",
        "RAY_enable_autoscaler_v2": str(version - 1),
        "RAY_CLOUD_INSTANCE_ID": FAKE_HEAD_NODE_ID,
        "RAY_OVERRIDE_NODE_ID_FOR_TESTING": FAKE_HEAD_NODE_ID,
    }
    log = sandbox.root / "head.log"
    with log.open("wb") as output:
        process = subprocess.Popen(
            [
                *(sys.executable, "-m", "ray.scripts.scripts", "start", "--head", "--block"),
                *(f"--port={port}", "--num-cpus=0", f"--object-store-memory={STORE_BYTES}"),
                *(f"--autoscaling-config={file}", "--include-dashboard=false"),
                *("--disable-usage-stats", "--dashboard-agent-listen-port=0"),
            ],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            env=sandbox.environment | fake,
            start_new_session=True,
        )
    try:
        noted = sandbox.root / "ray" / "ray_current_cluster"
        eventually(lambda: noted.exists() or process.poll(), within_s=TIMEOUT_S, what="Ray's head")
        assert process.poll() is None, log.read_text()
        yield
    finally:
        kill_session(process.pid)
        process.wait()
