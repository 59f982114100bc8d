"""A cluster of 0.10.0 is upgraded member by member, and an older one after a stop."""

import textwrap
from pathlib import Path
from typing import Any

import pytest

import raycons
from tests import releases
from tests.cli.sandbox import Sandbox
from tests.cli.user_programs import kill_session, ray_head, run, running_script
from tests.recording import assert_linearizable

# Each run finds what the earlier ones have stored, and adds to it. It uses only what every release
# has.
PROGRAM = """
import ray

@raycons.durable(num_cpus=0)
class Diary:
    def __init__(self):
        self.entries = []

    def add(self, entry):
        self.entries.append(entry)
        return self.entries

kv, jobs = cluster.kv(), cluster.queue("jobs", attempts=100)
with cluster.lock("run") as lock:
    kv.put(f"runs/{RUN}", b"%d" % lock.token, holding=lock)
jobs.put(RUN)
items = [jobs.take(timeout=60) for _ in range(RUN + 1)]
for item in items:
    item.give_back()
diary = Diary.options(name="diary", cluster="default").remote()
print(json.dumps({
    "tokens": [int(entry.value) for entry in kv.scan(prefix="runs/")],
    "items": [item.value for item in items],
    "diary": ray.get(diary.add.remote(RUN), timeout=100),
    "step": cluster.once("step", lambda: RUN),
}))
"""
MAP = """
def note(unit):
    return [unit, RUN]

keep = {"if_changed": "keep"} if "if_changed" in inspect.signature(cluster.map).parameters else {}
print(json.dumps([*cluster.map("notes", note, range(RUN + 1), key=str, **keep)]))
"""
# The release leaves a batch half done, and the present code ends it with options that are new.
GATED = """
gate = os.environ["SANDBOX"] + "/gate"

@ray.remote(num_cpus=0)
def gated(number):
    time.sleep(0.3)
    while number > 4 and not os.path.exists(gate):
        time.sleep(0.2)
    return [number, os.path.exists(gate)]
"""
BEGIN_BATCH = f"""{GATED}
batch = cluster.map("gated", gated, range(12), parallel=1)
while not batch.progress().done:
    time.sleep(0.1)
"""
END_BATCH = f"""{GATED}
open(gate, "w").close()
print(json.dumps([*cluster.map("gated", gated, range(12), concurrency=4, at_most=60, parallel=1)]))
"""
RESTART = """
def serving():
    return {one.id: one.pid for one in cluster.status().replicas if one.state == "serving"}

def restart(member):
    while not (pid := serving().get(member)):
        time.sleep(0.1)
    os.kill(pid, 9)
    while serving().get(member, pid) == pid:
        time.sleep(0.1)
"""
UPGRADE_ONE = f"""{RESTART}
restart(1)
while cluster.status().leader != 1:
    with contextlib.suppress(raycons.errors.RayconsError):
        cluster.transfer_leader(1)
"""
UPGRADE_THE_REST = f"""{RESTART}
from raycons.runtime.client.background import background
from raycons.runtime.state_machines.contract import VERSION

restart(2)
restart(3)
while background().run(cluster._cluster._configuration(60)).version < VERSION:
    time.sleep(0.1)
"""
COMPARE = """
while True:
    indexes, digests = map(set, zip(*map(cluster.digest, (1, 2, 3))))
    if len(indexes) == 1:
        break
assert len(digests) == 1, "the replicas differ"
"""


class Runs:
    """Runs the program with either release, and checks what it finds."""

    def __init__(self, sandbox: Sandbox, *, with_map: bool) -> None:
        self._sandbox = sandbox
        self._program = PROGRAM + MAP * with_map + COMPARE
        self._maps = int(with_map)
        self._count = 0

    def next(self, release: Path, *, before: str = "", after: str = "") -> list[Any]:
        """Returns what `after` has printed."""
        begin = f"""
            import contextlib, inspect, json, os, time
            import raycons
            assert raycons.__file__.startswith({str(release)!r})
            RUN = {self._count}
            cluster = raycons.start("default")
        """
        script = textwrap.dedent(begin) + before + self._program + after
        found, *printed = run(self._sandbox, script, release)
        maps, printed = printed[: self._maps], printed[self._maps :]
        self._count += 1
        numbers = [*range(self._count)]
        tokens = found.pop("tokens")
        assert len(tokens) == self._count and tokens == sorted(set(tokens))
        assert found == {"items": numbers, "diary": numbers, "step": 0}
        for results in maps:  # each unit ran in the run that added it
            assert results == [[number, number] for number in numbers]
        return printed


def assert_resumed(results: list[Any]) -> None:
    assert [number for number, _ in results] == [*range(12)]
    assert (results[0][1], results[-1][1]) == (False, True)  # the first did not run again


@pytest.mark.timeout(900)
def test_programs_of_both_releases_work_during_an_upgrade_and_find_their_data(
    sandbox: Sandbox,
) -> None:
    old, new = releases.check_out(releases.PROMISED, sandbox.root / "old"), releases.ROOT
    runs = Runs(sandbox, with_map=True)
    releases.up_with(sandbox, old)
    runs.next(old, after=BEGIN_BATCH)

    releases.install_present_code(sandbox)
    runs.next(new, before=UPGRADE_ONE)  # which then leads two members of the old release
    runs.next(old)
    runs.next(new, before=UPGRADE_THE_REST)
    runs.next(old)

    kill_session(ray_head(sandbox))  # the supervisor and the actors were still of the old release
    assert_resumed(*runs.next(new, after=END_BATCH))


@pytest.mark.long
@pytest.mark.parametrize("commit", releases.RELEASES[: releases.RELEASES.index(releases.PROMISED)])
@pytest.mark.timeout(900)
def test_a_cluster_of_an_earlier_release_is_stopped_upgraded_and_started(
    sandbox: Sandbox, commit: str
) -> None:
    old = releases.check_out(commit, sandbox.root / "old")
    has_map = any((old / "raycons" / it).exists() for it in ("batches", "features/jobs"))
    runs = Runs(sandbox, with_map=has_map)
    releases.up_with(sandbox, old)
    runs.next(old, after=BEGIN_BATCH * has_map)

    sandbox.json("down")
    printed = runs.next(releases.ROOT, after=END_BATCH * has_map)
    if has_map:
        assert_resumed(*printed)


REFUSALS = """
import json, os, time, raycons

def refusal(attach):
    try:
        attach("default").close()
    except raycons.ProtocolMismatch as error:
        return str(error)
"""
RESTART_AND_CONNECT = """
cluster = raycons.connect("default")
cluster.kv().put("key", b"kept")
os.kill(cluster.status().replicas[0].pid, 9)
deadline = time.monotonic() + 60
while not refusal(raycons.connect) and time.monotonic() < deadline:
    time.sleep(0.5)
print(json.dumps([refusal(raycons.connect), refusal(raycons.start)]))
"""


@pytest.mark.timeout(900)
def test_a_mix_with_an_earlier_release_is_refused(sandbox: Sandbox) -> None:
    old = releases.check_out(releases.VERSIONS["0.9.0"], sandbox.root / "old")
    releases.up_with(sandbox, old)
    attach = "print(json.dumps([refusal(raycons.connect), refusal(raycons.start)]))"
    [[member, supervisor]] = run(sandbox, REFUSALS + attach, releases.ROOT)
    advice = "runs raycons 0.9.0, but a rolling upgrade needs 0.10.0 or later: stop the cluster"
    assert member.startswith("member ") and advice in member
    assert supervisor.startswith("the supervisor ") and advice in supervisor

    releases.install_present_code(sandbox)
    [errors] = run(sandbox, REFUSALS + RESTART_AND_CONNECT, old)
    assert all("this process runs raycons 0.9.0, but" in error for error in errors)

    sandbox.json("down")
    read = "print(json.dumps([raycons.start('default').kv().get('key').decode()]))"
    assert run(sandbox, REFUSALS + read, releases.ROOT) == [["kept"]]


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_cluster_of_the_last_release_resumes_from_its_archive(sandbox: Sandbox) -> None:
    old, new = releases.check_out(releases.RELEASES[-1], sandbox.root / "old"), releases.ROOT
    sandbox.environment["RAYCONS_ARCHIVE"] = str(sandbox.root / "archive")
    runs = Runs(sandbox, with_map=True)
    runs.next(old, after=BEGIN_BATCH)
    sandbox.environment["RAYCONS_HOME"] = str(sandbox.root / "empty disks")
    assert_resumed(*runs.next(new, after=END_BATCH))


SEPARATE_ROLES = "--protocol multipaxos --roles 2,3,2,2"
# For each form: the options of `raycons up`, and the members to upgrade in each step.
FORMS = {
    "actor calls": ("--transport actor", [[2], [1]]),
    "caspaxos": ("--protocol caspaxos", [[1], [2]]),
    "separate roles": (SEPARATE_ROLES, [[3, 5], [1, 2]]),
}
CONNECT = f"""
import json, os, time, raycons

cluster = raycons.connect("default", client=raycons.ClientSettings(timeout_s=60))
{RESTART}
def upgraded():
    while True:
        replicas = cluster.status().replicas
        if all(one.version for one in replicas):
            return sorted(one.id for one in replicas if one.version == {raycons.__version__!r})
        time.sleep(0.1)
"""
COUNT = """
kv = cluster.kv()
for _ in range(100):
    count = kv.get("count")
    assert kv.compare_and_swap("count", expect=count, value=b"%d" % (int(count or 0) + 1))
print([int(kv.get("count")), upgraded()])
"""


def last_release(sandbox: Sandbox) -> Path:
    """With a mark on its version, which this code may share; `upgraded` tells members by it."""
    old = releases.check_out(releases.RELEASES[-1], sandbox.root / "old")
    with (old / "raycons" / "version.py").open("a") as file:
        file.write('__version__ += "+released"\n')
    return old


@pytest.mark.long
@pytest.mark.parametrize(
    "form",
    [pytest.param(it, marks=() if it == "actor calls" else pytest.mark.long) for it in FORMS],
)
@pytest.mark.timeout(900)
def test_members_and_clients_of_both_releases_work_together(sandbox: Sandbox, form: str) -> None:
    old, new = last_release(sandbox), releases.ROOT
    options, steps = FORMS[form]
    releases.up_with(sandbox, old, *options.split())
    counts = run(sandbox, CONNECT + COUNT, old)
    releases.install_present_code(sandbox)
    for members, release in zip(steps, (new, old), strict=True):
        restarts = "".join(f"restart({member})\n" for member in members)
        counts += run(sandbox, CONNECT + restarts + COUNT, release)
    assert counts == [[100, []], [200, steps[0]], [300, sorted(steps[0] + steps[1])]]

    sandbox.json("down")  # until now, Ray has restarted the actors from the release's classes
    sandbox.json("up")
    assert run(sandbox, CONNECT + COUNT, old)[0][0] == 400


# Four clients count without a pause, while their program holds a lock and a key with a TTL.
LOAD = """
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from raycons.verify import Recorder

folder = Path(os.environ["SANDBOX"])

def count(kv):
    swaps = 0
    while not (folder / "stop").exists():
        seen = kv.get("count")
        swaps += kv.compare_and_swap("count", expect=seen, value=b"%d" % (int(seen or 0) + 1))
    return swaps

kv = cluster.kv()
kv.put("expiring", b"kept", ttl=900)
with Recorder(folder / "history.jsonl") as recorder, cluster.lock("load") as lock:
    with ThreadPoolExecutor(4) as pool:
        swaps = pool.map(count, [recorder.wrap(kv)] * 4)
        print(json.dumps(["started"]))
    kv.put("still held", b"", holding=lock)
print(json.dumps([sum(swaps), int(kv.get("count")), kv.get("expiring").decode()]))
"""
UPGRADE_ALL = """
from raycons.runtime.client.background import background
from raycons.runtime.state_machines.contract import VERSION

def wait_for_writes():
    kv = cluster.kv()
    before = int(kv.get("count") or 0)
    while int(kv.get("count") or 0) < before + 20:
        time.sleep(0.05)

assert not upgraded()
status = cluster.status()
# The leader goes first, so that members of both releases take part in the later elections.
for member in sorted((one.id for one in status.replicas), key=lambda id: id != status.leader):
    wait_for_writes()
    restart(member)
    assert member in upgraded()
while background().run(cluster._cluster._configuration(60)).version < VERSION:
    time.sleep(0.1)
wait_for_writes()
"""


@pytest.mark.parametrize(
    "options",
    [
        "--protocol raft",
        pytest.param("--protocol multipaxos", marks=pytest.mark.long),
        pytest.param(SEPARATE_ROLES, marks=pytest.mark.long),
    ],
    ids=["raft", "multipaxos", "separate roles"],
)
@pytest.mark.timeout(900)
def test_an_upgrade_under_load_loses_no_write_and_no_lock(sandbox: Sandbox, options: str) -> None:
    old = last_release(sandbox)
    releases.up_with(sandbox, old, *options.split())
    with running_script(sandbox, CONNECT + LOAD, old) as load:
        load.wait_for(1)
        releases.install_present_code(sandbox)
        with running_script(sandbox, CONNECT + UPGRADE_ALL, releases.ROOT) as upgrade:
            upgrade.finish(within_s=240)
        (sandbox.root / "stop").touch()
        _, (swaps, count, expiring) = load.finish()
    assert (count, expiring) == (swaps, "kept")
    assert_linearizable([sandbox.root / "history.jsonl"])
