"""Ordinary Python in real members, and copies that differ anyway."""

import os
import random
import time
import uuid
from collections import defaultdict
from datetime import datetime
from typing import Any

import pytest

import raycons
from tests import releases
from tests.cli.sandbox import Sandbox
from tests.cli.user_programs import run
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.test_upgrade import RESTART
from tests.waiting import eventually

PATIENT = raycons.ClientSettings(timeout_s=120.0)
FORMS = [
    pytest.param({}, id="raft"),
    pytest.param(
        {"protocol": "multipaxos", "roles": raycons.Roles(proxies=0)}, id="separate roles"
    ),
]

last_id = 0


class Shop:
    def __init__(self) -> None:
        self.orders: list[Any] = []
        self.free = {f"task {number}" for number in range(30)}
        self.visits: dict[str, dict[str, int]] = {"nested": defaultdict(int)}

    def order(self) -> Any:
        global last_id
        last_id += 1
        drawn = uuid.uuid4(), random.random(), self.free.pop(), last_id
        self.orders.append((time.time(), datetime.now(), *drawn))
        return self.orders[-1]

    def process(self) -> int:
        self.orders.append(os.getpid())
        return os.getpid()

    @raycons.query
    def all(self) -> Any:
        return self.orders, len(self.visits["nested"])

    @raycons.query
    def visited(self, who: str) -> int:
        return self.visits["nested"][who]

    @raycons.query
    def clocks(self) -> tuple[float, float]:
        return raycons.current_call().time, time.time()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("settings", FORMS)
@pytest.mark.timeout(600)
def test_ordinary_python_survives_failovers_restarts_and_upgrades(
    cluster_factory: ClusterFactory, settings: dict[str, Any]
) -> None:
    orders: list[Any] = []

    def start(version: int = 0) -> raycons.Cluster:
        given = {"state_machine": Shop, "version": version, "client": PATIENT}
        return cluster_factory.start(**given, **settings)

    def order(cluster: raycons.Cluster) -> None:
        shop, before = cluster.state_machine(), time.time()
        orders.append(shop.order())
        assert before <= orders[-1][0] == pytest.approx(orders[-1][1].timestamp())
        assert orders[-1][0] <= time.time()
        assert shop.visited(str(len(orders))) == 0
        assert shop.all() == (orders, len(orders))

    order(cluster := start())
    for member in [each.id for each in cluster.status().replicas if each.duty == "all"]:
        cluster.transfer_leader(member, timeout=60)
        order(cluster)
    shop = cluster.state_machine()
    first = shop.clocks()
    eventually(lambda: all(new > old + 0.3 for old, new in zip(first, shop.clocks(), strict=True)))
    raycons.stop(cluster.name)
    order(cluster := start())
    if not settings:
        cluster.transfer_leader(cluster.add_member(timeout=120), timeout=120)
        order(cluster)
    order(cluster := start(1))
    assert all(len({*column}) == len(orders) for column in zip(*orders, strict=True))
    assert not [note for note in cluster.status().notes if "differ" in note]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("stops_at_once", [False, True])
@pytest.mark.timeout(600)
def test_an_upgrade_resumes_from_the_copy_whose_result_the_caller_got(
    cluster_factory: ClusterFactory, stops_at_once: bool
) -> None:
    cluster = cluster_factory.start(state_machine=Shop, client=PATIENT)
    shop = cluster.state_machine()
    seen = shop.process()

    def is_refused() -> bool:
        try:
            return not shop.all()
        except raycons.Refused as error:
            return "the results of process" in str(error)

    if not stops_at_once:
        eventually(is_refused)
        with cluster.lock("lock"):
            cluster.kv().put("key", b"value")
    raycons.stop(cluster.name)
    shop = cluster_factory.start(state_machine=Shop, client=PATIENT).state_machine()
    with pytest.raises(raycons.Refused, match=r"the results of process.* version=1"):
        shop.order()
    upgraded = cluster_factory.start(state_machine=Shop, version=1, client=PATIENT)
    for member in upgraded.members():
        upgraded.transfer_leader(member, timeout=60)
        assert upgraded.state_machine().all() == ([seen], 0)


PROGRAM = """
import json, uuid, warnings, raycons
warnings.simplefilter("ignore")

class Shop:
    def __init__(self):
        self.ids = []

    def order(self):
        self.ids.append(uuid.uuid4().hex)
        return self.ids

cluster = raycons.start("shop", state_machine=Shop, timeout=120)
shop = cluster.state_machine(timeout=120)
ids = shop.order()
"""
UNDER_EACH_LEADER = """
for member in cluster.members():
    cluster.transfer_leader(member, timeout=60)
    before, ids = ids, shop.order()
    assert ids[:-1] == before
"""
END = """
raycons.stop("shop")
print(json.dumps([len(ids)]))
"""


@pytest.mark.long
@pytest.mark.timeout(600)
def test_copies_of_0_10_0_that_differ_become_one(sandbox: Sandbox) -> None:
    old = releases.check_out(releases.VERSIONS["0.10.0"], sandbox.root / "old")
    assert run(sandbox, PROGRAM + END, old) == [[1]]
    assert run(sandbox, PROGRAM + UNDER_EACH_LEADER + END, releases.ROOT) == [[5]]


CONNECT = f"""
import json, os, time, warnings, raycons
warnings.simplefilter("ignore")
cluster = raycons.connect("shop", client=raycons.ClientSettings(timeout_s=120))
shop = cluster.state_machine()
ids = shop.order()
{RESTART}
"""
ROLLING = """
from raycons.runtime.client.background import background
for member in cluster.members():
    restart(member)
    shop.order()
while background().run(cluster._cluster._configuration(60)).version < 10:
    shop.order()
    time.sleep(0.05)
print(json.dumps([len(shop.order())]))
"""


@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_client_of_0_10_0_keeps_calling_through_a_rolling_upgrade(sandbox: Sandbox) -> None:
    old = releases.check_out(releases.VERSIONS["0.10.0"], sandbox.root / "old")
    releases.up_with(sandbox, old, "--replicas", "1")
    run(sandbox, PROGRAM, sandbox.root / "installed")
    releases.install_present_code(sandbox)
    [[count]] = run(sandbox, CONNECT + ROLLING, old)
    run(sandbox, PROGRAM, releases.ROOT)
    assert run(sandbox, CONNECT + UNDER_EACH_LEADER + END, old) == [[count + 5]]
