"""`map_batches` of both clusters. It imports Arrow only when it is called."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Literal

from raycons.features.api.base import AsyncHandleBase
from raycons.features.queues.builder import Delay
from raycons.runtime.client.blocking import BlockingClient, inherit_docstrings

if TYPE_CHECKING:
    from raycons.features.api.handle import AsyncCluster
    from raycons.features.jobs.input_files.listing import Compare, Source
    from raycons.features.jobs.map_batches.blocking import FileJob
    from raycons.features.jobs.map_batches.core.runs import IfVanished
    from raycons.features.jobs.map_batches.handle import AsyncFileJob
    from raycons.features.jobs.maps.provenance import IfChanged
    from raycons.features.jobs.maps.results import Errors


class AsyncFileBatches(AsyncHandleBase):
    """The jobs over files of a cluster."""

    async def map_batches(
        self,
        name: str,
        function: Callable[..., Any],
        inputs: Source,
        *,
        output: str | os.PathLike[str],
        batch_size: int | Literal["auto"] | None = 1024,
        batch_format: Literal["numpy", "pandas", "pyarrow"] = "numpy",
        zero_copy_batch: bool = True,
        columns: Sequence[str] | None = None,
        column_types: Mapping[str, Any] | None = None,
        read_options: Mapping[str, Any] | None = None,
        schema: Any = None,
        fn_args: Iterable[Any] | None = None,
        fn_kwargs: Mapping[str, Any] | None = None,
        fn_constructor_args: Iterable[Any] | None = None,
        fn_constructor_kwargs: Mapping[str, Any] | None = None,
        num_cpus: float | None = None,
        num_gpus: float | None = None,
        accelerator_type: str | None = None,
        memory: float | None = None,
        resources: Mapping[str, float] | None = None,
        parallel: int | None = None,
        concurrency: int | None = None,
        at_most: float | None = None,
        attempts: int | None = None,
        delay: Delay = 0.0,
        max_failed: int | None = None,
        if_changed: IfChanged = "raise",
        version: str | int | None = None,
        env: Iterable[str] | None = None,
        if_vanished: IfVanished = "raise",
        compare: Compare = "metadata",
        detached: bool = True,
        errors: Errors = "raise",
        timeout: float | None = None,
    ) -> AsyncFileJob:
        """Start a job that calls `function` on batches of rows from files, and writes Parquet.

        Each row's result is written exactly once, even across crashes, and a bad row does not fail
        the rest of its batch. The job keeps running if this program exits. Repeating the call
        computes only what is missing, new or changed, even on another cluster. Requires `pip
        install 'raycons[data]'`.

        Args:
            name: the name of the job.
            function: a function or a class that takes a batch of rows and returns or yields any
                number of rows, as in Ray Data's `map_batches`. It can be `async`, and can be
                decorated with `ray.remote`.
            inputs: Parquet, JSON Lines or CSV files, as a pattern, a folder or a list; see `files`.
            output: a folder that all workers can access, or a bucket URL. It must be new, be empty,
                or belong to this job.
            batch_size: the maximum number of rows per call. None and "auto" select the default.
            batch_format: whether a batch is a dict of numpy arrays, a pandas DataFrame or an Arrow
                table.
            zero_copy_batch: if False, the function gets copies of the arrays, which it can modify
                in place.
            columns: the columns to read. Defaults to all of them.
            column_types: Arrow types for CSV and JSON Lines columns, by name. The types of other
                columns are inferred.
            read_options: options for parsing text files, named as in `pandas.read_csv`: `encoding`,
                `sep`, `quotechar`, `quoting`, `escapechar`, `header` and `names`.
            schema: the output columns, as a `pyarrow.Schema` or a dict of types. By default,
                raycons infers types that fit all results.
            fn_args: additional positional arguments for each call.
            fn_kwargs: additional keyword arguments for each call.
            fn_constructor_args: positional arguments for the constructor of a class.
            fn_constructor_kwargs: keyword arguments for the constructor of a class.
            num_cpus: the number of CPUs to reserve for each worker. Defaults to 1.
            num_gpus: the number of GPUs to reserve for each worker.
            accelerator_type: the type of GPU that a worker's node must have, such as "A100".
            memory: the memory to reserve for each worker, in bytes.
            resources: the custom Ray resources to reserve for each worker.
            parallel: the number of workers, which Ray Data calls `concurrency`. Defaults to as many
                as fit on the Ray cluster.
            concurrency: the number of concurrent calls per worker. Coroutines share one event loop,
                and other functions run in threads. Defaults to Ray's `max_concurrency`, or 1.
            at_most: the time limit for one call, in seconds. A batch that takes longer is split,
                and a single row that takes longer fails with TimeoutError.
            attempts: the maximum number of attempts per row, or 0 for no limit. The default is
                one, or six for timeouts and server errors. `GiveUp` skips the remaining
                attempts. `RetryAfter` and status 429 do not use one up.
            delay: the seconds to wait before a retry. A list gives one delay per retry, and its
                last value repeats.
            max_failed: pause the job once this many rows have failed. By default, it pauses only if
                its first rows all fail.
            if_changed: what to do with stored results if the code has changed: "raise"
                BadArgument, "redo" them, or "keep" them with a warning. Failed rows run again.
            version: your own label for the code, used instead of its fingerprint. The code counts
                as changed only when `version` changes.
            env: names of environment variables to pass to the workers. raycons does not store their
                values, so after Ray restarts, the job waits until you repeat this call.
            if_vanished: what to do with the results of files that are no longer among the inputs:
                "raise", "keep" or "delete".
            compare: with "metadata", a file is recomputed in full if its path, size, modification
                time or ETag has changed. With "content", this program reads such a file, and reuses
                the results of all earlier calls whose rows it still contains.
            detached: if False, the job pauses whenever no program is waiting for it.
            errors: with "raise", `watch` raises RowsFailed if any rows failed. With "return", it
                returns normally.
            timeout: the default timeout for `watch`, in seconds, or None for no limit.

        Raises:
            BadArgument: no file matches; the workers cannot access a folder; the output contains
                unrelated files; `if_changed` or `if_vanished` rejects the run; or `schema` would
                change a stored value.
            FileUnreachable, OutputUnreachable: a folder or a bucket cannot be accessed.
        """
        from raycons.features.jobs.input_files.tables.formats import require_pyarrow

        self.check_open()
        require_pyarrow()
        from raycons.features.jobs.map_batches import arguments, starting
        from raycons.features.jobs.map_batches.handle import AsyncFileJob
        from raycons.features.jobs.maps.handle import ResultOptions

        given = SimpleNamespace(locals())
        reader = ResultOptions(errors=errors, timeout_s=timeout).checked()
        job = arguments.build_job(given)
        await starting.check_name(self.client, name)
        prepared = await asyncio.to_thread(starting.prepare, given, job)
        found = await starting.start_job(self.client, self.cluster_spec.name, given, prepared)
        starting.report(prepared)
        batch = AsyncFileJob(self.client, self.cluster_spec.name, *found, reader)
        batch.holder = self
        return batch


@inherit_docstrings(AsyncFileBatches)
class FileBatches:
    """The jobs over files of a cluster."""

    _cluster: AsyncCluster
    _client: BlockingClient

    def map_batches(
        self,
        name: str,
        function: Callable[..., Any],
        inputs: Source,
        *,
        output: str | os.PathLike[str],
        batch_size: int | Literal["auto"] | None = 1024,
        batch_format: Literal["numpy", "pandas", "pyarrow"] = "numpy",
        zero_copy_batch: bool = True,
        columns: Sequence[str] | None = None,
        column_types: Mapping[str, Any] | None = None,
        read_options: Mapping[str, Any] | None = None,
        schema: Any = None,
        fn_args: Iterable[Any] | None = None,
        fn_kwargs: Mapping[str, Any] | None = None,
        fn_constructor_args: Iterable[Any] | None = None,
        fn_constructor_kwargs: Mapping[str, Any] | None = None,
        num_cpus: float | None = None,
        num_gpus: float | None = None,
        accelerator_type: str | None = None,
        memory: float | None = None,
        resources: Mapping[str, float] | None = None,
        parallel: int | None = None,
        concurrency: int | None = None,
        at_most: float | None = None,
        attempts: int | None = None,
        delay: Delay = 0.0,
        max_failed: int | None = None,
        if_changed: IfChanged = "raise",
        version: str | int | None = None,
        env: Iterable[str] | None = None,
        if_vanished: IfVanished = "raise",
        compare: Compare = "metadata",
        detached: bool = True,
        errors: Errors = "raise",
        timeout: float | None = None,
    ) -> FileJob:
        from raycons.features.jobs.input_files.tables.formats import require_pyarrow

        self._cluster.check_open()
        require_pyarrow()
        from raycons.features.jobs.map_batches import arguments, starting
        from raycons.features.jobs.map_batches.blocking import FileJob
        from raycons.features.jobs.maps.handle import ResultOptions

        given = SimpleNamespace(locals())
        reader = ResultOptions(errors=errors, timeout_s=timeout).checked()
        job, cluster = arguments.build_job(given), self._cluster.name
        self._client.run(lambda client: starting.check_name(client, name))
        prepared = starting.prepare(given, job)
        found = self._client.run(lambda it: starting.start_job(it, cluster, given, prepared))
        starting.report(prepared)
        return FileJob(self._client, cluster, *found, reader)
