"""A job over files, for blocking code: `cluster.map_batches`."""

from typing import Any, NoReturn

from raycons.features.jobs.map_batches.core.format import FailedRow
from raycons.features.jobs.map_batches.handle import AsyncFileJob, no_results
from raycons.features.jobs.maps.blocking import Job
from raycons.features.jobs.maps.progress import Progress
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.blocking import inherit_docstrings
from raycons.runtime.client.forwarding import forward
from raycons.runtime.client.shell import AsyncClient
from raycons.util.error_groups import ErrorGroup


@inherit_docstrings(AsyncFileJob)
class FileJob(Job[None]):
    """A job over files, as returned by `cluster.map_batches`. It writes its results to `output`.

    Progress is counted in input rows, while `running`, `durations` and `errors` describe shards.
    `delete` keeps the output files, and rerunning `map_batches` reuses them.
    """

    @property
    def output(self) -> str:
        """The absolute path or URL of the output folder."""
        return self._parts[2].output

    def __iter__(self) -> NoReturn:
        raise no_results(self.name, self.output)

    def watch(self, *, timeout: float | None = None) -> Progress:
        end = super().watch(timeout=self._parts[3].timeout_s if timeout is None else timeout)
        return self._client.run(lambda client: self._with(client)._checked(end))

    def to_pandas(self, *, wait: bool = True, timeout: float | None = None) -> Any:
        return super().to_pandas(wait=wait, timeout=timeout)

    def failed(  # type: ignore[override]
        self,
        limit: int = 0,
        *,
        group: ErrorGroup | str | None = None,
        timeout: float | None = None,
    ) -> list[FailedRow]:
        return self._client.run(
            lambda client: self._with(client).failed(limit, group=group, timeout=timeout)
        )

    error_groups = forward(AsyncFileJob.error_groups)
    retry = forward(AsyncFileJob.retry)
    purge = forward(AsyncFileJob.purge)

    def _with(self, client: AsyncClient) -> AsyncFileJob:
        if not isinstance(self._batch, AsyncFileJob) or self._batch._client is not client:
            self._batch = AsyncFileJob(client, *self._parts)
        return self._batch


def class_for(spec: BatchSpec) -> type[Job[Any]]:
    """The class of the handles of a batch."""
    return FileJob if spec.output else Job
