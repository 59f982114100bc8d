"""One short test of each main promise of the README, with programs like a user's.

None of them may be marked `long`. `make test-full` repeats them with the oldest dependencies and
with the newest Ray.
"""

import contextlib
import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli.console import Console
from tests.cli.sandbox import TIMEOUT_S, Sandbox
from tests.cli.user_programs import kill_session, ray_head, run, running_script, session
from tests.waiting import eventually


@pytest.fixture(scope="module")
def shared(processes: None) -> Iterator[Sandbox]:
    """For the tests that leave Ray alive."""
    with contextlib.closing(Sandbox()) as sandbox:
        sandbox.json("up", "--name", "prod")
        yield sandbox


def kill_leader(sandbox: Sandbox, console: Console) -> None:
    def leader() -> int | None:
        status = json.loads(console.run("status", "--format", "json").stdout)
        return next((one["pid"] for one in status["replicas"] if one["role"] == "leader"), None)

    pid = eventually(leader, within_s=TIMEOUT_S, what="a leader")
    assert pid in session(ray_head(sandbox))  # so to kill that session kills the members, too
    os.kill(pid, signal.SIGKILL)


UNITS = 10_000  # more than can run before `hurry` exists
SQUARES = f"""
import json, os, time, uuid
from pathlib import Path
import raycons

folder = Path(os.environ["SANDBOX"])

def square(number):
    with open(folder / "runs", "a") as runs:
        print(number, os.getpid(), file=runs)
    if not (folder / "hurry").exists():
        time.sleep(0.1)
    return number * number, uuid.uuid4().hex  # a second run would give another result

cluster = raycons.start("prod", replicas=3)
for result in cluster.map("squares", square, range({UNITS}), parallel=2):
    print(json.dumps(result))
"""


def runs(folder: Path) -> list[tuple[int, int]]:
    """The unit and the process of each call of the function."""
    *lines, _ = (folder / "runs").read_text().split("\n")
    return [(int(unit), int(pid)) for unit, pid in map(str.split, lines)]


def kill_worker(folder: Path) -> bool:
    """Kill the process of the latest call; False if it has exited already."""
    try:
        os.kill(runs(folder)[-1][1], signal.SIGKILL)
    except ProcessLookupError:
        return False
    return True


@pytest.mark.timeout(600)
def test_a_map_goes_on_after_its_program_a_worker_the_leader_and_ray_are_killed(
    sandbox: Sandbox,
) -> None:
    sandbox.environment["ALL_RAY_SERVICES"] = "1"  # all of them must end with the program
    sandbox.json("up", "--name", "prod")
    with contextlib.closing(Console(sandbox)) as console:

        def goes_on(after: str) -> int:
            """Wait until more is done than has begun so far, and return how much that is."""
            begun = len(dict(runs(sandbox.root)))

            def done() -> int:
                count = console.json("job", "squares")["done"]
                return count if count > begun else 0

            return eventually(done, within_s=TIMEOUT_S, what=f"the map goes on after {after}")

        with running_script(sandbox, SQUARES) as first:
            first.wait_for(1)
            first.kill()
        goes_on("its program")
        eventually(lambda: kill_worker(sandbox.root), within_s=TIMEOUT_S, what="a live worker")
        goes_on("a worker")
        kill_leader(sandbox, console)
        stored = goes_on("the leader")
    kill_session(ray_head(sandbox))
    (sandbox.root / "runs").unlink()
    (sandbox.root / "hurry").touch()

    with running_script(sandbox, SQUARES) as second:  # this one starts Ray, and takes it along
        results = second.finish()
        eventually(lambda: not session(second.process.pid), within_s=TIMEOUT_S, what="its Ray ends")

    assert [square for square, _ in results] == [number * number for number in range(UNITS)]
    assert results[: len(first.printed())] == first.printed()
    assert len(dict(runs(sandbox.root))) <= UNITS - stored  # stored units did not run again


WRITER = """
import itertools, json
import raycons

cluster = raycons.connect("prod")
cluster.queue("mail").put_all(["done", "taken", "free"])
cluster.queue("mail").take().done()
taken = cluster.queue("mail").take()
cluster.queue("ticks").every("* * * * * *", "tick", zone="Europe/Berlin")

kv = cluster.kv()
kv.put("count", b"0")
for number in itertools.count(1):
    kv.put(f"jobs/{number}", b"queued")
    assert kv.compare_and_swap("count", expect=b"%d" % (number - 1), value=b"%d" % number)
    assert kv.get("count") == b"%d" % number
    print(json.dumps([number]))
"""
READER = """
import json, time
import raycons

cluster = raycons.start("prod")
kv, mail, now = cluster.kv(), cluster.queue("mail"), time.time()
while (tick := cluster.queue("ticks").take(timeout=60)).tick.timestamp() < now:
    tick.done()
print(json.dumps({
    "count": int(kv.get("count")),
    "jobs": [entry.name for entry in kv.scan(prefix="jobs/")],
    "mail": sorted(mail.take(timeout=60).value for _ in range(2)),
}))
"""


def test_writes_items_and_schedules_outlive_the_leader_and_ray(sandbox: Sandbox) -> None:
    sandbox.json("up", "--name", "prod")
    with running_script(sandbox, WRITER) as writer:
        writer.wait_for(20)
        with contextlib.closing(Console(sandbox)) as console:
            kill_leader(sandbox, console)
        writer.wait_for(len(writer.printed()) + 20)
        kill_session(ray_head(sandbox))  # in the middle of the writes
    [acknowledged] = writer.printed()[-1]

    [found] = run(sandbox, READER)
    assert found["count"] in (acknowledged, acknowledged + 1)
    assert set(found["jobs"]) >= {f"jobs/{number}" for number in range(1, acknowledged + 1)}
    assert found["mail"] == ["free", "taken"]


HOLDER = """
import json, time
import raycons

cluster = raycons.connect("prod")
lock = cluster.lock("reindex")
free = lock.acquire(blocking=False)
print(json.dumps({"free": bool(free)}))
free or lock.acquire()
print(json.dumps({"token": lock.token}))
time.sleep(600)
"""


def test_a_lock_has_one_holder_and_is_released_when_that_dies(shared: Sandbox) -> None:
    with running_script(shared, HOLDER) as first:
        free, held = first.wait_for(2)
        assert free == {"free": True}
        with running_script(shared, HOLDER) as second:
            assert second.wait_for(1) == [{"free": False}]
            first.kill()
            assert second.wait_for(2)[1]["token"] > held["token"]


TASKS = """
import json
import ray, raycons

cluster = raycons.connect("prod")
kv = cluster.kv()

@ray.remote
def given_kv(kv):
    kv.put("by/kv", b"1")

@ray.remote
def connecting():
    raycons.connect("prod").kv().put("by/name", b"1")

@ray.remote
class GivenCluster:
    def __init__(self, cluster):
        self.cluster = cluster

    def write(self):
        with self.cluster.lock("actor"):
            self.cluster.kv().put("by/cluster", b"1")

actor = GivenCluster.remote(cluster)
ray.get([given_kv.remote(kv), connecting.remote(), actor.write.remote()])
print(json.dumps([entry.name for entry in kv.scan(prefix="by/")]))
"""


def test_tasks_and_actors_get_a_handle_or_connect_by_name(shared: Sandbox) -> None:
    assert run(shared, TASKS) == [["by/cluster", "by/kv", "by/name"]]


# With less load and fewer kills, to be short. `tests/cli/test_demo.py` runs all of it.
DEMO = """
import contextlib, io, json
from raycons.lab.bench.demo import run
from raycons.cli import main

run.KILLS, run.HANDOVERS, run.LOAD_S = 1, 1, 1.0
with contextlib.redirect_stdout(io.StringIO()) as printed:
    code = main.run(["demo", "--format", "json"])
print(json.dumps({"code": code, **json.loads(printed.getvalue())}))
"""


@pytest.mark.timeout(600)
def test_the_demo_proves_its_run(sandbox: Sandbox) -> None:
    with running_script(sandbox, DEMO) as demo:
        [report] = demo.finish(within_s=580)  # two to five minutes beside other tests on two cores
    assert [proof for proof in report["proofs"] if not proof["holds"]] == []
    assert (report["code"], report["verdict"]) == (0, True)


DOCUMENTS = sorted((Path(__file__).parents[1] / "docs" / "guides").glob("*.md"))[:6]
EMBED = f"""
import json, os, time
from collections import Counter
from pathlib import Path
import ray, raycons

folder = Path(os.environ["SANDBOX"])
cluster = raycons.start("prod", replicas=1)  # with a Ray of its own
letters = ray.put("etaoin")  # as a model would be

@ray.remote(num_gpus=1)
def embed(path):
    while path == {str(DOCUMENTS[3])!r} and "HURRY" not in os.environ:
        time.sleep(0.1)
    with open(folder / "runs", "a") as runs:
        print(Path(path).name, file=runs)
    counts = Counter(Path(path).read_text(encoding="utf-8"))
    return len(ray.get_gpu_ids()), [counts[letter] for letter in ray.get(letters)]

paths = {[*map(str, DOCUMENTS)]!r}
for result in cluster.map("embed", embed, paths, parallel=1, if_changed="raise"):
    print(json.dumps(result))
"""


def test_a_map_of_a_gpu_task_over_documents_goes_on_in_a_new_ray(sandbox: Sandbox) -> None:
    sandbox.environment["RAY_OVERRIDE_RESOURCES"] = json.dumps({"GPU": 1})
    with running_script(sandbox, EMBED) as first:
        first.wait_for(3)
        first.kill()  # and run it again at once, while its Ray is still ending
        sandbox.environment["HURRY"] = "1"
        results = run(sandbox, EMBED)
    texts = [path.read_text(encoding="utf-8") for path in DOCUMENTS]
    assert results == [[1, [*map(text.count, "etaoin")]] for text in texts]
    ran = (sandbox.root / "runs").read_text().split()
    assert ran == [path.name for path in DOCUMENTS]
