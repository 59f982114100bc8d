"""Shows on stderr what a start with an archive does: a line for each wait, and a bar for data."""

from __future__ import annotations

import contextlib
import sys
from typing import TYPE_CHECKING, Self

from raycons.features.archive.running.messages import Progress
from raycons.runtime.cluster.start_notice import waits_for

if TYPE_CHECKING:
    import rich.progress


ARCHIVE = "its archive to be opened"


class ProgressDisplay:
    """The display of one start; the bar appears only at a terminal, and leaves no trace."""

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._doing = ""
        self._bar: rich.progress.Progress | None = None

    def __enter__(self) -> Self:
        waits_for(self._cluster, ARCHIVE)
        return self

    def __exit__(self, *_: object) -> None:
        waits_for(self._cluster, "")
        if self._bar is not None:
            self._bar.stop()

    def show(self, progress: Progress) -> None:
        is_new, self._doing = progress.doing != self._doing, progress.doing
        if is_new:
            waits_for(self._cluster, "" if progress.doing else ARCHIVE)
        if progress.total_bytes is None:
            if is_new and progress.doing:
                self.say(progress.doing)
        elif sys.stderr is not None and sys.stderr.isatty():
            self._bar = bar = self._bar or _new_bar()
            if is_new:
                for task in bar.task_ids:
                    bar.remove_task(task)
                bar.add_task(
                    f"{self._cluster} {progress.doing}", total=progress.total_bytes or None
                )
            bar.update(bar.task_ids[0], completed=progress.done_bytes)

    def say(self, what: str) -> None:
        """Write a line about the cluster."""
        with contextlib.suppress(AttributeError, OSError, ValueError):  # there is no stderr
            sys.stderr.write(f"raycons: cluster {self._cluster!r} {what}\n")
            sys.stderr.flush()


def _new_bar() -> rich.progress.Progress:
    from rich import console, progress

    columns = (progress.BarColumn(), progress.DownloadColumn(), progress.TimeElapsedColumn())
    bar = progress.Progress(
        "{task.description}",
        *columns,
        console=console.Console(stderr=True),
        transient=True,
        redirect_stdout=False,
    )
    bar.start()
    return bar
