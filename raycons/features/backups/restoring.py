"""Makes a new cluster of a file that `backup` wrote."""

import asyncio
import contextlib
import os
from pathlib import Path
from typing import Any

from raycons.features.backups.file import BackupReader
from raycons.features.backups.saving import Progress
from raycons.features.backups.source import BackupSource
from raycons.runtime.client.calling_thread import in_calling_thread
from raycons.runtime.cluster import lifecycle
from raycons.runtime.cluster.hosts import decode_settings
from raycons.runtime.cluster.joining import Connection
from raycons.runtime.cluster.ray_connection.shipping import worker_runtime_env
from raycons.runtime.cluster.settings import settings_for_restore
from raycons.runtime.cluster.supervision.initial_state import InitialState
from raycons.runtime.member.ray_support.portable import on_node
from raycons.runtime.member.storage.layout import LogBase
from raycons.runtime.state_machines.contract import STAMPED_FORMAT
from raycons.runtime.state_machines.restored import SKIPPED_INDEXES

POLL_S = 0.1  # between two reports of a restore's progress


async def restore_file(
    file: Path,
    name: str | None,
    chosen: dict[str, Any],
    supervisor_class: type,
    *,
    machines: int,
    timeout_s: float,
    progress: Progress | None = None,
) -> Connection:
    """Create a cluster with the state in `file`. `chosen` are settings that replace the old ones.

    Raises BadArgument, StoreCorrupt or StoreFormatMismatch for the file, ClusterExists if the name
    is in use, and whatever a start raises.
    """
    import ray

    with contextlib.closing(BackupReader(file)) as reader:
        header, size_bytes = reader.header, reader.size_bytes
        await asyncio.to_thread(reader.check)
    settings = settings_for_restore(decode_settings(header.settings.encode()), chosen)
    base = LogBase(header.index + SKIPPED_INDEXES, header.term, header.time_us)
    is_older = settings.state_machine and header.version < STAMPED_FORMAT
    name = name or header.cluster

    async def load() -> Connection:
        source = await asyncio.to_thread(_start_local_source, file, name)
        state = InitialState(source, base, has_older_object=is_older)
        restoring = lifecycle.restore(
            name, settings, state, supervisor_class, timeout_s=timeout_s, machines=machines
        )
        beginning = asyncio.ensure_future(restoring)
        try:
            return await _with_progress(beginning, source, size_bytes, progress)
        finally:
            beginning.cancel()
            ray.kill(source)  # if this was interrupted, the supervisor removes what there is

    return await lifecycle.with_raycons(load)


async def _with_progress(
    beginning: asyncio.Future[Connection],
    source: Any,
    size_bytes: int,
    progress: Progress | None,
) -> Connection:
    """The result of `beginning`; reports meanwhile how much of the file `source` has read."""
    import ray

    while not beginning.done():
        await asyncio.wait([beginning], timeout=POLL_S)
        if progress is not None:
            with contextlib.suppress(ray.exceptions.RayError):  # `beginning` says what is wrong
                await in_calling_thread(progress, await source.position.remote(), size_bytes)
    return beginning.result()


def _start_local_source(file: Path, name: str) -> Any:
    """An actor on this node that reads the file, until this process ends or drops it."""
    import ray

    here = on_node(ray.get_runtime_context().get_node_id())
    actor = ray.remote(num_cpus=0, runtime_env=worker_runtime_env() or {}, **here)(BackupSource)
    return actor.remote(os.path.abspath(file), name)
