"""A second `ray up` brings back all hosts and the data, with a real Ray on virtual hosts."""

import json
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from raycons.lab.chaos.namespaces import Namespaces, missing_requirement
from tests.deploy.virtual_cloud import Provider, VirtualMachines

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(bool(missing_requirement("ip")), reason=missing_requirement("ip")),
]

FILES = "cluster.yaml", "deploy/machines.yaml"
SETUPS = {
    "cloud-v2": ("cluster.yaml", {}),
    "cloud-v1": ("cluster.yaml", {"RAY_UP_enable_autoscaler_v2": "0"}),
    "own-hosts": ("deploy/machines.yaml", {}),
}
# Counts the starts in the cluster, and prints that count and the process of each host's member.
RESUME = """
import json, time, ray, raycons
ray.init("auto", log_to_driver=False)
cluster = raycons.start("prod", replicas=3, machines=3, timeout=240)
deadline = time.monotonic() + 120
while len(serving := [it for it in cluster.status().replicas if it.state == "serving"]) < 3:
    assert time.monotonic() < deadline, cluster.status()
    time.sleep(1)
assert "RAY_gcs_storage" not in str(cluster.status().notes)
pids = {it.address.partition(":")[0]: it.pid for it in serving}
print("RESULT " + json.dumps([cluster.kv().add("starts", 1), pids]))
"""


@pytest.fixture
def space() -> Iterator[Namespaces]:
    with Namespaces(3) as space:
        yield space


@pytest.fixture
def machines(space: Namespaces) -> Iterator[VirtualMachines]:
    head, *workers = hosts = list(space.addresses)
    cloud = {
        "provider": {
            "type": "external",
            "module": f"{Provider.__module__}.Provider",
            "hosts": hosts,
        },
        # Ray has defaults only for its own providers.
        "worker_setup_commands": [],
        "cluster_synced_files": [],
    }
    local = {"provider": {"type": "local", "head_ip": head, "worker_ips": workers}}
    auth = {"auth": {"ssh_user": "me", "ssh_private_key": "~/.ssh/key"}}
    # A short path: sockets lie below it.
    with tempfile.TemporaryDirectory(prefix="s", dir="/tmp", ignore_cleanup_errors=True) as root:
        machines = VirtualMachines(Path(root), space)
        for name, filled in zip(FILES, (cloud, local), strict=True):
            file = machines.project / name
            file.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()) | filled | auth))
        yield machines
        for host in hosts:
            space.kill(host)
        for log in machines.home(head).glob("ray/session_latest/logs/monitor.log"):
            print(log.read_text()[-20000:])  # noqa: T201 - in case the test failed


def up(machines: VirtualMachines, file: str, starts: int) -> dict[str, int]:
    """Start Ray and the cluster, and check its data; returns the members' processes."""
    machines.ray("up", file, "--yes", "--no-config-cache")
    output = machines.python(machines.addresses[0], RESUME)  # with Ray's notices of dead nodes
    (count, pids), _ = json.JSONDecoder().raw_decode(output.partition("RESULT ")[2])
    assert (count, set(pids)) == (starts, set(machines.addresses))
    return pids


@pytest.mark.parametrize("setup", SETUPS)
def test_the_cluster_resumes_after_ray_down(
    space: Namespaces, machines: VirtualMachines, setup: str
) -> None:
    file, machines.variables = SETUPS[setup]
    up(machines, file, 1)
    machines.ray("down", file, "--yes")
    for host in space.addresses:  # without a cloud, Ray ends on the workers after ten minutes
        space.kill(host)
    up(machines, file, 2)


@pytest.mark.parametrize("setup", SETUPS)
def test_the_cluster_resumes_after_its_head_crashed(
    space: Namespaces, machines: VirtualMachines, setup: str
) -> None:
    file, machines.variables = SETUPS[setup]
    head, *workers = space.addresses
    before = up(machines, file, 1)
    space.kill(head)
    after = up(machines, file, 2)
    survivors = [host for host in workers if before[host] == after[host]]
    assert survivors == ([] if setup == "cloud-v2" else workers)
