"""Reports the death of tasks that nobody awaits, which asyncio logs only when it collects them."""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from typing import Any

log = logging.getLogger(__name__)


def start_task(work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
    """Run `work` as a task that nobody awaits, and log its death. The caller must keep the task."""
    task = asyncio.get_running_loop().create_task(work, name=name)
    report_death(task)
    return task


def report_death(task: asyncio.Task[None], died: Callable[[str], None] | None = None) -> None:
    """If `task` ends with an exception, log that, and describe it to `died`."""

    def report(ended: asyncio.Task[None]) -> None:
        if not ended.cancelled() and (error := ended.exception()) is not None:
            log.error("event=task-died task=%r", ended.get_name(), exc_info=error)
            if died is not None:
                died(f"the task {ended.get_name()} died of {type(error).__name__}: {error}")

    task.add_done_callback(report)
