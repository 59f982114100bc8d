"""A sweep from a driver that uses Ray Client, and has another data root than Ray's node."""

from pathlib import Path

import pytest

from tests.runtime.cluster.test_nodes import started, told_by

PROGRAM = """
import asyncio, socket, time
from raycons.lab.bench.suite.loads import clusters

with socket.create_server(("127.0.0.1", 0)) as free:
    port = free.getsockname()[1]
disk = home / "node"
os.environ["RAYCONS_HOME"] = str(disk)
head = {"num_cpus": 1, "object_store_memory": 80 << 20, "include_dashboard": False}
Cluster(initialize_head=True, head_node_args={**head, "ray_client_server_port": port})
for _ in range(600):  # the server of Ray Client starts after its node
    with socket.socket() as probe:
        if probe.connect_ex(("127.0.0.1", port)) == 0:
            break
    time.sleep(0.1)
os.environ |= {"RAYCONS_HOME": str(home / "laptop"), "RAY_ADDRESS": f"ray://127.0.0.1:{port}"}

async def closed_port(host, port, **_):
    raise ConnectionRefusedError(f"{host}:{port}")

async def measure_load(cluster, clients, *arguments, measure=clusters.measure_load):
    links.append(Path(cluster.cluster_spec.settings.path))
    assert list(disk.glob(f"raycons-*/{cluster.name}/replica-1"))
    assert clients._pool.actors
    return await measure(cluster, clients, *arguments)

links, clusters.measure_load = [], measure_load
asyncio.open_connection = closed_port
results = raycons.lab.sweep(
    clients=2, fault=[None, "kill"], leader=2, rounds=1, trials=1,
    out=home / "out",
)
assert ray.util.client.ray.is_connected()
assert results.failures == [], results.failures
rows = results.to_pandas()
assert rows.p50_ms.count() == rows.failover_ms.count() == 1
assert str(disk) in results.report().page.read_text()
assert not any(map(os.path.lexists, [*links, *home.glob("*/raycons-*")]))
ray.shutdown()
"""


@pytest.mark.long
@pytest.mark.usefixtures("processes")
@pytest.mark.timeout(400)
def test_a_sweep_measures_the_nodes_disk_from_inside_the_cluster(tmp_path: Path) -> None:
    with started(tmp_path, PROGRAM) as driver:
        assert driver.wait() == 0, told_by(tmp_path)
    assert "Callback error" not in (tmp_path / "told").read_text()
