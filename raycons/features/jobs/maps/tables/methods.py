"""What `Job` and `AsyncJob` share, mostly for tables, without importing numpy, pandas or Arrow."""

from __future__ import annotations

import os
import pickle
from importlib.util import find_spec
from typing import TYPE_CHECKING

from raycons.errors import BadArgument, Unsupported
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.not_picklable import NotPicklable

if TYPE_CHECKING:
    from raycons.features.jobs.maps.tables.destinations import Destination


class BaseJob(NotPicklable):
    """A part of `Job` and `AsyncJob`. It asks no cluster, because `list(batch)` calls `len`."""

    name: str
    total: int
    _spec: BatchSpec

    def __repr__(self) -> str:
        kind = type(self).__name__
        if self._spec.output:
            return f"<{kind} {self.name!r} to {self._spec.output}>"
        return f"<{kind} {self.name!r} of {self.total:,} units>"

    def __len__(self) -> int:
        if self._spec.output:  # its units are shards
            raise TypeError(
                f"job {self.name!r} has no len(): use progress().total for the number of rows"
            )
        return self.total

    def __bool__(self) -> bool:
        return True  # also without inputs

    def _display_name(self) -> str:
        return "the cluster and the job's name, and call cluster.job(name) there"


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
