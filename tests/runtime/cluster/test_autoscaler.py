"""Where replicas go while Ray's own autoscaler adds, drains and ends hosts."""

import pytest

from tests.cli.sandbox import Sandbox
from tests.cli.user_programs import running_script
from tests.runtime.cluster.fake_cloud import autoscaling, group

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

PRELUDE = """
import json, os, signal, time, warnings
from pathlib import Path
import psutil, ray, raycons

folder = Path(os.environ["SANDBOX"])

def until(condition):
    deadline = time.monotonic() + 200
    while not (value := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.5)
    return value

def groups():
    known = ray._private.worker.global_worker.gcs_client.get_all_node_info().values()
    return {it.node_id.hex(): it.node_type_name or "head" for it in known if it.state == it.ALIVE}

def homes(cluster):
    return sorted(each.node for each in cluster.status().replicas if each.listed == "voter")

def drain(node):
    gcs = ray._private.worker.global_worker.gcs_client
    preemption, deadline_ms = 2, int(1000 * time.time()) + 120_000
    assert gcs.drain_node(node, preemption, b"preempted", deadline_ms)[0]
"""

SPOT = """
def unit(number):
    node = ray.get_runtime_context().get_node_id()
    with open(folder / f"on-{node}", "a") as file:
        print(os.environ["RAY_RAYLET_PID"], file=file)
    while not (folder / "go").exists():
        time.sleep(0.1)
    return number

with warnings.catch_warnings(record=True) as said:
    warnings.simplefilter("always")
    cluster = raycons.start("ml", repair_grace=1, timeout=200)
(head,) = groups()
print(json.dumps([str(each.message) for each in said]))

# Without retries, a unit fails at the first death that counts against it.
batch = cluster.map("units", ray.remote(max_retries=0)(unit), range(6), parallel=2)
until(lambda: len([*folder.glob("on-*")]) == 2)
# The supervisor has seen both, and says why it uses neither.
print(json.dumps([until(lambda: [note for note in cluster.status().notes if ", or " in note])[0]]))
assert homes(cluster) == [head] * 3

def running():
    return [n for n, g in groups().items() if g == "spot" and (folder / f"on-{n}").exists()]

for notice in (True, False):
    (spot,) = until(running)
    raylet = psutil.Process(int(until((folder / f"on-{spot}").read_text).split()[0]))
    if notice:
        drain(spot)
    for process in (raylet, *raylet.children(recursive=True)):
        process.kill()
    until(lambda: spot not in groups())
(folder / "go").touch()
print(json.dumps([*batch]))
until(lambda: [*groups()] == [head])  # nothing of raycons keeps a worker from being ended
assert homes(cluster) == [head] * 3
print("[]")
"""


@pytest.mark.parametrize("version", [2, 1])
def test_hosts_that_a_map_attracts_get_no_replica_and_their_loss_costs_no_attempt(
    sandbox: Sandbox, version: int
) -> None:
    spot = group(0, 1, **{"ray.io/market-type": "spot"})
    with (
        autoscaling(sandbox, version, spot=spot, burst=group(0, 1)),
        running_script(sandbox, PRELUDE + SPOT) as program,
    ):
        warnings, (note,), results, _ = program.wait_for(4, within_s=800)
    assert any("archive=" in warning for warning in warnings), warnings
    assert (
        "is a spot host (1 now)" in note and "may be terminated by Ray's autoscaler (1 now)" in note
    )
    assert results == [*range(6)]


FIXED = """
lasting = raycons.start("all", machines=3, timeout=300)
print(json.dumps(sorted(groups()[node] for node in homes(lasting))))
raycons.stop("all")

try:
    raycons.start("none", hosts={"disk": "ssd"}, timeout=30)
except raycons.MembersMissing as error:
    print(json.dumps([str(error)]))

chosen = raycons.start("one", replicas=1, hosts={"ray.io/node-group": "fixed"}, timeout=200)
chosen.kv().put("a", b"1")
(first,) = homes(chosen)
drain(first)
(second,) = until(lambda: len(now := homes(chosen)) == 1 and now != [first] and now)
print(json.dumps([groups()[second], chosen.kv().get("a").decode()]))
"""


def test_workers_of_a_fixed_number_hold_replicas_until_they_are_drained(sandbox: Sandbox) -> None:
    with (
        autoscaling(sandbox, 2, fixed=group(2, 2), burst=group(0, 1)),
        running_script(sandbox, PRELUDE + FIXED) as program,
    ):
        by_default, (refusal,), moved = program.wait_for(3, within_s=800)
    assert by_default == ["fixed", "fixed", "head"]
    assert moved == ["fixed", "1"]
    assert "has no label disk, and hosts= asks for ssd" in refusal


TEMPORARY = """
from raycons.lab import Experiment, sweep
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.grids import running

with Experiment("raft", backend="ray", hosts=3) as x:
    print(json.dumps(sorted(groups()[node] for node in set(x.placement().node))))

async def after_the_idle_timeout(*arguments, measure=running.measure_rounds):
    before = groups()
    time.sleep(50)
    assert groups() == before and len(before) == 4
    assert ray.available_resources()["CPU"] == 3
    await measure(*arguments)

running.measure_rounds = after_the_idle_timeout
# In memory, because nodes that share a temporary directory count as one host.
results = sweep(storage="memory", clients=1, rounds=1, seconds=1, hosts=4)
(result,) = ResultStore(results.path).results()
print(json.dumps([node.members for node in result.rounds[0].nodes if node.members]))
until(lambda: len(groups()) == 1)
print("[]")
"""


@pytest.mark.parametrize("version", [2, 1])
def test_temporary_clusters_obtain_hold_and_release_hosts(sandbox: Sandbox, version: int) -> None:
    sandbox.environment.pop("ALL_RAY_SERVICES", None)  # on a busy host, their start times out
    # The first autoscaler ignores labels.
    spot = group(0, 2 if version == 2 else 0, **{"ray.io/market-type": "spot"})
    with (
        autoscaling(sandbox, version, spot=spot, burst=group(0, 5)),
        running_script(sandbox, PRELUDE + TEMPORARY) as program,
    ):
        experiment, members_per_node, _ = program.wait_for(3, within_s=800)
    assert experiment == ["burst", "burst", "head"]
    assert members_per_node == [1, 1, 1]
