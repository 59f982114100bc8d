"""Real programs restart and upgrade a class, also from 0.9.0, and to another Python."""

import asyncio
import importlib
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import raycons
from raycons.runtime.member.protocol import GROUP
from raycons.runtime.member.storage.layout import GroupKeys, read_state_header
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.state_machines.journal import Journal
from raycons.runtime.state_machines.kv.objects import Call
from raycons.runtime.store import directory
from tests import releases
from tests.cli.sandbox import Sandbox
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.runtime.objects import programs
from tests.runtime.objects.idioms import IDIOMS

# It follows the program of a stage.
DRIVER = """
import sys, warnings, raycons
from tests.runtime.objects import programs
warnings.simplefilter("error", RuntimeWarning)
stage, name, path = sys.argv[1:]
def start(version=programs.version_at(stage), **options):
    return raycons.start(name, path=path, state_machine=Shop, version=version, **options)
def compare(cluster, *stages):
    shop = cluster.state_machine(timeout=120)
    call = lambda method, *arguments: getattr(shop, method)(*arguments)
    programs.compare(Shop, call, stage, stages or programs.STAGES)
"""
EACH_STAGE = """
if stage == "restart":
    raycons.stop(name)
cluster = start()
if stage == "new member":
    cluster.transfer_leader(cluster.add_member(timeout=120), timeout=120)
compare(cluster)
if stage == programs.STAGES[-1]:
    from raycons.cli.main import run
    assert run(["status", "--verify", "--name", name]) == 0
"""


def run_stage(
    folder: Path,
    form: str,
    titles: list[str],
    stage: str,
    steps: str,
    environment: Mapping[str, str],
    name: str = "shop",
    python: Path | str = sys.executable,
    tree: Path = releases.ROOT,
) -> None:
    """Run a program in a process of its own, with the raycons in `tree`."""
    root, text = programs.write(folder / str(len([*folder.iterdir()])), form, titles, stage)
    (root / "program.py").write_text(text := text + DRIVER + steps)
    program = ["-c", text] if form == "notebook" else [str(root / "program.py")]
    paths = {"PYTHONPATH": os.pathsep.join(map(str, (tree, releases.ROOT)))}
    command = [str(python), "-B", *program, stage, name, str(folder)]
    done = subprocess.run(
        command,
        cwd=root,
        env={**environment, **paths},
        capture_output=True,
        timeout=280,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()[-4000:]


def in_this_ray() -> dict[str, str]:
    import ray

    return {**os.environ, "RAY_ADDRESS": ray.get_runtime_context().gcs_address}


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("form", programs.FORMS)
def test_all_idioms_behave_like_a_plain_object(cluster_factory: ClusterFactory, form: str) -> None:
    for stage in programs.STAGES:
        arguments = stage, EACH_STAGE, in_this_ray(), cluster_factory.name
        run_stage(cluster_factory.root, form, [*IDIOMS], *arguments)


RELEASED_IDIOMS = [
    "auto enum",
    "named tuple",
    "dataclass",
    "static and class methods",
    "factory",
    "exception",
]
# With an unpicklable field, the members keep every call in their journal.
WITH_A_JOURNAL = """
import threading, time
assert raycons.__version__ == "0.9.0"
Shop.block = lambda self: setattr(self, "lock", threading.Lock())
Shop.touch = lambda self: None
warnings.simplefilter("ignore")
cluster = start()
compare(cluster, "first")
while not all((it := each.state_machine) and it.snapshots for each in cluster.status().replicas):
    cluster.state_machine().touch()  # a member may have missed the last checkpoint
    time.sleep(0.1)
cluster.state_machine().block()
stage = "restart"
compare(cluster, "first", "restart")
raycons.stop(name)
"""
AFTER_THE_JOURNAL = """
Shop.__upgrade__ = lambda self, version: delattr(self, "lock")
compare(start(), "first", "restart", stage)
raycons.stop(name)
"""


@pytest.mark.long  # `tests/compatibility/test_objects.py` replays such journals without Ray
@pytest.mark.timeout(600)
def test_a_cluster_of_0_9_with_a_journal_is_upgraded_by_name(
    sandbox: Sandbox, tmp_path: Path
) -> None:
    old, program = releases.check_out("74c6f30b", tmp_path / "old"), ("script", RELEASED_IDIOMS)
    run_stage(tmp_path, *program, "first", WITH_A_JOURNAL, sandbox.environment, tree=old)
    run_stage(tmp_path, *program, "reorder", AFTER_THE_JOURNAL, sandbox.environment)


REFUSED = """
import pytest
cluster = raycons.start(name, path=path)
assert cluster.kv().get("key") == b"value"
assert any("takes no calls" in note for note in cluster.status().notes)
for attempt in (lambda: cluster.state_machine().use, lambda: start(0)):
    with pytest.raises(raycons.PythonMismatch, match="state_machine=Shop and version=1"):
        attempt()
with pytest.raises(raycons.BadArgument, match="Shop.kept holds the function .*<lambda>"):
    start()
raycons.stop(name)
"""
MOVED = """
def upgrade(self, version):
    title = "lambda and closure"
    self.kept[title] = [self.IDIOMS[title][0](n, self) for n in (0, 1, 1, 2, 2)]
Shop.__upgrade__ = upgrade
compare(cluster := start(), "first", "restart", stage)
assert cluster.kv().get("key") == b"value"
cluster.add_member(timeout=120)
raycons.stop(name)
assert start().state_machine().use("function")
raycons.stop(name)
"""
IMPOSSIBLE = """
import pytest
with pytest.raises(raycons.PythonMismatch, match="with Python 3.11 and raycons 0.10.0"):
    start()
"""
CRASH = """
import os, signal
cluster = start()
pids = [each.pid for each in cluster.status().replicas]
compare(cluster, "first", "restart")
cluster.state_machine().fields("function")
for pid in pids:
    os.kill(pid, signal.SIGSTOP)
for pid in pids:
    os.kill(pid, signal.SIGKILL)
"""


@pytest.mark.long
@pytest.mark.timeout(900)
@releases.needs_other_python
def test_a_cluster_moves_to_another_python(sandbox: Sandbox, tmp_path: Path) -> None:
    newer = ("type statement", "type parameters", "forward reference", "name for the type checker")
    titles = [title for title in IDIOMS if title not in newer]
    first = 'compare(cluster := start())\ncluster.kv().put("key", b"value")\nraycons.stop(name)'
    old = {"python": releases.OTHER_PYTHON, "tree": releases.OTHER_RELEASE}
    for stage, steps, installed in [
        ("first", first, old),
        ("reorder", REFUSED, {}),
        ("restart", CRASH, old),
        ("reorder", IMPOSSIBLE, {}),
        ("restart", "start()\nraycons.stop(name)", old),
        ("reorder", MOVED, {}),
    ]:
        run_stage(tmp_path, "script", titles, stage, steps, sandbox.environment, **installed)


class Counter:
    def __init__(self) -> None:
        self.total = 0

    def add(self, amount: Any) -> int:
        self.total += int(amount)
        return self.total


def test_stop_leaves_a_snapshot_with_every_call(cluster_factory: ClusterFactory) -> None:
    counter = cluster_factory.start(state_machine=Counter).state_machine(timeout=120)
    for _ in range(50):
        counter.add(1)
    raycons.stop(cluster_factory.name)
    for id in (1, 2, 3):
        with (
            closing(directory.open(cluster_factory.root, cluster_factory.name, id)) as opened,
            closing(opened.open_store()) as store,
        ):
            generation = read_state_header(store, GROUP).generation
            state = WriteBehindState(store, GROUP, generation, header_key=GroupKeys(GROUP).state)
            snapshot, records = Journal(state).load()
        assert snapshot and Call not in {type(each.operations[0]) for each in records}


def define(source: str) -> dict[str, Any]:
    exec(source, names := {"__name__": "__main__"})
    return names


def test_start_refuses_an_edit_and_changes_nothing(cluster_factory: ClusterFactory) -> None:
    def bank(sign: str) -> Any:
        source = "import time\nSTART = time.time()\nclass Bank:\n total = 100\n"
        source += f" def withdraw(self, n):\n  self.total {sign}= n\n  return START and self.total"
        return define(source)["Bank"]

    cluster = cluster_factory.start(state_machine=bank("+"), replicas=1)
    name, handle = cluster.name, cluster.state_machine()
    advice = r"Bank\.withdraw was changed\. .* version=1\. .* raycons\.connect"
    with pytest.raises(raycons.BadArgument, match=advice):
        cluster_factory.start(state_machine=bank("-"))
    assert handle.withdraw(1) == 101
    assert cluster_factory.start(state_machine=bank("+")).state_machine().withdraw(0) == 101

    raycons.stop(name)
    with pytest.raises(raycons.BadArgument, match=advice):
        cluster_factory.start(state_machine=bank("-"))
    with closing(raycons.connect(name)) as restarted:
        assert restarted.state_machine().withdraw(1) == 102
    for total in (100, 98):
        upgraded = cluster_factory.start(state_machine=bank("-"), version=1)
        assert upgraded.state_machine().withdraw(2) == total


def test_a_handle_sends_a_class_again_after_an_upgrade(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    from raycons.features.state_machine import remote

    coin = define("class Coin:\n    def __int__(self): return 2")["Coin"]()
    cluster = cluster_factory.start(state_machine=Counter, replicas=1)
    counter = cluster.state_machine(timeout=120)
    assert counter.add(coin) == 2
    cluster_factory.start(state_machine=Counter)  # the handle learns that the members have it
    monkeypatch.setattr(remote, "_classes", {})  # as if another program made the upgrade
    cluster_factory.start(state_machine=Counter, version=1)
    assert counter.add(coin) == 4


def test_a_worker_gets_its_own_classes_in_any_task_or_thread(
    cluster_factory: ClusterFactory,
) -> None:
    import ray

    names = define("class NoWork(Exception): ...\nclass Tasks:\n    def claim(self): raise NoWork")
    name, no_work = (
        cluster_factory.start(state_machine=names["Tasks"], replicas=1).name,
        names["NoWork"],
    )

    def work() -> list[bool]:
        async def gather() -> Any:
            async with await raycons.aio.connect(name) as cluster:
                return await asyncio.gather(cluster.state_machine().claim(), return_exceptions=True)

        with raycons.connect(name) as cluster, ThreadPoolExecutor() as pool:
            errors = [
                pool.submit(cluster.state_machine().claim).exception(),
                *asyncio.run(gather()),
            ]
        return [type(error) is no_work for error in errors]

    assert ray.get(ray.remote(num_cpus=0)(work).remote(), timeout=120) == [True, True]


def test_an_argument_from_a_package_that_members_lack_harms_only_its_call(
    cluster_factory: ClusterFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    counter = cluster_factory.start(state_machine=Counter, replicas=1).state_machine(timeout=60)
    coins = []
    for folder, name in [("site-packages", "only_here"), ("target", "only_in_target")]:
        (record := tmp_path / folder / f"{name}-1.0.dist-info" / "RECORD").parent.mkdir(
            parents=True
        )
        record.write_text(f"{name}.py,,")
        (tmp_path / folder / f"{name}.py").write_text("class Coin:\n  def __int__(self): return 2")
        monkeypatch.syspath_prepend(tmp_path / folder)
        coins.append(importlib.import_module(name).Coin())
    with pytest.raises(raycons.BadArgument, match="need only_here, which the members cannot"):
        counter.add(coins[0])
    assert [counter.add(each) for each in (coins[1], np.int64(3), coins[1])] == [2, 5, 7]


LOCKED = """
import threading
LOCK = threading.Lock()
class Shop:
    def __init__(self):
        self.sold = []
    def sell(self):
        with LOCK:
            self.sold.append({release})
        return self.sold
"""
SELL = """
import json, sys, raycons, shop_app
from raycons.cli.main import run
version, archive, options = int(sys.argv[1]), sys.argv[2], json.loads(sys.argv[3])
if options:
    options["roles"] = raycons.Roles(proxies=0, replicas=2)
cluster = raycons.start(
    "shop", state_machine=shop_app.Shop, version=version, archive=archive, timeout=120, **options
)
print(cluster.state_machine(timeout=60).sell())
if version and not options:
    cluster.add_member(timeout=60)
    assert run(["status", "--verify", "--name", "shop"]) == 0
raycons.stop("shop")
"""


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("options", ["{}", '{"protocol": "multipaxos"}'])
def test_new_members_and_the_archive_need_no_old_code_after_a_move(
    sandbox: Sandbox, tmp_path: Path, options: str
) -> None:
    (packages := tmp_path / "site-packages").mkdir()
    environment = sandbox.environment | {"PYTHONPATH": f"{releases.ROOT}{os.pathsep}{packages}"}

    def sell(release: int) -> str:
        (packages / "shop_app.py").write_text(LOCKED.format(release=release))
        command = [
            sys.executable,
            "-B",
            "-c",
            SELL,
            str(release),
            str(tmp_path / "archive"),
            options,
        ]
        return (
            subprocess.check_output(command, env=environment, timeout=280).decode().splitlines()[0]
        )

    assert [sell(0), sell(1)] == ["[0]", "[0, 1]"]
    shutil.rmtree(environment["RAYCONS_HOME"])
    assert sell(1) == "[0, 1, 1]"
