"""The fixture `raycons_cluster`, in a user's project with a pytest of its own."""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.cli.sandbox import Sandbox

ROOT = Path(__file__).parents[3]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())

LEFTOVERS = """
import asyncio, time
import psutil, pytest, ray, raycons
from raycons import aio
from raycons.features.api.testing import TemporaryCluster
from raycons.runtime.member.ray_support.naming import NAMESPACE, member_name

left = {}

@raycons.durable
class Counter:
    def __init__(self):
        self.count = 0

    def add(self):
        self.count += 1
        return self.count

@ray.remote(num_cpus=0)
class Keeper:
    def hold(self, cluster):
        self.kv, self.lock = cluster.kv(), cluster.lock("reindex")
        return self.lock.acquire()

    def write(self):
        self.kv.put("late", b"")

def hang(kv):
    kv.put("pid", str(psutil.Process().pid).encode())
    time.sleep(1000)

def member():
    return ray.get_actor(member_name("default", 1), namespace=NAMESPACE)._actor_id

def test_leave_everything(raycons_cluster):
    cluster, kv = raycons_cluster, raycons_cluster.kv()
    cluster.map("hang", hang, [kv])
    left.update(kv=kv, keeper=Keeper.remote(), member=member())
    assert ray.get(left["keeper"].hold.remote(cluster))
    assert ray.get(Counter.options(name="visits").remote().add.remote()) == 1
    assert cluster.once("step", lambda: 1) == 1
    assert cluster.limiter("api", 1, per=3600).take(timeout=30)
    mail = cluster.queue("mail")
    mail.every(0.1, "tick")
    mail.take(timeout=30)
    mail.pause()
    left["unit"] = psutil.Process(int(next(kv.watch("pid", after=0)).value))
    left["handle"] = asyncio.run(aio.connect(cluster.name))

def test_find_nothing(raycons_cluster):
    cluster = raycons_cluster
    assert member() == left["member"]
    assert not (cluster.jobs() or cluster.queues() or cluster.schedules() or cluster.locks())
    assert not cluster.kv().range(prefix="")
    assert ray.get(Counter.options(name="visits").remote().add.remote()) == 1
    assert cluster.once("step", lambda: 2) == 2
    assert cluster.limiter("api", 1, per=3600).take(timeout=30)
    with pytest.raises(raycons.Closed):
        left["kv"].get("pid")
    with pytest.raises(raycons.ClusterLost):
        ray.get(left["keeper"].write.remote())
    left["unit"].wait(30)
    assert [*cluster.map("hang", abs, [-1])] == [1]
    assert raycons.start("default").uuid == cluster.uuid

def test_nothing_reaches_the_archive_of_the_developer(raycons_cluster):
    for cluster in (raycons_cluster, raycons.start("default")):
        cluster.kv().put("model", b"written by a test")
        cluster.sync()

def test_a_cluster_that_the_fixture_has_not_started_is_left_alone(raycons_cluster):
    raycons_cluster.kv().put("precious", b"1")
    another = TemporaryCluster("default")
    with pytest.raises(raycons.ClusterExists, match="set raycons_name"):
        another.connect()
    another.close()
    assert raycons_cluster.kv().get("precious") == b"1"
"""

CHANGES = """
import subprocess, sys
import pytest, ray, raycons

@pytest.mark.parametrize("change", ["stop", "add", "shutdown", "child", "none"])
def test_change(raycons_cluster, change):
    assert (raycons_cluster.name, raycons_cluster.kv().add("visits")) == ("prod", 1)
    assert len(raycons_cluster.members()) == 1
    if change == "stop":
        raycons.stop("prod")
    elif change == "add":
        raycons_cluster.add_member()
    elif change == "shutdown":
        ray.shutdown()
    elif change == "child":
        child = "import raycons; raycons.connect('prod').kv().add('visits')"
        subprocess.run([sys.executable, "-c", child], check=True)
        assert raycons_cluster.kv().add("visits") == 3
"""


def passes(sandbox: Sandbox, *arguments: str, **files: str) -> int:
    """How many tests of these files pass; none may fail."""
    for name, text in files.items():
        (sandbox.root / f"{name}.py").write_text(text)
    (plugin,) = PROJECT["project"]["entry-points"]["pytest11"].values()
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", plugin, *arguments, *map("{}.py".format, files)],
        cwd=sandbox.root,
        env=sandbox.environment | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        timeout=280,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return int(re.findall(r"(\d+) passed", done.stdout)[-1])


def test_a_project_without_the_fixture_imports_nothing(sandbox: Sandbox) -> None:
    test = "import sys\ndef test(): assert not {'raycons', 'ray'} & {*sys.modules}"
    assert passes(sandbox, test_other=test) == 1


@pytest.mark.timeout(300)
def test_each_test_gets_an_empty_cluster_in_the_same_processes(sandbox: Sandbox) -> None:
    page = (ROOT / "docs/guides/testing.md").read_text()
    (guide,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    developers = sandbox.root / "developer"
    developers.mkdir()
    sandbox.environment |= {
        "RAY_ADDRESS": "127.0.0.1:1",
        "RAY_REDIS_ADDRESS": "127.0.0.1:1",
        "RAYCONS_ARCHIVE": str(developers / "archive"),
        "RAYCONS_HOME": str(developers / "data"),
    }
    assert passes(sandbox, test_leftovers=LEFTOVERS, test_guide=guide) == 6
    assert not [*developers.iterdir()]


@pytest.mark.long
@pytest.mark.timeout(300)
def test_a_test_may_stop_or_change_the_cluster(sandbox: Sandbox) -> None:
    assert passes(sandbox, "-o", "raycons_name=prod", test_changes=CHANGES) == 5
