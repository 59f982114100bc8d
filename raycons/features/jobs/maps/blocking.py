"""Batches for blocking code: `cluster.map` and `cluster.job`."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from raycons.errors import RayconsError
from raycons.features.jobs.maps.bar import ProgressBar, find_display
from raycons.features.jobs.maps.core.durations import Durations  # noqa: F401 - see `forward`
from raycons.features.jobs.maps.errors import UnitError  # noqa: F401 - see `forward`
from raycons.features.jobs.maps.exit_notice import print_at_prompt
from raycons.features.jobs.maps.handle import (
    AsyncJob,
    FailedUnit,  # noqa: F401 - see `forward`
    ResultOptions,
)
from raycons.features.jobs.maps.inputs.counts import print_counts
from raycons.features.jobs.maps.opening import (
    StartOptions,
    begin_storing_inputs,
    has_batch,
    warn_of_other_code,
)
from raycons.features.jobs.maps.polling import ProgressPoller
from raycons.features.jobs.maps.progress import Progress
from raycons.features.jobs.maps.results import Results
from raycons.features.jobs.maps.running_units import RunningUnit  # noqa: F401 - see `forward`
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.jobs.maps.tables.methods import (
    BaseJob,
    export_file,
    parquet_file,
    require_pandas,
)
from raycons.runtime.client.blocking import BlockingClient, inherit_docstrings
from raycons.runtime.client.forwarding import forward
from raycons.runtime.client.shell import AsyncClient
from raycons.util.error_groups import ErrorGroup  # noqa: F401 - see `forward`

if TYPE_CHECKING:
    from raycons.features.jobs.maps.tables.building import Counts
    from raycons.features.jobs.maps.tables.destinations import Destination


@inherit_docstrings(AsyncJob)
class Job[R](BaseJob):
    """A parallel map that keeps running after its program exits.

    `cluster.map` and `cluster.job` return it. Iterate over it to get the results. Iteration raises
    JobCancelled, JobPaused or JobDeleted if the next result will not arrive.

    Unless noted otherwise, a method's `timeout` is the number of seconds to wait for the cluster.
    With None, the client's default timeout applies to each request.
    """

    def __init__(
        self,
        client: BlockingClient,
        cluster: str,
        id: str,
        spec: BatchSpec,
        reader: ResultOptions,
    ) -> None:
        self.name = spec.name
        self.total = spec.total
        self._client = client
        self._id = id
        self._spec = spec
        self._parts = cluster, id, spec, reader
        self._batch: AsyncJob[R] | None = None

    def _repr_html_(self) -> str | None:
        """Its progress for a notebook, which shows the `repr` if the cluster does not answer."""
        with contextlib.suppress(RayconsError):
            return self._wait(AsyncJob._html_table)
        return None

    def __iter__(self) -> Iterator[R]:
        return BlockingResults(self._client, self._make(aiter), self._id)

    def items(self) -> Iterator[tuple[Any, R]]:
        return BlockingResults(self._client, self._make(AsyncJob._items), self._id)

    def to_pandas(self, *, wait: bool = True, timeout: float | None = None) -> Any:
        require_pandas()
        left_s = self._wait_for_end(wait, timeout)
        return self._wait(lambda batch: batch.to_pandas(wait=wait, timeout=left_s))

    def export(
        self, path: str | os.PathLike[str], *, wait: bool = True, timeout: float | None = None
    ) -> str:
        destination = export_file(path, self._spec)
        self._export(destination, wait, timeout)
        return destination.url

    def write_parquet(
        self, folder: str | os.PathLike[str], *, wait: bool = True, timeout: float | None = None
    ) -> str:
        destination = parquet_file(folder, self._spec)
        self._export(destination, wait, timeout)
        return destination.url

    def _export(self, to: Destination, wait: bool, timeout_s: float | None) -> Counts:
        to.scratch().close()  # so a wrong path shows before the wait
        left_s = self._wait_for_end(wait, timeout_s)
        return self._wait(lambda batch: batch._export(to, wait, left_s))

    def _wait_for_end(self, wait: bool, timeout_s: float | None) -> float | None:
        """The wait of a table, with its bar in this thread; returns what is left of the time."""
        if wait is not True:
            return timeout_s
        waiting = self._make(lambda batch: ProgressPoller(batch, timeout_s, is_incidental=True))
        with _noticed(self._id), waiting.bar:
            while waiting.show(self._client.run(lambda _: waiting.poll())):
                pass
        return waiting.left_s

    progress = forward(AsyncJob[R].progress)

    def watch(self, *, timeout: float | None = None) -> Progress:
        watching = self._make(lambda batch: ProgressPoller(batch, timeout))
        with _noticed(self._id), watching.bar as bar:
            while not (progress := self._client.run(lambda _: watching.poll())).finished:
                bar.show(progress)
            bar.end(progress)
        return progress

    failed = forward(AsyncJob[R].failed)
    errors = forward(AsyncJob[R].errors)
    error_groups = forward(AsyncJob[R].error_groups)
    running = forward(AsyncJob[R].running)
    durations = forward(AsyncJob[R].durations)
    retry = forward(AsyncJob[R].retry)
    cancel = forward(AsyncJob[R].cancel)
    delete = forward(AsyncJob[R].delete)

    def _wait[T](self, call: Callable[[AsyncJob[R]], Coroutine[Any, Any, T]]) -> T:
        return self._client.run(lambda client: call(self._with(client)))

    def _make[T](self, make: Callable[[AsyncJob[R]], T]) -> T:
        """Make an object on the client's event loop."""

        async def on_loop(batch: AsyncJob[R]) -> T:
            return make(batch)

        return self._wait(on_loop)

    def _with(self, client: AsyncClient) -> AsyncJob[R]:
        if self._batch is None or self._batch._client is not client:  # as after a fork
            self._batch = AsyncJob(client, *self._parts)
        return self._batch


@contextmanager
def _noticed(id: str) -> Iterator[None]:
    """Say what becomes of the batch if Ctrl-C ends this wait for it."""
    try:
        yield
    except KeyboardInterrupt:
        print_at_prompt(id)
        raise


class BlockingResults[R](Iterator[R]):
    """See `Results`. The caller's thread draws the bar: notebooks assign output by its thread."""

    def __init__(self, client: BlockingClient, results: Results[R], id: str) -> None:
        self._client = client
        self._id = id
        self._results = results

    def __next__(self) -> R:
        results, bar = self._results, self._results.bar
        if not results.is_ready:
            with _noticed(self._id), bar:
                since = time.monotonic()
                while progress := self._client.run(lambda _: results.wait(since)):
                    bar.show(progress)
        if results.is_ready:
            return results.take()
        if bar.was_shown:
            bar.end(self._client.run(lambda _: results.last_progress()))
        raise StopIteration


def start_batch(
    client: BlockingClient,
    cluster: str,
    wanted: BatchSpec,
    code: bytes,
    inputs: Iterable[Any],
    options: StartOptions,
) -> tuple[str, BatchSpec]:
    """See `opening.start_batch`."""
    starting = client.run(
        lambda client: begin_storing_inputs(client, cluster, wanted, code, inputs, options)
    )
    has_bar = options.bar and not has_batch(inputs)
    try:
        with ProgressBar(wanted.name, find_display() if has_bar else None) as bar:
            for each in inputs:
                if starting.add(each):
                    client.run(lambda _: starting.flush())
                if bar.is_due:
                    bar.show(client.run(lambda _: starting.progress()))
        found = client.run(lambda _: starting.end())
        counts = client.run(lambda _: starting.counts())
        print_counts(wanted.name, counts, options.describe, bar=options.bar)
    except KeyboardInterrupt:
        print_at_prompt(starting.id)
        raise
    finally:
        client.run(lambda _: starting.close())
    if any(starting.stale):
        warn_of_other_code(starting.stale.describe(wanted.name), depth=2)
    return found
