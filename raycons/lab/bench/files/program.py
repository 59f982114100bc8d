"""The user's program: it starts a Ray, and runs the jobs that it is given with one system."""

import contextlib
import importlib
import os
import time
import warnings
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait
from functools import partial
from typing import Any, Literal, NamedTuple

import pyarrow.fs

from raycons.features.api.blocking import Cluster, start
from raycons.features.jobs.maps.storage.keys import ROOT
from raycons.lab.bench.archive.minio import S3Server
from raycons.lab.bench.files.functions import Function
from raycons.lab.chaos.transactions.children import parent_connection
from raycons.runtime.cluster.ray_connection.connecting import start_local_ray
from raycons.util import thread_locks

WORKERS = 2
START_S = 120.0
ANSWER_S = 0.25  # how long a question for the outcome waits for one

System = Literal["map_batches", "Ray Data", "Ray Data, default reader"]
SYSTEMS: tuple[System, ...] = ("map_batches", "Ray Data")
DEFAULT_READER: System = "Ray Data, default reader"


class Place(NamedTuple):
    """The files of a job: the folders `in`, `out` and `checkpoints` below `root`."""

    root: str  # with a server, it begins with the bucket
    server: S3Server | None
    journal: str

    def filesystem(self) -> Any:
        """Arrow's access to them. For an `s3://` address, it would ask Amazon for the region."""
        if self.server is None:
            return pyarrow.fs.LocalFileSystem()
        return pyarrow.fs.S3FileSystem(
            endpoint_override=self.server.endpoint,
            access_key=self.server.key,
            secret_key=self.server.secret,
            region=self.server.environment["AWS_REGION"],
        )


class RayDataSettings(NamedTuple):
    """What differs from Ray Data's defaults."""

    checkpoints: bool = False  # they are kept after a success
    blocks: int | None = None  # by default, up to 128 MiB of small files make one block
    context: Mapping[str, Any] = {}
    map: Mapping[str, Any] = {}
    write: Mapping[str, Any] = {}
    reader: str = "read_parquet"
    repartition: int | None = None  # blocks, after the read


class Run(NamedTuple):
    """One run of a job, for either system."""

    function: Function
    batch_size: int
    options: Mapping[str, Any] = {}  # of `cluster.map_batches`
    ray_data: RayDataSettings = RayDataSettings()
    workers: int = WORKERS


class Outcome(NamedTuple):
    """How a run has ended."""

    seconds: float  # from the call until the output is complete
    error: str = ""  # the name of its class, and its message
    warnings: tuple[str, ...] = ()


def _by_map_batches(cluster: Cluster, place: Place, run: Run) -> None:
    root = place.root if place.server is None else f"s3://{place.root}"
    cluster.map_batches(
        os.path.basename(root),
        run.function.build(place.journal),
        f"{root}/in",
        output=f"{root}/out",
        batch_size=run.batch_size,
        parallel=run.workers,
        **run.options,
    ).watch()


def _by_ray_data(data: Any, system: System, place: Place, run: Run) -> None:
    settings, files = run.ray_data, place.filesystem()
    context = data.DataContext(enable_progress_bars=False, **settings.context)
    # The default reader of Parquet joins small files in spite of `override_num_blocks`.
    if system == DEFAULT_READER:
        settings = settings._replace(blocks=None, repartition=settings.blocks)
    elif settings.blocks:
        context.use_datasource_v2 = False
    if settings.checkpoints:
        context.checkpoint_config = importlib.import_module("ray.data.checkpoint").CheckpointConfig(
            id_column="id",
            checkpoint_path=f"{place.root}/checkpoints",
            delete_checkpoint_on_success=False,
            override_filesystem=files,
        )
    function = run.function.build(place.journal)
    pool = data.ActorPoolStrategy if isinstance(function, type) else data.TaskPoolStrategy
    with data.DataContext.current(context):
        rows = getattr(data, settings.reader)(
            f"{place.root}/in", filesystem=files, override_num_blocks=settings.blocks
        )
        if settings.repartition:
            rows = rows.repartition(settings.repartition)
        options = {"batch_size": run.batch_size, **settings.map}
        results = rows.map_batches(function, compute=pool(size=run.workers), **options)
        # Arrow's default first tries a dictionary for the vectors, which only costs time.
        results.write_parquet(
            f"{place.root}/out", filesystem=files, use_dictionary=False, **settings.write
        )


def _outcome(job: Callable[[], None]) -> Outcome:
    error, began = "", time.perf_counter()
    with warnings.catch_warnings(record=True) as caught:
        try:
            job()
        except Exception as raised:  # noqa: BLE001 - it is the result; not all can be pickled
            error = " ".join(
                [f"{type(raised).__name__}: {raised}", *getattr(raised, "__notes__", ())]
            )
    seconds = time.perf_counter() - began
    told = [str(it.message) for it in caught if it.category in (UserWarning, RuntimeWarning)]
    return Outcome(seconds, error, tuple(told))


def _stored_bytes(cluster: Cluster) -> int:
    return sum(len(entry.key) + len(entry.value or b"") for entry in cluster.kv().scan(ROOT))


def main() -> None:
    """Answer the bench's questions, also while a job runs."""
    bench = parent_connection()
    system: System = bench.recv()
    start_local_ray()
    if system == "map_batches":
        cluster = start("bench", archive=False, timeout=START_S)
        job = partial(_by_map_batches, cluster)
    else:
        job = partial(_by_ray_data, importlib.import_module("ray.data"), system)
    running: Future[Outcome] = thread_locks.Future()
    with ThreadPoolExecutor(1) as thread, contextlib.suppress(EOFError):
        while True:
            match bench.recv():
                case "pid":
                    bench.send(os.getpid())
                case "stored":
                    bench.send(_stored_bytes(cluster))
                case "outcome":
                    bench.send(running.result() if wait([running], ANSWER_S).done else None)
                case place, run:
                    running = thread.submit(_outcome, partial(job, place, run))
                    bench.send(None)
