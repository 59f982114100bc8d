"""Replicas return soon after there is a host for them, however late Ray notices what was lost."""

from pathlib import Path

import pytest

from raycons.lab.chaos.namespaces import missing_requirement
from tests.runtime.cluster.test_nodes import run

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(missing_requirement()), reason=missing_requirement() or "none"),
]

HOSTS = """
from raycons.lab.chaos.hosts import LocalHosts
from raycons.lab.chaos.namespaces import BOTH_WAYS

HEAD, SECOND, THIRD, SPARE = (f"10.77.0.{number}" for number in (1, 2, 3, 4))


def in_ray(address):
    # The ids of its nodes that Ray counts as alive.
    nodes = [node for node in ray.nodes() if node["NodeManagerAddress"] == address]
    return {node["NodeID"] for node in nodes if node["Alive"]}


def replica_on(cluster, address):
    return next(each.id for each in cluster.status().replicas if each.address.startswith(address))


def timed(condition, what):
    began = time.monotonic()
    eventually(condition, 90, what)
    took_s = time.monotonic() - began
    print(what, "after", took_s)
    return took_s
"""


def test_a_spare_host_takes_the_place_of_one_that_ray_still_counts_as_alive(tmp_path: Path) -> None:
    run(
        tmp_path,
        HOSTS
        + """
with LocalHosts(home, 4, late=1) as hosts:
    cluster = raycons.start("prod", replicas=3, repair_grace=5.0)
    eventually(lambda: whole(cluster), 60, "all three serve")
    supervisor = ray.get_actor("prod/supervisor", namespace="raycons")
    at = ray._private.state.actors(actor_id=supervisor._actor_id.hex())["Address"]
    assert at["IPAddress"] == HEAD  # Ray would miss it for a minute on a host that is cut off
    lost = replica_on(cluster, THIRD)
    kv = kv_of(cluster)
    kv.put("a", b"1")
    hosts.cut(THIRD, BOTH_WAYS)
    eventually(
        lambda: any("no host is free" in note for note in cluster.status().notes), 60, "it waits"
    )
    hosts.start(SPARE)
    timed(lambda: in_ray(SPARE), "the spare has joined Ray")
    timed(lambda: lost not in cluster.status().voters and whole(cluster), "all three serve again")
    assert in_ray(THIRD)
    assert kv.get("a") == b"1"
""",
    )


@pytest.mark.alone  # on busy cores, the new head gives up its start
def test_the_replica_of_the_head_s_host_returns_with_the_head(tmp_path: Path) -> None:
    run(
        tmp_path,
        HOSTS
        + """
os.environ |= {
    "RAY_gcs_rpc_server_reconnect_timeout_s": "600",
    "RAY_gcs_storage": "rocksdb",
    "RAY_gcs_storage_path": str(home / "gcs"),
}
with LocalHosts(home, 3, driver=2) as hosts:
    cluster = raycons.start("prod", replicas=3, repair_grace=600.0)
    eventually(lambda: whole(cluster), 60, "all three serve")
    before = cluster.status().voters
    kv, former = kv_of(cluster), in_ray(HEAD)
    hosts.kill(HEAD)
    kv.put("a", b"1", timeout=30)
    hosts.start(HEAD)
    timed(lambda: in_ray(HEAD) - former, "the head's host has joined Ray")
    timed(lambda: whole(cluster), "all three serve again")
    assert cluster.status().voters == before
    assert kv.get("a") == b"1"
""",
    )


def test_a_durable_actor_leaves_a_host_that_was_cut_off_and_is_never_two(tmp_path: Path) -> None:
    run(
        tmp_path,
        HOSTS
        + """
import json
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

os.environ["RAY_health_check_timeout_ms"] = "2000"  # as in docs/guides/failures.md


def on(address):
    node = next(node["NodeID"] for node in ray.nodes() if node["NodeManagerAddress"] == address)
    return NodeAffinitySchedulingStrategy(node, soft=True)


@raycons.durable
class Counter:
    count = 0

    def add(self):
        self.count += 1
        return self.count, ray.util.get_node_ip_address()


@ray.remote(num_cpus=0, max_retries=0)
def call_forever(counter, file):
    with open(file, "w", buffering=1) as answers:
        while True:
            print(json.dumps(ray.get(counter.add.remote())), file=answers)


def answers():
    lines = [line for file in home.glob("answers-*") for line in file.read_text().splitlines()]
    return [tuple(json.loads(line)) for line in lines]


with LocalHosts(home, 3) as hosts:
    cluster = raycons.start("prod", replicas=3)
    kv_of(cluster).put("a", b"1")
    counter = Counter.options(name="c", cluster="prod", scheduling_strategy=on(THIRD)).remote()
    first = ray.get(counter.add.remote())
    assert tuple(first) == (1, THIRD), first
    for address in (HEAD, THIRD):  # the second goes on to call the copy that is cut off
        call_forever.options(scheduling_strategy=on(address)).remote(
            counter, str(home / f"answers-{address}")
        )
    eventually(lambda: len({count for count, _ in answers()}) > 10, 30, "they are answered")
    hosts.cut(THIRD, BOTH_WAYS)
    timed(lambda: any(where != THIRD for _, where in answers()), "it serves elsewhere")
    hosts.heal(THIRD, BOTH_WAYS)
    now = len(answers())
    eventually(lambda: len(answers()) > now + 100, 30, "it goes on")
    counts = [count for count, _ in answers()]
    assert len(set(counts)) == len(counts)  # two copies would count the same numbers
    assert max(counts) - len(counts) <= 3  # those on their way
""",
    )
