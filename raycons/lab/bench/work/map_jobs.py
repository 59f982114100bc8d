"""Compares `cluster.map` with the plainest way to do the same job without it, in turns.

Each measurement has two times. The *whole* one includes the start of workers and the loading of a
model. The *working* one begins with the first unit. Both end with the last result, in the program.
"""

import asyncio
import importlib
import random
import time
import uuid
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from importlib.util import find_spec
from typing import Any, NamedTuple

import ray
from ray.util import ActorPool

import raycons
from raycons.aio import AsyncCluster
from raycons.errors import BadArgument, ClusterError
from raycons.lab.bench.runs import Figures, Progress, Report, run_cases
from raycons.lab.bench.work.maps import in_new_program

WAIT_S, IN_FLIGHT = 0.1, 200
STAGE_UNIT_S = 0.05
AT_MOST_S = 2.0
MODEL = "sentence-transformers/all-MiniLM-L6-v2"
BATCH_SIZE, INSTANCES = 32, 2
SENTENCE = "the leader stores each entry on a quorum of disks before it answers a client"
TEXT_WORDS = 40


Measure = Callable[[str, int], Figures]  # with the name of the cluster, and the number of units


class Job(NamedTuple):
    """The ways to do a job, and its usual number of units."""

    ways: dict[str, Measure]
    units: int


async def job_report(
    cluster: AsyncCluster, *, job: str, units: int | None, rounds: int, progress: Progress
) -> Report:
    """Measure some rounds; raises BadArgument if the job needs a package that is missing."""
    ways, usual_units = _job(job)
    units = units or usual_units
    cases = {
        name: partial(asyncio.to_thread, in_new_program, way, cluster.name, units)
        for name, way in ways.items()
    }
    results = await run_cases(cases, rounds, progress)
    contenders = [
        {
            "name": name,
            **result.spreads(whole_s=2, working_s=2),
            # Below 1, this way is faster.
            "whole_ratio": result.ratio(results["cluster.map"], "whole_s", 2),
            "working_ratio": result.ratio(results["cluster.map"], "working_s", 2),
        }
        for name, result in results.items()
    ]
    return {"job": job, "units": units, "rounds": rounds, "contenders": contenders}


def _job(name: str) -> Job:
    match name:
        case "waits":
            return Job({"cluster.map": _waits_by_map, "asyncio.gather": _waits_by_gather}, 20_000)
        case "stages":
            return Job(
                {"cluster.map": _stages_at_once, "one after the other": _stages_in_turn}, 400
            )
        case "hang":
            return Job({"cluster.map": _hang_by_map, "ray.cancel": _hang_by_cancel}, 1)
    if find_spec("sentence_transformers") is None:
        raise BadArgument("--job embed needs a model: pip install sentence-transformers")
    ways: dict[str, Measure] = {"cluster.map": _embed_by_map, "ActorPool": _embed_by_pool}
    return Job(ways | ({"Ray Data": _embed_by_ray_data} if find_spec("pyarrow") else {}), 4000)


def _timed(job: Callable[[], Iterable[float]], units: int) -> Figures:
    """Run a job whose results are the times at which their units began."""
    began_at = time.time()
    starts = [*job()]
    ended_at = time.time()
    if len(starts) != units:
        raise ClusterError(f"a job of {units} units has {len(starts)} results")
    return {"whole_s": ended_at - began_at, "working_s": ended_at - min(starts)}


@contextmanager
def _maps(cluster: str) -> Iterator[Callable[..., raycons.Job[Any]]]:
    """`map` without its name, of a cluster whose coordinator runs; deletes the batches."""
    batches: list[raycons.Job[Any]] = []

    def start(*arguments: Any, **options: Any) -> raycons.Job[Any]:
        batches.append(connected.map(f"bench-{uuid.uuid4().hex[:8]}", *arguments, **options))
        return batches[-1]

    with raycons.connect(cluster) as connected:
        try:
            list(start(abs, [0]))
            yield start
        finally:
            for batch in batches:
                batch.delete()


# --- calls that wait ------------------------------------------------------------------------------
# Units are local functions, so that their workers do not import the benches.


def _waiting_call() -> Callable[[int], Awaitable[float]]:
    async def call(_: int) -> float:
        began_at = time.time()
        await asyncio.sleep(WAIT_S)
        return began_at

    return call


def _waits_by_map(cluster: str, units: int) -> Figures:
    with _maps(cluster) as start:
        job = partial(start, _waiting_call(), range(units), concurrency=IN_FLIGHT, parallel=1)
        return _timed(job, units)


def _waits_by_gather(_: str, units: int) -> Figures:
    async def gather() -> list[float]:
        call, room = _waiting_call(), asyncio.Semaphore(IN_FLIGHT)

        async def limited(number: int) -> float:
            async with room:
                return await call(number)

        return await asyncio.gather(*map(limited, range(units)))

    return _timed(lambda: asyncio.run(gather()), units)


# --- two stages -----------------------------------------------------------------------------------


def _stages(cluster: str, units: int, between: Callable[[Any], Iterable[float]]) -> Figures:
    def stage(began_at: float | None) -> float:
        began_at = began_at or time.time()
        time.sleep(STAGE_UNIT_S)
        return began_at

    task = ray.remote(num_cpus=0)(stage)  # so that any host has room for both
    with _maps(cluster) as start:
        one_worker = partial(start, task, parallel=1)
        return _timed(lambda: one_worker(between(one_worker([None] * units))), units)


def _stages_at_once(cluster: str, units: int) -> Figures:
    return _stages(cluster, units, lambda batch: batch)


def _stages_in_turn(cluster: str, units: int) -> Figures:
    return _stages(cluster, units, list)


# --- a unit that hangs ----------------------------------------------------------------------------


def _hanging_unit(note: Any) -> Callable[[int], None]:
    def hang(_: int) -> None:
        note.put.remote(time.time())
        time.sleep(3600)

    return hang


def _note() -> Any:
    """An actor that keeps the first time that it gets: a unit that hangs returns none."""

    class Note:
        def __init__(self) -> None:
            self._time: asyncio.Future[float] = asyncio.get_event_loop().create_future()

        async def put(self, at: float) -> None:
            if not self._time.done():
                self._time.set_result(at)

        async def get(self) -> float:
            return await self._time

    note: Any = ray.remote(num_cpus=0)(Note).remote()
    ray.get(note.__ray_ready__.remote())
    return note


def _hang_by_map(cluster: str, units: int) -> Figures:
    note = _note()

    def job() -> Iterator[float]:
        for error in start(_hanging_unit(note), range(units), at_most=AT_MOST_S, errors="return"):
            if isinstance(error, TimeoutError):
                yield ray.get(note.get.remote())

    with _maps(cluster) as start:
        return _timed(job, units)


def _hang_by_cancel(_: str, units: int) -> Figures:
    note = _note()

    def job() -> list[float]:
        tasks = [*map(ray.remote(max_retries=0)(_hanging_unit(note)).remote, range(units))]
        began_at: float = ray.get(note.get.remote())
        time.sleep(max(began_at + AT_MOST_S - time.time(), 0.0))
        for task in tasks:
            ray.cancel(task, force=True)
            with suppress(ray.exceptions.RayError):
                ray.get(task)
        return [began_at] * units

    return _timed(job, units)


# --- embedding ------------------------------------------------------------------------------------


def _texts(units: int) -> list[str]:
    rng = random.Random(0)
    return [" ".join(rng.choices(SENTENCE.split(), k=TEXT_WORDS)) for _ in range(units)]


def _embedder() -> Any:
    class Embedder:
        def __init__(self) -> None:
            library = importlib.import_module("sentence_transformers")
            self._model = library.SentenceTransformer(MODEL)

        def __call__(self, texts: Sequence[str]) -> list[tuple[float, Any]]:
            began_at = time.time()
            return [(began_at, vector) for vector in self._model.encode([*texts])]

    return Embedder


def _embed_by_map(cluster: str, units: int) -> Figures:
    texts = _texts(units)

    def job() -> Iterator[float]:
        for began_at, _ in start(_embedder(), texts, batch_size=BATCH_SIZE, parallel=INSTANCES):
            yield began_at

    with _maps(cluster) as start:
        return _timed(job, units)


def _embed_by_pool(_: str, units: int) -> Figures:
    texts = _texts(units)

    def job() -> Iterator[float]:
        kind = ray.remote(num_cpus=1)(_embedder())
        pool: Any = ActorPool([kind.remote() for _ in range(INSTANCES)])
        lists = [texts[first : first + BATCH_SIZE] for first in range(0, units, BATCH_SIZE)]
        for results in pool.map(lambda actor, some: actor.__call__.remote(some), lists):
            yield from (began_at for began_at, _ in results)

    return _timed(job, units)


def _embed_by_ray_data(_: str, units: int) -> Figures:
    data: Any = importlib.import_module("ray.data")
    data.DataContext.get_current().enable_progress_bars = False
    texts, embedder = _texts(units), _embedder()

    class Columns(embedder):  # type: ignore[misc, valid-type]
        def __call__(self, columns: dict[str, Any]) -> dict[str, Any]:
            starts, vectors = zip(*super().__call__(columns["item"].tolist()), strict=True)
            return {"began_at": [*starts], "vector": [*vectors]}

    def job() -> Iterator[float]:
        rows = data.from_items(texts, override_num_blocks=max(units // BATCH_SIZE, 1))
        pool = data.ActorPoolStrategy(size=INSTANCES)
        embedded = rows.map_batches(Columns, batch_size=BATCH_SIZE, compute=pool, num_cpus=1)
        for columns in embedded.iter_batches():
            yield from columns["began_at"].tolist()

    return _timed(job, units)
