"""The locks, elections, leases, queues, steps and batches of a `Cluster`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, overload

from raycons.features.api.features import AsyncCoordination, map_request
from raycons.features.locks.blocking import Election, Lease, Lock, RwLock
from raycons.features.locks.claimants import Claimant, decode_claimants
from raycons.features.locks.handles import EVERYTHING, lock_claim_request
from raycons.features.locks.lease import AsyncLease, check_ttl
from raycons.features.once.blocking import Once
from raycons.features.queues import Length, Schedule, lengths
from raycons.features.queues.blocking import Queue
from raycons.features.queues.builder import KEEP_S, Delay, QueueOperationBuilder
from raycons.features.queues.handle import schedules
from raycons.runtime.client.blocking import BlockingClient, inherit_docstrings
from raycons.runtime.client.claims.acquiring import OnLost
from raycons.runtime.client.claims.claim_request import ClaimRequest
from raycons.runtime.client.names import text_bytes
from raycons.runtime.client.paging import page_limit
from raycons.runtime.serialization.codecs import ValueCodec, codec_named
from raycons.runtime.state_machines.kv.coordination import ListClaims

if TYPE_CHECKING:
    from raycons.features.api.handle import AsyncCluster
    from raycons.features.jobs.maps.blocking import Job
    from raycons.features.jobs.maps.provenance import IfChanged
    from raycons.features.jobs.maps.results import Errors


@inherit_docstrings(AsyncCoordination)
class Coordination:
    """Locks, semaphores, read-write locks, elections, leases and queues of a cluster.

    All of them are released as soon as their process ends. A process that the cluster
    cannot reach, for example because its host is down, loses them after 10 s.
    """

    _cluster: AsyncCluster
    _client: BlockingClient

    def lock(
        self, name: str, *, at_most: float | None = None, on_lost: OnLost | None = None
    ) -> Lock:
        return self._lock(name, lock_claim_request("lock", name, 1, 1, at_most), on_lost)

    def semaphore(
        self,
        name: str,
        capacity: int,
        *,
        at_most: float | None = None,
        on_lost: OnLost | None = None,
    ) -> Lock:
        return self._lock(
            name, lock_claim_request("semaphore", name, 1, capacity, at_most), on_lost
        )

    def rwlock(
        self, name: str, *, at_most: float | None = None, on_lost: OnLost | None = None
    ) -> RwLock:
        lock_claim_request("rwlock", name, 1, EVERYTHING, at_most)  # checks the arguments
        return RwLock(
            lambda units: self._lock(
                name, lock_claim_request("rwlock", name, units, EVERYTHING, at_most), on_lost
            )
        )

    def election(self, name: str, *, on_lost: OnLost | None = None) -> Election:
        self._cluster.check_open()
        wants = lock_claim_request("election", name, 1, 1, None)
        return Election(self._client, name, wants, on_lost)

    def lease(self, ttl: float = 10.0, *, on_lost: OnLost | None = None) -> Lease:
        self._cluster.check_open()
        ttl = check_ttl(ttl, self._cluster.cluster_spec.settings.raft.election_timeout_s)
        return Lease(
            self._client,
            lambda client, lose: AsyncLease(client.coordinator.leases, ttl, lose),
            on_lost,
        )

    @overload
    def queue(
        self,
        name: str,
        codec: str = ...,
        *,
        attempts: int = ...,
        at_most: float | None = ...,
        delay: Delay = ...,
        keep: float = ...,
    ) -> Queue[Any]: ...
    @overload
    def queue[V](
        self,
        name: str,
        codec: ValueCodec[V],
        *,
        attempts: int = ...,
        at_most: float | None = ...,
        delay: Delay = ...,
        keep: float = ...,
    ) -> Queue[V]: ...
    def queue(
        self,
        name: str,
        codec: Any = "cloudpickle",
        *,
        attempts: int = 5,
        at_most: float | None = None,
        delay: Delay = 0.0,
        keep: float = KEEP_S,
    ) -> Queue[Any]:
        self._cluster.check_open()
        builder: QueueOperationBuilder[Any] = QueueOperationBuilder(
            name,
            codec_named(codec),
            self._client.settings,
            attempts=attempts,
            at_most=at_most,
            delay=delay,
            keep=keep,
            cluster=self._cluster.uuid,
        )
        return Queue(self._client, builder)

    def queues(self, *, timeout: float | None = None) -> list[Length]:
        return self._client.run(lambda client: lengths(client, timeout=timeout))

    def schedules(
        self, *, skip: int = 0, limit: int = 0, timeout: float | None = None
    ) -> list[Schedule]:
        return self._client.run(lambda client: schedules(client, timeout, skip, limit))

    @property
    def once(self) -> Once:
        """Run a step only once, even across restarts: `cluster.once("a", step)`.

        `cluster.once.remote("a", step)` runs it as a Ray task.
        """
        self._cluster.check_open()
        return Once(self._client, self._cluster.name, self._cluster.outer_steps)

    def map(
        self,
        name: str,
        function: Callable[..., Any],
        inputs: Iterable[Any],
        *more_inputs: Iterable[Any],
        key: Callable[..., object] | str | None = None,
        if_changed: IfChanged = "raise",
        version: str | int | None = None,
        env: Iterable[str] | None = None,
        max_inputs: int | None = None,
        detached: bool = True,
        num_cpus: float | None = None,
        num_gpus: float | None = None,
        accelerator_type: str | None = None,
        memory: float | None = None,
        resources: Mapping[str, float] | None = None,
        parallel: int | None = None,
        batch_size: int | None = None,
        concurrency: int | None = None,
        at_most: float | None = None,
        attempts: int | None = None,
        delay: Delay = 0.0,
        max_failed: int | None = None,
        ordered: bool = True,
        errors: Errors = "raise",
        bar: bool = True,
        timeout: float | None = None,
    ) -> Job[Any]:
        from raycons.features.jobs.input_files.visibility import check_visible
        from raycons.features.jobs.maps.blocking import Job, start_batch

        self._cluster.check_open()
        spec, code, zipped, start, files, reader = map_request(SimpleNamespace(locals()))
        for each in files:
            check_visible(each, spec)
        found = start_batch(self._client, self._cluster.name, spec, code, zipped, start)
        return Job(self._client, self._cluster.name, *found, reader)

    def job(
        self,
        name: str,
        *,
        ordered: bool = True,
        errors: Errors = "raise",
        bar: bool = True,
        timeout: float | None = None,
    ) -> Job[Any]:
        from raycons.features.jobs.map_batches.blocking import class_for
        from raycons.features.jobs.maps.handle import ResultOptions
        from raycons.features.jobs.maps.opening import find_batch

        self._cluster.check_open()
        reader = ResultOptions(ordered, errors, bar, timeout).checked()
        found = self._client.run(lambda client: find_batch(client, self._cluster.name, name))
        return class_for(found[1])(self._client, self._cluster.name, *found, reader)

    def jobs(self, *, timeout: float | None = None) -> list[Job[Any]]:
        from raycons.features.jobs.map_batches.blocking import class_for
        from raycons.features.jobs.maps.handle import ResultOptions
        from raycons.features.jobs.maps.opening import all_batches

        self._cluster.check_open()
        found = self._client.run(lambda client: all_batches(client, timeout))
        return [
            class_for(each[1])(self._client, self._cluster.name, *each, ResultOptions())
            for each in found
        ]

    def locks(
        self, prefix: str = "", *, limit: int = 0, timeout: float | None = None
    ) -> tuple[Claimant, ...]:
        asked = ListClaims(text_bytes("prefix", prefix), page_limit(limit))
        return decode_claimants(self._client.run(lambda client: client.ask(asked, timeout)))

    def _lock(self, name: str, wants: ClaimRequest, on_lost: OnLost | None) -> Lock:
        self._cluster.check_open()
        return Lock(self._client, name, wants, on_lost)
