"""Keeps the files that a Ray job saves, because Ray deletes the job's working directory.

The copies are next to Ray's logs, from where `raycons bench submit --job` downloads them.
"""

import contextlib
import filecmp
import functools
import hashlib
import json
import os
import shlex
import shutil
import sys
import warnings
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePosixPath

from raycons.charts.saving import check_working_directory
from raycons.errors import RayconsError
from raycons.lab.bench.suite.bare_hosts import JOB_CONFIG_VARIABLE
from raycons.runtime.cluster.ray_connection.connecting import join_or_start_ray
from raycons.runtime.member.monitoring.logs import ray_log_directory


def saved_files_folder(job: str) -> PurePosixPath:
    """The folder for a job's files, within Ray's log directory. A job's id can be any text."""
    return PurePosixPath("raycons-files", hashlib.sha256(job.encode()).hexdigest()[:16])


def saved_results_folder(job: str) -> PurePosixPath:
    """As `saved_files_folder`, for the folders of a job's sweeps and suites."""
    return saved_files_folder(job).with_suffix(".results")


def current_job() -> str | None:
    """The id of the Ray job whose program this process is, if any."""
    config = json.loads(os.environ.get(JOB_CONFIG_VARIABLE, "{}"))
    job: str | None = config.get("metadata", {}).get("job_submission_id")
    return job


def make_parent_folder(file: Path) -> None:
    """Create the folder of a file that is about to be saved."""
    check_working_directory(file)
    file.parent.mkdir(parents=True, exist_ok=True)


def keep_for_download(file: Path) -> None:
    """Keep a copy of `file` if this process is the program of a Ray job. Warns if that fails."""
    if (job := current_job()) is not None:
        with _warning_on_failure(file):
            _copy(file, _log_directory(job) / saved_files_folder(job) / _flat_name(file))


def keep_folder_for_download(folder: Path, patterns: Iterable[str]) -> None:
    """As `keep_for_download`, for the matching files in `folder` that have changed."""
    if (job := current_job()) is not None:
        with _warning_on_failure(folder):
            kept = _log_directory(job) / saved_results_folder(job) / _flat_name(folder)
            for file in (file for pattern in patterns for file in folder.glob(pattern)):
                copy = kept / file.relative_to(folder)
                if not (copy.exists() and filecmp.cmp(file, copy)):
                    _copy(file, copy)


def _flat_name(path: Path) -> str:
    path = path.resolve()
    base = Path(path.anchor)
    with contextlib.suppress(FileNotFoundError):  # the working directory has been deleted
        base = Path.cwd() if Path.cwd() in path.parents else base
    return "-".join(path.relative_to(base).parts)


def _copy(file: Path, copy: Path) -> None:
    copy.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy2(file, copy)


@contextlib.contextmanager
def _warning_on_failure(path: Path) -> Iterator[None]:
    try:
        yield
    except (OSError, RayconsError) as error:
        warnings.warn(f"{path} was saved, but cannot be downloaded: {error}", stacklevel=5)


@functools.cache
def _log_directory(job: str) -> Path:
    import ray

    was_joined = ray.is_initialized()
    join_or_start_ray()
    logs = ray_log_directory()
    if not was_joined:  # the program may still call `ray.init`
        ray.shutdown()
    if logs is None:
        raise FileNotFoundError("Ray has no log directory on this host")
    command = f"raycons bench submit --job {shlex.quote(job)} --out DIR"
    sys.stderr.write(f"raycons: download the saved files with `{command}`\n")
    return logs
