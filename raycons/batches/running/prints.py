"""Shows what the units of a batch print, also if they run in the Ray job of another program.

Ray sends the output of all workers to every driver, which drops that of other jobs. This replaces
that filter by one that also passes the workers of some batches. It has no public interface: if a
release of Ray lacks the parts that are used here, only the output of the program's own job appears.
"""

from __future__ import annotations

import sys
from typing import Any

from raycons.batches.storage.spec import BatchSpec
from raycons.formatting import printable

_prefixes: set[str] = set()  # of the names of workers
_is_installed = False


def show_prints(spec: BatchSpec) -> None:
    """Show the output of this batch's workers from now on, as far as Ray shows any here."""
    global _is_installed
    _prefixes.add(printable(f"{spec.name}: "))  # see `worker_name`
    module: Any = sys.modules.get("ray._private.worker")
    worker: Any = getattr(module, "global_worker", None)
    dispatcher = getattr(module, "global_worker_stdstream_dispatcher", None)
    if _is_installed or dispatcher is None or not getattr(worker, "_filter_logs_by_job", False):
        return
    emit = dispatcher.emit

    def emit_if_wanted(output: dict[str, Any]) -> None:
        name = output.get("actor_name") or output.get("task_name") or ""
        job = output.get("job")
        if not job or job == worker.current_job_id.hex() or name.startswith((*_prefixes,)):
            emit(output)

    dispatcher.emit, worker._filter_logs_by_job, _is_installed = emit_if_wanted, False, True
