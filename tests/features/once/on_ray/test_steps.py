"""Steps that run only once, on a real Ray, even if the program is killed."""

import asyncio
import dataclasses
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import ray
from ray._private.ray_constants import KV_NAMESPACE_FUNCTION_TABLE
from ray.experimental.internal_kv import _internal_kv_list

import raycons
from raycons import aio
from raycons.features.api.blocking import Cluster
from tests.runtime.cluster.cluster_factory import ClusterFactory


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One cluster for all of them; each test uses names of its own."""
    cluster_factory = ClusterFactory(tmp_path_factory.mktemp("steps"))
    yield cluster_factory.start(storage="memory", replicas=3)
    cluster_factory.clear()


def note(path: Path, answer: object = None) -> object:
    """Leaves a trace of each time that it runs."""
    with path.open("a") as file:
        file.write("ran\n")
    return answer


def test_a_step_runs_once_and_its_first_answer_stays(cluster: Cluster, tmp_path: Path) -> None:
    trace = tmp_path / "trace"
    for _ in range(2):
        assert cluster.once("train/1", note, trace, {"loss": 0.5}) == {"loss": 0.5}
    with pytest.raises(raycons.BadArgument, match="another value for argument 2"):
        cluster.once("train/1", note, trace, "another")
    once = cluster.once.options(num_cpus=0)
    assert cluster.once("text", str, 1) == ray.get(once.remote("text", str, ray.put(1)))
    with pytest.raises(raycons.BadArgument, match="another value for argument 1"):
        ray.get(once.remote("text", str, 2))
    assert trace.read_text() == "ran\n"
    assert cluster.once.delete("train/1")
    assert not cluster.once.delete("train/1")
    assert cluster.once("train/1", note, trace, 7) == 7


def test_a_step_that_raises_runs_again(cluster: Cluster) -> None:
    attempts: list[int] = []

    def step() -> int:
        attempts.append(1)
        return 1 // (len(attempts) - 1)

    with pytest.raises(ZeroDivisionError):
        cluster.once("fails", step)
    assert cluster.once("fails", step) == 1


def test_concurrent_callers_share_one_run_of_a_step(cluster: Cluster, tmp_path: Path) -> None:
    def slow() -> object:
        time.sleep(0.2)
        return note(tmp_path / "trace", threading.get_ident())

    answers: list[object] = []
    threads = [
        threading.Thread(target=lambda: answers.append(cluster.once("slow", slow)))
        for _ in range(4)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(answers) == 4
    assert len(set(answers)) == 1
    assert (tmp_path / "trace").read_text() == "ran\n"


def test_a_task_that_is_killed_half_way_is_done_by_its_next_attempt(
    cluster: Cluster, tmp_path: Path
) -> None:
    trace = tmp_path / "trace"

    def step(number: int) -> int:
        with trace.open("a") as file:
            file.write("ran\n")
        if number == 0 and trace.read_text().count("ran") == 1:
            os.kill(os.getpid(), signal.SIGKILL)
        return number * number

    once = cluster.once.options(num_cpus=0)
    refs = [once.remote("killed", step, 0)]
    assert ray.get(refs) == [0]
    assert trace.read_text() == "ran\nran\n"
    refs = [once.remote(f"square/{number}", step, number) for number in (1, 2, 3, 2)]
    assert ray.get(refs) == [1, 4, 9, 4]
    assert trace.read_text().count("ran") == 5


def test_ray_gets_the_function_of_its_tasks_only_once(cluster: Cluster) -> None:
    def functions() -> int:
        return len(_internal_kv_list("RemoteFunction:", namespace=KV_NAMESPACE_FUNCTION_TABLE))

    once = cluster.once.options(num_cpus=0)
    ray.get(once.remote("first", int))
    before = functions()
    assert ray.get([once.remote(f"later/{number}", int) for number in range(3)]) == [0, 0, 0]
    assert functions() == before > 0


def test_tasks_find_the_cluster_that_replaced_another(cluster_factory: ClusterFactory) -> None:
    for _ in range(2):  # the same worker runs both tasks
        once = cluster_factory.start(storage="memory", replicas=1).once.options(num_cpus=0)
        assert ray.get(once.remote("zero", int)) == 0
        cluster_factory.clear()


def test_a_large_answer_is_kept_whole(cluster: Cluster) -> None:
    answer = os.urandom(5 << 19)
    assert cluster.once("large", lambda: answer) == answer
    assert cluster.once("large", lambda: b"") == answer
    assert len(cluster.kv().range(prefix="raycons/once/large")) == 4
    cluster.once.delete("large")
    assert not cluster.kv().range(prefix="raycons/once/large")


@dataclasses.dataclass
class Model:
    loss: float


def test_tasks_and_later_runs_read_classes_of_the_main_program(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def train() -> Model:
        return Model(0.5)

    def run() -> None:
        here = dataclasses.make_dataclass("Model", ["loss"], module="__main__")
        monkeypatch.setitem(globals(), "Model", here)
        monkeypatch.setattr(sys.modules["__main__"], "Model", here, raising=False)
        once = cluster.once.options(num_cpus=0)
        assert cluster.once("here", train) == Model(0.5)
        assert ray.get(once.remote("here", train)) == Model(0.5)
        assert ray.get(once.remote("there", train)) == Model(0.5)
        assert cluster.once("there", train) == Model(0.5)

    run()
    run()


def test_a_step_that_loses_a_lock_of_its_own_fails(cluster: Cluster) -> None:
    attempts: list[int] = []

    def step() -> None:
        attempts.append(1)
        assert len(attempts) < 3
        raise raycons.errors.LockLost("a lock that the step held")

    with pytest.raises(raycons.errors.LockLost, match="that the step held"):
        cluster.once("loses", step)

    async def main() -> None:
        async with await aio.connect(cluster.name) as handle:
            await handle.once("loses", step)

    with pytest.raises(raycons.errors.LockLost, match="that the step held"):
        asyncio.run(main())
    assert len(attempts) == 2


def test_coroutines_can_be_steps(cluster: Cluster) -> None:
    async def step(answer: int) -> int:
        await asyncio.sleep(0)
        return answer

    async def main() -> list[int]:
        async with await aio.connect(cluster.name) as handle:
            return [await handle.once("coroutine", step, 1) for _ in range(2)]

    assert asyncio.run(main()) == [1, 1]


def test_a_step_that_needs_its_own_result_fails(cluster: Cluster) -> None:
    once = cluster.once.options(num_cpus=0)

    @ray.remote(num_cpus=0)
    def ask(handle: Cluster) -> int:
        return handle.once("outer", int)

    def inner(way: str) -> int:
        if way == "call":
            return cluster.once("outer", int)
        return ray.get(once.remote("outer", int) if way == "step" else ask.remote(cluster))  # type: ignore[no-any-return]

    async def main() -> None:
        async with await aio.connect(cluster.name) as handle:
            await handle.once("outer", handle.once, "inner", handle.once, "outer", int)

    circle = "'outer' would wait for its own result: 'outer' calls 'inner' calls 'outer'"
    for way in "call", "step", "task":
        with pytest.raises(raycons.errors.Deadlock, match=circle):
            cluster.once("outer", lambda way=way: cluster.once("inner", inner, way))
    with pytest.raises(raycons.errors.Deadlock, match=circle):
        asyncio.run(main())
    assert ray.get(ask.remote(cluster)) == 0


def test_what_cannot_be_a_step_is_named(cluster: Cluster) -> None:
    cluster.once("mine", int, "7")
    with pytest.raises(raycons.BadArgument, match=r"'mine' is the name of builtins\.int"):
        cluster.once("mine", float, "7")
    with pytest.raises(raycons.BadArgument, match="a step must be a function"):
        cluster.once("other", 7)  # type: ignore[arg-type]
    with pytest.raises(raycons.BadArgument, match="name of a step"):
        cluster.once("", int)
    with pytest.raises(raycons.BadArgument, match="has run, but its result cannot be stored"):
        cluster.once("lock", threading.Lock)
    lock = threading.Lock()
    with pytest.raises(raycons.BadArgument, match="cannot be sent to a task"):
        cluster.once.remote("unsent", lock.locked)
