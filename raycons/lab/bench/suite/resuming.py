"""Decides which stored rounds a run reuses, and keeps a Ray job's rounds for a download.

Ray caches a working directory by the content that was submitted. So a second submission finds the
files that the first one wrote there, and would return them instead of measuring.
"""

import shutil
import tempfile
from collections.abc import Sized
from pathlib import Path

from raycons.errors import BadArgument
from raycons.lab.bench.harness.job_files import current_job, keep_folder_for_download
from raycons.lab.bench.suite.plan import Plan
from raycons.lab.bench.suite.records import (
    RESULT_FILES,
    SUITE,
    Operations,
    Result,
    ResultStore,
    Samples,
    Suite,
)
from raycons.lab.bench.suite.upgrading import upgrade_note

CACHED_DIRECTORY = "runtime_resources/working_dir_files/*"


def open_results(folder: Path) -> ResultStore:
    """The store for a run that writes to `folder`. Raises BadArgument."""
    job = current_job()
    if job is None:
        return ResultStore(folder)
    if any(parent.match(CACHED_DIRECTORY) for parent in folder.resolve().parents):
        try:
            _restore_submitted(folder.resolve(), job)
        except OSError as error:
            raise BadArgument(
                f"{folder} cannot be written ({error}); choose another directory"
            ) from error
    return _DownloadableStore(folder)


def reuse_note(plan: Plan, records: ResultStore, missing: Sized) -> str:
    """Say how many of the plan's rounds are stored already, and what an upgrade has changed."""
    planned = sum(map(plan.rounds_of, plan.cases))
    reused = planned - len(missing)
    note = f"reusing {reused} of {planned} rounds from {records.path}" if reused else ""
    return "; ".join(filter(None, [note, upgrade_note(records)]))


def _restore_submitted(folder: Path, job: str) -> None:
    """Set another job's results aside. Rounds that the user submitted stay."""
    state = folder.with_name(f".{folder.name}.raycons")
    owner, submitted = state / "job", state / "submitted"
    state.mkdir(parents=True, exist_ok=True)
    if (folder / SUITE).exists():
        with ResultStore(folder).lock():  # the other job may still be running
            if not owner.exists():
                shutil.copytree(folder, submitted, dirs_exist_ok=True)
            elif owner.read_text() != job:
                # It may also hold files that the other job's program wrote.
                folder.replace(tempfile.mkdtemp(prefix="earlier-", dir=state))
                if submitted.exists():
                    shutil.copytree(submitted, folder)
    owner.write_text(job)


class _DownloadableStore(ResultStore):
    """Copies each round at once, because the job may be stopped or killed."""

    def begin(self, suite: Suite) -> None:
        super().begin(suite)
        keep_folder_for_download(self.path, RESULT_FILES)

    def save(
        self, result: Result, samples: Samples | None = None, operations: Operations | None = None
    ) -> None:
        super().save(result, samples, operations)
        keep_folder_for_download(self.path, RESULT_FILES)
