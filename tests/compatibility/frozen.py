"""A user's program that stores one of everything, and later checks that it is still there.

`samples/VERSION.tar.xz` has what it stored with that release on Python 3.11, so this file keeps to
the syntax of 3.11. The samples are never written again: their classes and functions must keep the
names and fields that they have here.

    python frozen.py freeze SAMPLES     with a release: write its file into the folder SAMPLES
    python frozen.py STEP FOLDER        run one function of this file on an unpacked sample

Stored code contains paths, and stores contain the name of their host. So copy this file to
/tmp/raycons-samples, install Python and the release with pandas there, and freeze on a host with a
neutral name, such as a container.
"""

import enum
import json
import os
import shutil
import signal
import subprocess
import sys
import tarfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import ray

import raycons

DATA = Path("/tmp/raycons-samples/data")
PLAIN = {"text": "café", "numbers": [1, 2.5, None]}
UNITS, DONE = 10, 5  # of the job
RELEASE = tuple(int(each) for each in raycons.__version__.split(".")[:2])


class State(enum.Enum):
    OPEN = 1
    PAID = 2


@dataclass
class Order:
    id: int
    state: State = State.OPEN

    def label(self) -> str:
        return f"{self.id} is {self.state.name}"


class Refusal(Exception):
    pass


class Ledger:
    def __init__(self) -> None:
        self.orders = [Order(0)]
        self.by_id = raycons.Map()

    def add(self, order: Order) -> list[str]:
        self.orders.append(order)
        self.by_id[order.id] = Order(order.id, order.state)  # a Map shares no object
        return [each.label() for each in self.orders]

    def find(self, id: int) -> str:
        return self.by_id[id].label()


class Shop:
    def __init__(self) -> None:
        self.orders: list[Order] = []

    def sell(self, id: int) -> list[str]:
        self.orders.append(Order(id, State.PAID))
        return [each.label() for each in self.orders]


def square(number: int) -> Order:
    while number >= DONE and "FREEZING" in os.environ:
        time.sleep(0.1)
    with open(os.path.join(os.environ["RAYCONS_HOME"], "calls"), "a") as calls:
        print(number, file=calls)
    return Order(number * number)


def refuse(order: Order) -> None:
    raise Refusal(f"no stock for {order.id}")


def ledger() -> Any:
    return raycons.durable(num_cpus=0)(Ledger).options(name="ledger", cluster="sample").remote()


def squares(cluster: Any) -> Any:
    return cluster.map("squares", ray.remote(num_cpus=0)(square), range(UNITS), parallel=1)


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


# --- writing, with a release ----------------------------------------------------------------------


def fill(cluster: Any) -> None:
    cluster.kv().put("bytes", b"\x00\xff")
    for codec in ("json", "msgpack", "cloudpickle"):
        cluster.kv(codec=codec).put(codec, PLAIN)
    objects = cluster.kv(codec="cloudpickle")
    objects.put("order", Order(1, State.PAID))
    objects.put("lambda", lambda: 7)
    with cluster.lock("lock") as lock:
        objects.put("token", lock.token)

    queue = cluster.queue("orders", attempts=1)
    queue.put(Order(2))
    queue.work(refuse, timeout=0)
    queue.put(Order(3))

    # The class would load in any Python, and could crash it, because 0.1.0 doesn't record its own.
    if RELEASE > (0, 1):
        actor = cluster.once("handle", ledger)
        ray.get(actor.add.options(key="order 4").remote(Order(4)))

    job = squares(cluster)
    wait_until(lambda: job.progress().done == DONE)


def write_disks(folder: Path) -> None:
    fill(cluster := raycons.start("sample"))
    cluster.backup(folder / "backup")
    raycons.stop("sample")


def write_single(folder: Path) -> None:
    """One member, which is cheap to start. It also has a failed unit, and more kinds of handles."""
    cluster = raycons.start("sample", replicas=1)
    handles = {
        "cluster": cluster,
        "kv": cluster.kv(codec="json"),
        "ticket": cluster.queue("letters").put("hello"),
        "limiter": cluster.limiter("api", 600, per=60),
    }
    if RELEASE >= (0, 3):
        handles |= {"queue": cluster.queue("letters"), "lock": cluster.lock("lock")}
    cluster.kv(codec="cloudpickle").put("handles", handles)
    refusals = cluster.map("refusals", ray.remote(num_cpus=0)(refuse), [Order(6)], errors="return")
    cluster.kv(codec="cloudpickle").put("results", ([*refusals], refusals.failed()))
    fill(cluster)
    cluster.backup(folder / "single_backup")
    raycons.stop("sample")


def write_archive(folder: Path) -> None:
    fill(raycons.start("sample", archive=folder / "archive"))
    raycons.stop("sample")


def write_class(folder: Path) -> None:
    raycons.start("shop", state_machine=Shop).state_machine().sell(1)
    raycons.stop("shop")


def write_class_archive(folder: Path) -> None:
    cluster = raycons.start("shop", state_machine=Shop, archive=folder / "class_archive")
    cluster.state_machine().sell(1)
    raycons.stop("shop")


def write_class_crash(folder: Path) -> None:
    """The backup and the disks both have a call after the snapshot that `stop` took."""
    write_class(folder)
    cluster = raycons.start("shop", state_machine=Shop)
    pids = [each.pid for each in cluster.status().replicas]
    cluster.state_machine().sell(2)
    cluster.backup(folder / "class_backup")
    cluster.state_machine().sell(3)
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in pids:
            os.kill(pid, number)


def write_lab(folder: Path) -> None:
    from raycons.lab import Experiment, Raft, sweep

    class CommitsAlone(Raft):
        def is_commit_quorum(self, members: Any, voters: Any) -> bool:
            return bool(members)

    (lab := folder / "lab").mkdir()
    for name, protocol in {"multipaxos": "multipaxos", "variant": CommitsAlone}.items():
        x = Experiment(protocol, rtt_ms=20, rate=30)
        x.run(0.5)
        x.partition(x.leader)
        x.run(1)
        x.save(lab / f"{name}.raycons")
    load = {"clients": 1, "rtt_ms": 5, "rounds": 2, "seconds": 0.2, "trials": 1}
    sweep(protocol=["raft", "caspaxos"], fault=[None, "kill"], **load, out=lab / "sweep")
    (folder / "lab.json").write_text(json.dumps(lab_tables(lab)))


def lab_tables(lab: Path) -> dict[str, Any]:
    """The main table of each saved experiment and sweep, by column."""
    from raycons.lab import load

    saved = {path.name: load(path) for path in lab.iterdir()}
    tables = {n: it.to_pandas() if n == "sweep" else it.operations() for n, it in saved.items()}
    return {name: json.loads(table.to_json()) for name, table in tables.items()}


# The first release whose sample has each part. A part that is its own data root ends in "/".
PARTS = {
    "single/": (0, 1),
    "disks/": (0, 10),
    "archive": (0, 10),
    "lab": (0, 10),
    "class/": (0, 10),
    "class_crash/": (0, 10),
    "class_archive": (0, 10),
}


def freeze(samples: Path) -> None:
    shutil.rmtree(DATA, ignore_errors=True)
    (folder := DATA / "sample").mkdir(parents=True)
    for part in (part for part, first in PARTS.items() if first <= RELEASE):
        home = (folder if part.endswith("/") else DATA) / part
        environment = os.environ | {"RAYCONS_HOME": str(home), "HOME": str(DATA), "FREEZING": "1"}
        step = [sys.executable, __file__, f"write_{home.name}", str(folder)]
        subprocess.run(step, env=environment, cwd=DATA, check=True)
        (home / "calls").unlink(missing_ok=True)
    pack(samples)


def pack(samples: Path) -> None:
    def packed(file: tarfile.TarInfo) -> tarfile.TarInfo | None:
        if Path(file.name).name.startswith(("reserve", "LOG")):  # spare space, and RocksDB's notes
            return None
        return file.replace(uid=0, gid=0, uname="", gname="", deep=False)

    with tarfile.open(samples / f"{raycons.__version__}.tar.xz", "w:xz") as tar:
        for path in sorted((DATA / "sample").iterdir()):
            tar.add(path, path.name, filter=packed)


# --- reading, with the current code ---------------------------------------------------------------


def error_of(kind: type[Exception], call: Callable[[], object]) -> str:
    try:
        call()
    except kind as error:
        return str(error)
    raise AssertionError(f"{call} did not raise {kind.__name__}")


def check_actor(cluster: Any) -> None:
    handle = cluster.once("handle", ledger)
    advice = error_of(raycons.PythonMismatch, lambda: ray.get(handle.find.remote(4)))
    assert "start the durable actor again" in advice
    repeated = ledger().add.options(key="order 4").remote(Order(4))
    assert ray.get(repeated) == ["0 is OPEN", "4 is OPEN"]
    assert ray.get(handle.add.remote(Order(5))) == ["0 is OPEN", "4 is OPEN", "5 is OPEN"]
    assert ray.get(handle.find.remote(4)) == "4 is OPEN"


def check(cluster: Any, version: str = "0.10.0") -> None:
    assert cluster.kv().get("bytes") == b"\x00\xff"
    for codec in ("json", "msgpack", "cloudpickle"):
        assert cluster.kv(codec=codec).get(codec) == PLAIN
    objects = cluster.kv(codec="cloudpickle")
    assert objects.get("order") == Order(1, State.PAID)
    if version != "0.1.0":  # its code doesn't record its Python
        assert "Python 3.11" in error_of(raycons.PythonMismatch, lambda: objects.get("lambda"))
        check_actor(cluster)
    with cluster.lock("lock") as lock:
        assert lock.token > objects.get("token")

    queue, taken = cluster.queue("orders"), []
    (failed,) = queue.failed()
    assert failed.value == Order(2) and "no stock for 2" in str(failed.error)
    queue.retry()
    queue.work(taken.append, timeout=0)
    assert sorted(each.label() for each in taken) == ["2 is OPEN", "3 is OPEN"]

    job = cluster.job("squares")
    # On a busy host, the time may run out before the first response.
    wait_until(lambda: "call map again" in error_of(TimeoutError, lambda: job.watch(timeout=0.1)))
    assert "Python 3.11" in job.progress().trouble
    assert [*squares(cluster)] == [Order(number * number) for number in range(UNITS)]
    calls = Path(os.environ["RAYCONS_HOME"], "calls").read_text().split()
    assert sorted(map(int, calls)) == [*range(DONE, UNITS)]


def check_handles_and_results(cluster: Any) -> None:
    objects = cluster.kv(codec="cloudpickle")
    handles = objects.get("handles")
    assert handles["cluster"].kv().get("bytes") == b"\x00\xff"
    assert handles["kv"].get("json") == PLAIN
    handles.get("queue", cluster.queue("letters")).work(str.upper, timeout=0)
    assert handles["ticket"].result(timeout=60) == "HELLO"
    with handles.get("lock", cluster.lock("lock")):
        handles["limiter"].take()
    job = cluster.job("refusals", errors="return")
    for (error,), (failed,) in (objects.get("results"), (job, job.failed())):
        assert "no stock for 6" in str(error)
        assert failed.input == Order(6) and "no stock for 6" in str(failed.error)


def open_each(folder: Path, part: str, *versions: str) -> None:
    """Check this part of several samples in one Ray, and print their versions."""
    ray.init(num_cpus=2, include_dashboard=False)
    for version in versions:
        sys.stderr.write(f"opening the sample of {version}\n")
        path = folder / version / part
        if path.is_dir():
            cluster = raycons.start("sample", path=path, timeout=180)
            check_handles_and_results(cluster)
        else:
            cluster = raycons.restore(path)  # a new cluster, to which those handles don't lead
        check(cluster, version)
        raycons.stop("sample", destroy=True)
        Path(os.environ["RAYCONS_HOME"], "calls").unlink()
    sys.stdout.write(f"{json.dumps(versions)}\n")


def unpacked(archive: Path) -> Any:
    return raycons.ArchiveSettings(str(archive), moved=True)


def open_disks(folder: Path) -> None:
    check(raycons.start("sample", path=folder / "disks"))


def open_backup(folder: Path) -> None:
    check(raycons.restore(folder / "backup"))


def open_archive(folder: Path) -> None:
    check(raycons.start("sample", archive=unpacked(folder / "archive")))


# --- moving a replicated class, with either -------------------------------------------------------


def start_shop(folder: Path, source: str, version: int) -> Any:
    """Start the cluster from a part of the sample, and then from the disks that this has left."""
    if source == "class_backup" and not Path(os.environ["RAYCONS_HOME"], "shop").exists():
        raycons.restore(folder / source)
    options = {"class_backup": {}, "class_archive": {"archive": unpacked(folder / source)}}
    where = options.get(source, {"path": folder / source})
    return raycons.start("shop", state_machine=Shop, version=version, timeout=120, **where)


def move(folder: Path, source: str) -> None:
    """Print the orders after one more sale, or why the class cannot move to this Python."""
    try:
        outcome = start_shop(folder, source, 1).state_machine(timeout=120).sell(9)
    except raycons.PythonMismatch as error:
        outcome = {"refused": str(error)}
    sys.stdout.write(f"{json.dumps(outcome)}\n")


def last_start(folder: Path, source: str) -> None:
    """What the refusal asks for, with the old Python."""
    start_shop(folder, source, 0)
    raycons.stop("shop")


if __name__ == "__main__":
    globals()[sys.argv[1]](Path(sys.argv[2]).absolute(), *sys.argv[3:])
