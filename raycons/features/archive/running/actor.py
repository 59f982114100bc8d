"""The archiver's Ray actor. Only its own process imports the buckets and the state machine."""

from typing import Any

from raycons.features.archive.running.messages import Ending, Progress, StartRequest
from raycons.runtime.cluster.ray_connection.nodes import run_on_head
from raycons.runtime.cluster.ray_connection.shipping import worker_runtime_env


class Archiver:
    """Every method forwards to `raycons.features.archive.running.process.ArchiverProcess`."""

    def __init__(self, name: str) -> None:
        from raycons.features.archive.running.process import ArchiverProcess
        from raycons.runtime.member.monitoring.logs import log_to_file
        from raycons.runtime.member.ray_support.raylet import exit_with_raylet

        log_to_file(archiver_name(name))
        exit_with_raylet()
        self._process = ArchiverProcess(name)

    async def start(self, request: StartRequest) -> str:
        return await self._process.start(request)

    async def offer(self, credentials: dict[str, str]) -> None:
        self._process.offer(credentials)

    async def progress(self) -> Progress:
        return self._process.progress

    async def next_piece(self) -> tuple[bytes, bool]:
        """For the supervisor: the next piece of the new members' state, and whether more follow."""
        return await self._process.next_piece()

    async def is_idle(self) -> bool:
        return self._process.is_idle

    async def sync(self, timeout_s: float) -> Ending:
        return await self._process.sync(timeout_s)

    async def snapshot(self, timeout_s: float) -> Ending:
        return await self._process.snapshot(timeout_s)

    async def finish(self, timeout_s: float) -> Ending:
        return await self._process.finish(timeout_s)

    async def destroy(self, url: str, token: str | None, timeout_s: float) -> bool:
        """Destroy an archive with this host's credentials; see `destruction.destroy_archive`."""
        return await self._process.destroy(url, token, timeout_s)


def archiver_name(cluster: str) -> str:
    """The actor name of a cluster's archiver.

    >>> archiver_name("prod")
    'prod/archiver'
    """
    return f"{cluster}/archiver"


def run_archiver(cluster: str) -> Any:
    """The cluster's archiver, which is started unless it exists. May block."""
    return run_on_head(Archiver, archiver_name(cluster), cluster, worker_runtime_env())
