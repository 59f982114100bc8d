"""The methods of `AsyncJob` that give tables. They import numpy, pandas and Arrow when called."""

# ruff: noqa: ASYNC109 - as all calls of a cluster, these raise errors that say what is certain

from __future__ import annotations

import asyncio
import os
import pickle
from abc import abstractmethod
from contextlib import suppress
from functools import partial
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from raycons.errors import BadArgument, RayconsError, Unsupported
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.util.formatting import DISPLAY_S

if TYPE_CHECKING:
    from raycons.features.jobs.maps.progress import Progress
    from raycons.features.jobs.maps.tables.building import Counts, Request, Source
    from raycons.features.jobs.maps.tables.destinations import Destination


class HasLength:
    """A part of `Job` and `AsyncJob`. It asks no cluster, because `list(batch)` calls `len`."""

    name: str
    total: int
    _spec: BatchSpec

    def __len__(self) -> int:
        if self._spec.output:  # its units are shards
            raise TypeError(
                f"job {self.name!r} has no len(): use progress().total for the number of rows"
            )
        return self.total

    def __bool__(self) -> bool:
        return True  # also without inputs


class TableMethods(HasLength):
    """A part of `AsyncJob`."""

    async def to_pandas(self, *, wait: bool = True, timeout: float | None = None) -> Any:
        """Return a DataFrame with one row per input, in input order, including failed inputs.

        The columns are `key`, `input`, `result`, `error` and `version`. Inputs and results that are
        dicts, dataclasses, named tuples or pydantic models are expanded into one column per field.

        Args:
            wait: whether to wait for the job to finish. If False, the table contains only the
                finished units, indexed by their positions in the inputs.
            timeout: the seconds allowed for waiting and reading the results, or None for no limit.

        Raises:
            JobCancelled, JobPaused: the job has stopped. Use `wait=False` for partial results.
            TimeoutError: the timeout expired. The job is not cancelled.
        """
        from raycons.features.jobs.maps.tables.building import to_frame

        request = self._request(wait, timeout)
        require_pandas()
        return await to_frame(request)

    async def export(
        self, path: str | os.PathLike[str], *, wait: bool = True, timeout: float | None = None
    ) -> str:
        """Write the table from `to_pandas` to one file, and return its absolute path or URL.

        Rows are streamed in input order, so the table does not have to fit in memory. The file is
        written atomically, and replaces any existing one.

        Args:
            path: a local path or a bucket URL that ends in `.parquet`, `.jsonl` or `.csv`.
            wait: see `to_pandas`.
            timeout: see `to_pandas`.

        Raises:
            BadArgument: the next run of the job would read the file as an input.
            OutputUnreachable: the file cannot be written.
        """
        destination = export_file(path, self._spec)
        await self._export(destination, wait, timeout)
        return destination.url

    async def write_parquet(
        self, folder: str | os.PathLike[str], *, wait: bool = True, timeout: float | None = None
    ) -> str:
        """Write the table from `to_pandas` to `NAME.parquet`, and return the file's path or URL.

        Only a few MB of rows are held in memory. The file is written atomically, and replaces any
        earlier one from this job. A column with mixed types is converted to text.

        Args:
            folder: a local path, or a URL such as `s3://bucket/results`.
            wait: see `to_pandas`.
            timeout: see `to_pandas`.

        Raises:
            BadArgument: the next run of the job would read the file as an input.
            OutputUnreachable: the file cannot be written.
        """
        destination = parquet_file(folder, self._spec)
        await self._export(destination, wait, timeout)
        return destination.url

    async def _first_rows(self) -> str:
        from raycons.features.jobs.maps.tables.building import first_rows_as_html

        with suppress(RayconsError, TimeoutError):
            async with asyncio.timeout(DISPLAY_S):
                return await first_rows_as_html(await self._source(wait=False))
        return ""

    async def _export(self, to: Destination, wait: bool, timeout_s: float | None) -> Counts:
        from raycons.features.jobs.maps.tables.building import to_file

        return await to_file(self._request(wait, timeout_s), to)

    def _request(self, wait: bool, timeout_s: float | None) -> Request:
        from raycons.features.jobs.maps.tables.building import Request

        check_has_results(self._spec)
        return Request.checked(partial(self._source, wait=wait), self._progress, wait, timeout_s)

    @abstractmethod
    async def _progress(self) -> Progress:
        """The progress of the batch."""

    @abstractmethod
    async def _source(self, *, wait: bool) -> Source:
        """The batch as it is now, or after its end."""


def check_has_results(spec: BatchSpec) -> None:
    """Raise BadArgument for a job over files, whose results are not in the cluster."""
    if spec.output:
        raise BadArgument(
            f"the results of job {spec.name!r} are already Parquet files: call to_pandas() or "
            f"export(path), or read {spec.output}/*.parquet"
        )


def export_file(path: str | os.PathLike[str], spec: BatchSpec) -> Destination:
    """The file of `export`."""
    from raycons.features.jobs.maps.tables.destinations import Destination

    destination = Destination(path)
    folder = os.path.realpath(spec.output)
    if spec.output and os.path.realpath(destination.url).startswith(f"{folder}/"):
        raise BadArgument(
            f"cannot export into {spec.output}, whose readers would see each row twice: choose a "
            "path outside of the job's output"
        )
    return _outside_inputs(destination, spec)


def parquet_file(folder: str | os.PathLike[str], spec: BatchSpec) -> Destination:
    """The file of `write_parquet`."""
    from raycons.features.jobs.maps.tables.destinations import Destination, file_name

    check_has_results(spec)
    return _outside_inputs(Destination(folder, file_name(spec.name)), spec)


def _outside_inputs(destination: Destination, spec: BatchSpec) -> Destination:
    if spec.patterns and pickle.loads(spec.patterns).matches(destination.url):
        raise BadArgument(
            f"cannot export to {destination.url}, because the next run of job {spec.name!r} would "
            "read it as an input: choose a path outside of the inputs"
        )
    return destination


def require_pandas() -> None:
    """Raise Unsupported unless pandas is installed."""
    if find_spec("pandas") is None:
        raise Unsupported("to_pandas needs pandas: pip install pandas")
