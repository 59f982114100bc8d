"""The units bring Ray and the cluster back on virtual hosts, under a small service manager."""

import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raycons.lab.chaos.namespaces import BOTH_WAYS, Namespaces, missing_requirement
from tests.deploy.test_services import ROOT, command_of, service
from tests.waiting import eventually

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(bool(missing_requirement()), reason=missing_requirement() or "none"),
]

CUT_S = 65.0  # Ray's head gives a host up after 57 s, and Ray ends there when the link is back
# When the first process of a unit of Ray ends, so do all others, as in a control group of systemd.
AS_GROUP = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")


class Host:
    """A virtual host, with what the units expect in the home of their user."""

    def __init__(self, space: Namespaces, address: str, home: Path) -> None:
        self._space = space
        self.address = address
        self._home = home
        self._over = threading.Event()
        self.starts = 0  # of Ray
        self.ray: subprocess.Popen[bytes] | None = None
        (home / ".ray").mkdir(parents=True)
        (home / ".ray/auth_token").write_text("t" * 64)
        (home / "ray_bootstrap_config.yaml").write_text("{}")  # see `new_home`
        (home / "raycons").symlink_to(ROOT)
        (home / "raycons-venv").symlink_to(sys.prefix)

    def begin(self, *words: str, stdout: Any = None, **settings: str) -> subprocess.Popen[bytes]:
        """Start a program with little more than the environment that systemd gives it."""
        places = {"HOME": str(self._home), "RAY_TMPDIR": str(self._home)}
        with (self._home / "output").open("ab") as output:
            return subprocess.Popen(
                self._space.command(self.address, *words),
                stdin=subprocess.DEVNULL,
                stdout=stdout or output,
                stderr=output,
                env={"PATH": os.environ["PATH"], **places, **settings},
            )

    def manage_ray(self, head: str) -> None:
        """Run Ray's unit, and again when it ends, until `close`."""
        unit = "ray-head" if self.address == head else "ray-worker"
        pause_s = float(service(unit)["restartsec"])

        def run() -> None:
            while not self._over.is_set():
                self.starts += 1
                self.ray = self.begin(*AS_GROUP, *command_of(unit, head))
                self.ray.wait()
                self._over.wait(pause_s)

        threading.Thread(target=run, daemon=True).start()

    def raycons(self, *words: str, **settings: str) -> bytes:
        """The output of `raycons` on this host; empty if it fails."""
        line = f". ~/raycons/deploy/ray.env; exec raycons {' '.join(words)}"
        process = self.begin("/bin/bash", "-c", line, stdout=subprocess.PIPE, **settings)
        output: bytes = process.communicate(timeout=120)[0]
        return output

    def pids(self) -> dict[str, int]:
        """The process of the member on each host, if all three serve."""
        told = json.loads(self.raycons("status", "--format", "json") or b"{}")
        serving = [each for each in told.get("replicas", ()) if each["state"] == "serving"]
        pids = {each["address"].partition(":")[0]: each["pid"] for each in serving}
        return pids if told.get("leader") and len(pids) == 3 else {}

    def close(self) -> None:
        """Start Ray no more; show the output, in case the test failed."""
        self._over.set()
        output = (self._home / "output").read_text()
        sys.stdout.write(f"{self.address}, {self.starts} starts: {output[-3000:]}\n")


@pytest.fixture
def hosts() -> Iterator[tuple[Namespaces, list[Host]]]:
    # A short path: sockets lie below it.
    root = tempfile.TemporaryDirectory(prefix="s", dir="/tmp", ignore_cleanup_errors=True)
    with root, Namespaces(3) as space:
        made = [
            Host(space, address, Path(root.name) / str(number))
            for number, address in enumerate(space.addresses)
        ]
        yield space, made
        for host in made:
            host.close()


def test_a_host_returns_after_a_cut_and_the_cluster_after_its_head(
    hosts: tuple[Namespaces, list[Host]],
) -> None:
    space, (head, second, third) = hosts
    for host in (head, second, third):
        host.manage_ray(head.address)
    up = command_of("raycons", head.address)

    def resumed() -> bool:
        return head.begin(*up, RAY_ADDRESS="auto").wait(timeout=600) == 0

    eventually(resumed, within_s=300, what="the cluster is created")
    assert head.raycons("kv", "put", "a", "1")
    before = eventually(head.pids, within_s=60, what="all three serve")

    starts = third.starts
    space.cut(third.address, BOTH_WAYS)
    ray = f"{head.address}:6379"  # Ray records it for all hosts in one file here
    alone = json.loads(third.raycons("status", "--format", "json", RAY_ADDRESS=ray))
    serving = [each["address"] for each in alone["replicas"] if each["state"] == "serving"]
    assert [address.partition(":")[0] for address in serving] == [third.address]
    assert f"Ray's head, {ray}, is not responding" in alone["notes"][0]
    time.sleep(CUT_S)
    assert third.starts == starts
    space.heal(third.address, BOTH_WAYS)
    eventually(lambda: third.starts > starts, within_s=90, what="Ray was started again")
    after = eventually(head.pids, within_s=120, what="the replica serves again")
    assert after[second.address] == before[second.address]

    starts = head.starts
    assert head.ray is not None
    head.ray.kill()
    eventually(lambda: head.starts > starts, within_s=30, what="the head was started again")
    eventually(head.pids, within_s=180, what="all serve after the head's return")
    assert head.raycons("kv", "get", "a").strip() == b"1"
