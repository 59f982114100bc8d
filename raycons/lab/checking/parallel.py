"""Runs the seeds of a search in Ray tasks."""

import pickle
import traceback
from collections import deque
from collections.abc import Generator
from dataclasses import replace
from typing import Any

import ray

from raycons.lab.checking.contract import Run, Search
from raycons.lab.variants.runner import pickle_with_class
from raycons.runtime.client.background import background
from raycons.runtime.cluster.hosts import install_raycons
from raycons.runtime.cluster.ray_connection.connecting import join_or_start_ray
from raycons.runtime.cluster.ray_connection.shipping import lacks_raycons, worker_runtime_env


def run_in_tasks(search: Search, seeds: range, parallel: int) -> Generator[Run]:
    """Yield the runs in the order of their seeds. Closing the generator cancels the tasks."""
    users = search.protocol if isinstance(search.protocol, type) else type(search)
    pickled = pickle_with_class(search, users, *search.functions)
    join_or_start_ray()
    task: Any = ray.remote(_run_seeds)

    def submit(batch: range) -> Any:
        return task.options(runtime_env=worker_runtime_env() or {}).remote(pickled, batch)

    def fetch(batch: range, pending: Any) -> list[Run | Exception]:
        try:
            return list(ray.get(pending))
        except ray.exceptions.RayError as error:
            if not lacks_raycons(error):
                raise
        if worker_runtime_env() is None:
            background().run(install_raycons())
        return list(ray.get(submit(batch)))

    submitted: deque[tuple[range, Any]] = deque()
    running: list[Any] = []
    try:
        while seeds or submitted:
            while seeds and len(running) < parallel:
                batch, seeds = seeds[: search.seeds_per_task], seeds[search.seeds_per_task :]
                running.append(submit(batch))
                submitted.append((batch, running[-1]))
            if submitted[0][1] in running:
                _, running = ray.wait(running)
                continue
            batch, finished = submitted.popleft()
            for seed, run in zip(batch, fetch(batch, finished), strict=False):
                if isinstance(run, Exception):
                    search.run(seed)  # raises it here, with its own type and traceback
                    raise run
                yield _with_protocol(run, search.subject)
    finally:
        for pending in running:
            ray.cancel(pending)


def _run_seeds(pickled: bytes, seeds: range) -> list[Run | Exception]:
    search: Search = pickle.loads(pickled)
    runs: list[Run | Exception] = []
    for seed in seeds:
        try:
            runs.append(_with_protocol(search.run(seed), None))
        except Exception:  # noqa: BLE001 - as text, since the user's exception may not pickle
            return [*runs, RuntimeError(f"a run failed in a Ray task:\n{traceback.format_exc()}")]
    return runs


def _with_protocol(run: Run, protocol: object) -> Run:
    """The user's class does not travel back, since unpickling it would overwrite its methods."""
    if run.violation is None:
        return run
    return run._replace(violation=replace(run.violation, _protocol=protocol))
