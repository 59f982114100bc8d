"""What parallel maps take from the Ray cluster, and what happens if it cannot run them."""

import os
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import ray
from ray.util.scheduling_strategies import PlacementGroupSchedulingStrategy

import raycons
from raycons.features.api.blocking import Cluster
from raycons.features.autostart import kill_program, run_actor, running_programs
from raycons.features.jobs.maps.running.coordinator import PROGRAM
from raycons.features.jobs.maps.storage.keys import DATA, DRAFTS
from tests.waiting import eventually

DEADLINE_S = 120.0


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    root = tmp_path_factory.mktemp("batches")
    with raycons.start("workers", path=root) as cluster:
        yield cluster
    raycons.stop("workers", destroy=True, path=root)


def test_instances_take_what_there_is_and_give_it_back(cluster: Cluster) -> None:
    class Embedder:
        def __call__(self, text: str) -> int:
            return len(text)

    def free_cpus() -> float:
        return float(ray.available_resources().get("CPU", 0))

    present = ray.cluster_resources()["CPU"]
    eventually(lambda: free_cpus() == present)
    task: Any = ray.remote(num_cpus=present)(Embedder)
    batch = cluster.map("embed", task, ["a" * n for n in range(500)], parallel=3)
    assert list(batch) == list(range(500))
    eventually(lambda: free_cpus() == present)
    batch.delete()


@pytest.mark.long
@pytest.mark.parametrize("is_class", [False, pytest.param(True, marks=pytest.mark.long)])
def test_no_unit_is_blamed_for_a_function_that_cannot_be_loaded(
    cluster: Cluster, tmp_path: Path, is_class: bool
) -> None:
    mended = tmp_path / "mended"

    class Model:
        def __reduce__(self) -> Any:
            def load(path: str) -> Model:
                if not os.path.exists(path):
                    os._exit(1)
                return Model()

            return load, (str(mended),)

    model = Model()

    def use(number: int) -> int:
        return number if model else 0

    class User:
        def __call__(self, number: int) -> int:
            return use(number)

    batch: Any = cluster.map("loads", User if is_class else use, range(8))
    eventually(lambda: "the function cannot be loaded: " in batch.progress().trouble)
    assert batch.progress().failed == 0
    mended.touch()
    assert list(batch) == list(range(8))
    batch.delete()


def test_a_batch_says_what_the_ray_cluster_lacks(cluster: Cluster) -> None:
    task: Any = ray.remote(lambda number: number)
    batch = cluster.map("lacks", task.options(resources={"telescope": 1}), range(3))
    eventually(lambda: batch.progress().trouble)
    assert batch.progress().trouble == "a worker needs 1 telescope, and the Ray cluster has 0"
    assert list(cluster.map("lacks", task, range(3))) == [0, 1, 2]  # without a wait for the first
    batch.delete()


def test_a_batch_waits_if_ray_has_lost_its_modules(cluster: Cluster) -> None:
    task: Any = ray.remote(lambda number: number)
    lost = task.options(runtime_env={"py_modules": ["gcs://_ray_pkg_0.zip"]})
    batch = cluster.map("modules", lost, range(3))
    eventually(lambda: batch.progress().trouble)
    assert "Ray no longer has the py_modules of its Ray job" in batch.progress().trouble
    assert list(cluster.map("modules", task, range(3))) == [0, 1, 2]
    batch.delete()


@pytest.mark.long
def test_a_batch_names_what_ray_does_not_start(cluster: Cluster) -> None:
    class Instance:
        def __call__(self, number: int) -> int:
            return number

    group = ray.util.placement_group([{"CPU": 1}])
    ray.get(group.ready())
    ray.util.remove_placement_group(group)
    task: Any = ray.remote(lambda number: number)
    actor: Any = ray.remote(Instance)
    impossible = {
        "accelerator_type='H100'": task.options(accelerator_type="H100"),
        "label_selector={'zone': 'moon'}": actor.options(label_selector={"zone": "moon"}),
        "10,000.0 GB of memory": task.options(memory=1e13),
        "placement group": task.options(
            scheduling_strategy=PlacementGroupSchedulingStrategy(group)
        ),
    }
    batches = {words: cluster.map(words, each, range(3)) for words, each in impossible.items()}
    for words, batch in batches.items():
        eventually(lambda: words in batch.progress().trouble)  # noqa: B023
        assert batch.progress().failed == 0
        batch.delete()


def test_a_task_gets_its_gpu_and_its_new_processes(cluster: Cluster) -> None:
    def where(number: int) -> tuple[int, list[Any]]:
        return os.getpid(), ray.get_gpu_ids()

    on_gpu = list(cluster.map("gpu", ray.remote(num_gpus=1)(where), range(3)))
    assert [len(gpus) for _, gpus in on_gpu] == [1, 1, 1]
    assert len({pid for pid, _ in on_gpu}) == 3  # Ray's rule for GPUs, whose memory is then free
    leaky = cluster.map("leaky", ray.remote(max_calls=2)(where), range(4), parallel=1)
    pids = [pid for pid, _ in leaky]
    assert max(map(pids.count, pids)) == 2


def test_an_instance_has_as_many_calls_at_once_as_ray_would_allow(cluster: Cluster) -> None:
    class Meeting:
        def __init__(self) -> None:
            self.barrier = threading.Barrier(3, timeout=DEADLINE_S)

        def __call__(self, number: int) -> int:
            return self.barrier.wait()

    assert sorted(cluster.map("meet", ray.remote(max_concurrency=3)(Meeting), range(3))) == [
        0,
        1,
        2,
    ]


def test_the_retries_of_a_task_are_those_of_each_unit(cluster: Cluster, tmp_path: Path) -> None:
    @ray.remote(max_retries=1, retry_exceptions=[ConnectionError])
    def fail(how: str) -> None:
        with (tmp_path / how).open("a") as calls:
            calls.write("x")
        if how == "crash":
            os._exit(1)
        raise ConnectionError if how == "flaky" else KeyError

    kinds = ["flaky", "wrong", "crash"]
    errors = [type(each) for each in cluster.map("retries", fail, kinds, errors="return")]
    assert errors == [ConnectionError, KeyError, raycons.UnitFailed]
    assert [len((tmp_path / how).read_text()) for how in kinds] == [2, 1, 2]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("lost", ["an ObjectRef", "an actor"])
def test_a_batch_waits_for_a_program_if_a_reference_is_lost(
    cluster: Cluster, tmp_path: Path, lost: str
) -> None:
    @ray.remote(num_cpus=0)
    class Program:
        def put(self) -> list[Any]:
            return [ray.put([*range(50_000)])]

        def square(self, number: int) -> int:
            return number * number

    def start() -> tuple[Any, Any]:
        program: Any = Program.remote()  # type: ignore[attr-defined]
        (table,) = ray.get(program.put.remote())
        held = table if lost == "an ObjectRef" else program

        def square(number: int) -> int:
            (tmp_path / "begun").touch()
            eventually(gate.exists)
            try:
                if isinstance(held, ray.ObjectRef):
                    return int(ray.get(held)[number] ** 2)
                return int(ray.get(held.square.remote(number)))
            except Exception:  # noqa: BLE001  as careless programs do
                return -1

        return program, cluster.map(lost, square, range(6), parallel=1)

    gate = tmp_path / "gate"
    program, batch = start()
    eventually((tmp_path / "begun").exists)
    ray.kill(program)
    with pytest.raises(ray.exceptions.RayActorError):
        eventually(lambda: ray.get(program.square.remote(0)))
    gate.touch()
    eventually(lambda: "call map again" in batch.progress().trouble)
    assert lost in batch.progress().trouble
    assert batch.progress()[:2] == (0, 0)
    program, batch = start()
    assert list(batch) == [n * n for n in range(6)]


def test_a_batch_that_is_asked_for_gets_a_coordinator(cluster: Cluster, tmp_path: Path) -> None:
    def end_coordinator() -> None:
        kill_program("workers", PROGRAM)
        eventually(lambda: PROGRAM not in running_programs("workers"))

    batch = cluster.map(
        "orphan", Path.read_text, [tmp_path / "late"], errors="return", timeout=DEADLINE_S
    )
    assert isinstance(next(iter(batch)), FileNotFoundError)
    end_coordinator()
    (tmp_path / "late").write_text("here")
    assert batch.retry() == 1
    assert list(batch) == ["here"]
    task: Any = ray.remote(resources={"telescope": 1})(lambda number: number)
    batch = cluster.map("unfinished", task, range(3))
    end_coordinator()
    cluster.job("unfinished")
    eventually(lambda: PROGRAM in running_programs("workers"))
    batch.delete()


def test_the_inputs_of_a_program_killed_before_any_unit_are_deleted(cluster: Cluster) -> None:
    @ray.remote(num_cpus=0, max_retries=0)
    def program(cluster: Cluster) -> None:
        def inputs() -> Iterator[int]:
            yield from range(10_000)
            os._exit(1)

        with mock.patch("raycons.features.jobs.maps.opening.FIRST_OF_ITERATOR_S", 3600.0):
            cluster.map("killed", abs, inputs())

    def keys() -> set[bytes]:
        return {entry.key for entry in cluster.kv().scan(DATA) if b"/in/" in entry.key}

    before = keys()
    with pytest.raises(ray.exceptions.WorkerCrashedError):
        ray.get(program.remote(cluster))
    eventually(lambda: not cluster.kv().range(prefix=DRAFTS))
    eventually(lambda: keys() == before)


def test_an_actor_without_room_for_calls_holds_up_no_unit(cluster: Cluster) -> None:
    @ray.remote(num_cpus=0, max_pending_calls=1)
    class Busy:
        def work(self) -> None:
            time.sleep(DEADLINE_S)

    busy: Any = Busy.remote()  # type: ignore[attr-defined]
    busy.work.remote()
    task: Any = ray.remote(max_retries=0)(lambda number: number if busy else 0)
    assert list(cluster.map("busy", task, range(20), parallel=1, timeout=60)) == [*range(20)]
    ray.kill(busy)


def test_the_coordinator_of_an_earlier_release_is_replaced(cluster: Cluster) -> None:
    class Earlier:
        def __init__(self, cluster: str) -> None:
            """It runs nothing."""

    kill_program("workers", PROGRAM)
    run_actor(PROGRAM, Earlier, "workers")
    assert list(cluster.map("replaced", abs, [-1], timeout=DEADLINE_S)) == [1]
