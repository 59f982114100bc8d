"""A cloud of virtual hosts, on which Ray's cluster launcher starts a real Ray.

A host that is stopped loses its processes, but keeps its id and its disk, as at AWS.
"""

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

from ray.autoscaler.node_provider import NodeProvider

from raycons.lab.chaos.namespaces import Namespaces
from tests.deploy.launcher import LAPTOP, ROOT, TIMEOUT_S, Machines

# The real `ray stop` would end every Ray on this computer. Like it, this ends the raylet first, so
# that the head records its death.
_RAY = """#!/bin/bash
if [ "$1" = start ]; then
    [ "$2" = --head ] && set -- "$@" --include-dashboard=false
    exec {python} -m ray.scripts.scripts "$@" --num-cpus=1 --object-store-memory=100000000 \
        --temp-dir="$HOME/ray" --include-log-monitor=false --runtime-env-agent-port=6382
fi
for pid in $(ip netns pids {namespace}); do
    grep -qsx raylet /proc/$pid/comm && kill $pid && timeout 20 tail --pid=$pid -f /dev/null
done
for pid in $(ip netns pids {namespace}); do
    [ /proc/$pid/exe -ef /bin/bash ] || kill -9 $pid 2> /dev/null || true
done
rm -f "$HOME/ray/ray_current_cluster"
"""
_POWER_OFF = """#!/bin/bash
ip netns pids {namespace} | xargs -r kill -9 2> /dev/null || true
"""
_ENTER = """#!/bin/bash
export PYTHONPATH={paths} RAY_TMPDIR="$HOME" RAY_USAGE_STATS_ENABLED=0 PATH="$PATH:/usr/sbin"
export AWS_EC2_METADATA_DISABLED=true RAY_agent_register_timeout_ms=120000
exec ip netns exec {namespace} "$@"
"""


class VirtualMachines(Machines):
    """Machines that really run `ray` and `raycons`."""

    def __init__(self, root: Path, space: Namespaces) -> None:
        super().__init__(root)
        self.addresses = space.addresses
        for host in self.addresses:
            home = self.home(host)
            self.install(home)
            self._write(home / "ray_bootstrap_config.yaml", "{}")  # see `new_home`
            blanks = {
                "python": shlex.quote(sys.executable),
                "paths": shlex.quote(f"{ROOT}:{ROOT}/tests/forked_workers"),
                "namespace": space.command(host)[-1],
            }
            scripts = {"raycons-venv/bin/ray": _RAY, "power-off": _POWER_OFF, "enter": _ENTER}
            for name, script in scripts.items():
                self._write(home / name, script.format(**blanks))

    def python(self, host: str, program: str) -> str:
        """Run a program on a host, in Ray's environment; returns what it prints."""
        ssh = self.root / "bin/ssh", "-i", self.home(LAPTOP) / ".ssh/key", f"me@{host}"
        return subprocess.check_output(
            [*ssh, ". raycons/deploy/ray.env;", shlex.join([sys.executable, "-c", program])],
            env={"MACHINES": str(self.root), "PATH": os.defpath},
            text=True,
            timeout=3 * TIMEOUT_S,
        )


class Provider(NodeProvider):
    """A host runs while it has a file with its tags. The first one is for the head."""

    def _file(self, host: str, name: str = "tags") -> Path:
        return Path(os.environ["MACHINES"], host, name)

    def non_terminated_nodes(self, tag_filters: dict[str, str]) -> list[str]:
        running = filter(self.is_running, self.provider_config["hosts"])
        return [host for host in running if tag_filters.items() <= self.node_tags(host).items()]

    def is_running(self, node_id: str) -> bool:
        return self._file(node_id).exists()

    def is_terminated(self, node_id: str) -> bool:
        return not self.is_running(node_id)

    def internal_ip(self, node_id: str) -> str:
        return node_id

    external_ip = internal_ip

    def node_tags(self, node_id: str) -> dict[str, str]:
        return json.loads(self._file(node_id).read_text()) if self.is_running(node_id) else {}

    def set_node_tags(self, node_id: str, tags: dict[str, str]) -> None:
        new = self._file(node_id, "new-tags")
        new.write_text(json.dumps(self.node_tags(node_id) | tags))
        new.replace(self._file(node_id))

    def create_node(self, node_config: Any, tags: dict[str, str], count: int) -> None:
        for host in [*filter(self.is_terminated, self.provider_config["hosts"])][:count]:
            self.set_node_tags(host, tags)

    def terminate_node(self, node_id: str) -> None:
        self._file(node_id).unlink(missing_ok=True)
        subprocess.run([self._file(node_id, "power-off")], check=True)
