"""The locks, elections, leases, queues, steps and batches of an `AsyncCluster`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterable, Callable, Iterable, Mapping
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast, overload

from raycons.features.api.base import AsyncHandleBase
from raycons.features.locks.claimants import Claimant, decode_claimants
from raycons.features.locks.handles import (
    EVERYTHING,
    AsyncElection,
    AsyncLock,
    AsyncRwLock,
    lock_claim_request,
)
from raycons.features.locks.lease import AsyncLease, check_ttl
from raycons.features.once.handle import AsyncOnce
from raycons.features.once.nesting import RunningSteps
from raycons.features.queues import AsyncQueue, Length, Schedule, lengths
from raycons.features.queues.builder import KEEP_S, Delay, QueueOperationBuilder
from raycons.features.queues.handle import schedules
from raycons.runtime.client.claims.acquiring import OnLost
from raycons.runtime.client.claims.claim_request import ClaimRequest
from raycons.runtime.client.names import text_bytes
from raycons.runtime.client.paging import page_limit
from raycons.runtime.serialization.codecs import ValueCodec, codec_named
from raycons.runtime.state_machines.kv.coordination import ListClaims

if TYPE_CHECKING:
    from raycons.features.jobs.maps.handle import AsyncJob, ResultOptions
    from raycons.features.jobs.maps.opening import StartOptions
    from raycons.features.jobs.maps.provenance import IfChanged
    from raycons.features.jobs.maps.results import Errors
    from raycons.features.jobs.maps.storage.spec import BatchSpec
    from raycons.runtime.client.not_picklable import HandleOrigin


class AsyncCoordination(AsyncHandleBase):
    """Locks, semaphores, read-write locks, elections, leases and queues of a cluster.

    All of them are released as soon as their process ends. A process that the cluster
    cannot reach, for example because its host is down, loses them after 10 s.
    """

    outer_steps: RunningSteps = ()  # from which this handle was passed on

    def lock(
        self, name: str, *, at_most: float | None = None, on_lost: OnLost | None = None
    ) -> AsyncLock:
        """Return a cluster-wide lock that only one program can hold at a time.

        Args:
            name: the lock's name. Two objects with the same name exclude each other, even in one
                process.
            at_most: the maximum time that a program can hold it, in seconds, or None for no limit.
            on_lost: called with the reason if the lock is lost.
        """
        return self._lock(name, lock_claim_request("lock", name, 1, 1, at_most), on_lost)

    def semaphore(
        self,
        name: str,
        capacity: int,
        *,
        at_most: float | None = None,
        on_lost: OnLost | None = None,
    ) -> AsyncLock:
        """Return a lock that up to `capacity` programs can hold at a time; see `lock`.

        Acquiring it raises BadArgument while others hold it or wait for it with a different
        capacity.
        """
        return self._lock(
            name, lock_claim_request("semaphore", name, 1, capacity, at_most), on_lost
        )

    def rwlock(
        self, name: str, *, at_most: float | None = None, on_lost: OnLost | None = None
    ) -> AsyncRwLock:
        """Return a readers-writer lock: `read()` is shared, `write()` is exclusive; see `lock`."""
        lock_claim_request("rwlock", name, 1, EVERYTHING, at_most)  # checks the arguments
        return AsyncRwLock(
            lambda units: self._lock(
                name, lock_claim_request("rwlock", name, units, EVERYTHING, at_most), on_lost
            )
        )

    def election(self, name: str, *, on_lost: OnLost | None = None) -> AsyncElection:
        """Return a lock whose holder is the leader, which any program can look up; see `lock`."""
        self.check_open()
        claim_session = self.client.coordinator.claim_session
        wants = lock_claim_request("election", name, 1, 1, None)
        return self._keep_alive_with(AsyncElection(claim_session, name, wants, on_lost))

    def lease(self, ttl: float = 10.0, *, on_lost: OnLost | None = None) -> AsyncLease:
        """Return a lease. Keys that you put with `lease=` are deleted when this program exits.

        Args:
            ttl: how many seconds the program can be unresponsive before its keys are deleted. If it
                exits, they are deleted immediately.
            on_lost: called with the reason if the lease is lost.
        """
        self.check_open()
        ttl = check_ttl(ttl, self.cluster_spec.settings.raft.election_timeout_s)
        return self._keep_alive_with(AsyncLease(self.client.coordinator.leases, ttl, on_lost))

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
    ) -> AsyncQueue[Any]: ...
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
    ) -> AsyncQueue[V]: ...
    def queue(
        self,
        name: str,
        codec: Any = "cloudpickle",
        *,
        attempts: int = 5,
        at_most: float | None = None,
        delay: Delay = 0.0,
        keep: float = KEEP_S,
    ) -> AsyncQueue[Any]:
        """Return a queue that delivers each item to one program at a time.

        Args:
            name: the queue's name. A queue exists as long as it has items.
            codec: the codec for items; see `kv`.
            attempts: how many times to try an item before marking it as failed, or 0 for no limit.
            at_most: how many seconds a program can work on an item before it is redelivered, or
                None for no limit.
            delay: how many seconds to wait before a retry. A list gives one delay per attempt, and
                its last value repeats.
            keep: how many seconds to keep the results of items put through this handle.

        `attempts`, `at_most` and `delay` apply to the items that this handle takes.
        """
        self.check_open()
        builder: QueueOperationBuilder[Any] = QueueOperationBuilder(
            name,
            codec_named(codec),
            self.client.settings,
            attempts=attempts,
            at_most=at_most,
            delay=delay,
            keep=keep,
            cluster=self.cluster_spec.cluster_uuid,
        )
        return AsyncQueue(self.client, builder, cast("HandleOrigin", self))

    async def queues(self, *, timeout: float | None = None) -> list[Length]:
        """List the non-empty queues, by name."""
        self.check_open()
        return await lengths(self.client, timeout=timeout)

    async def schedules(
        self, *, skip: int = 0, limit: int = 0, timeout: float | None = None
    ) -> list[Schedule]:
        """List the schedules of all queues, by queue and name.

        Args:
            skip: the number of schedules to skip.
            limit: the maximum number to return, up to 200, or 0 for all.
            timeout: how many seconds to wait for the cluster.
        """
        self.check_open()
        return await schedules(self.client, timeout, skip, limit)

    @property
    def once(self) -> AsyncOnce:
        """Run a step only once, even across restarts: `await cluster.once("a", step)`."""
        self.check_open()
        return self._keep_alive_with(AsyncOnce(self.client, self.outer_steps))

    async def map(
        self,
        name: str,
        function: Callable[..., Any],
        inputs: Iterable[Any] | AsyncIterable[Any],
        *more_inputs: Iterable[Any] | AsyncIterable[Any],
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
    ) -> AsyncJob[Any]:
        """Start a job that calls `function` on each input, in parallel on the Ray cluster.

        Iterate over the returned job to get the results. The job keeps running if this program
        exits, and resumes after Ray restarts. Calling `map` again with the same name and inputs
        reuses the stored results and waits for the rest.

        Args:
            name: the name of the job.
            function: a function, a Ray task, or a class with `__call__`, which may be a Ray actor
                class. Each worker creates one instance of a class and calls it on each input. Use
                `functools.partial` to pass constructor arguments.
            inputs: one input per call. Inputs are stored in the cluster, so use `raycons.files` for
                files. Calls start while later inputs are still being read, so the inputs can be the
                results of another job.
            more_inputs: iterables of additional arguments. As with Python's `map`, the inputs stop
                at the shortest one. With `batch_size`, the function gets one list per iterable.
            key: the name of a field that identifies each input, or a function that returns its key.
                With a key, the inputs can change between runs: only new and changed ones run, and
                you get the results for the current inputs. Files are keyed by path. With several
                iterables, a field refers to the first, and a function gets one item from each.
            if_changed: what to do with stored results if the function or its arguments have
                changed. "raise" raises BadArgument, "redo" recomputes them, and "keep" returns them
                with a warning. Inputs that failed with the old code run again.
            version: your own label for the code, used instead of its fingerprint. The code counts
                as changed only when `version` changes.
            env: names of environment variables to pass to the workers. raycons does not store their
                values, so after Ray restarts, the job waits until you repeat this call.
            max_inputs: the maximum number of inputs, as a guard against endless iterables, or 0 for
                no limit. By default, an iterable without a length, such as a generator, is limited
                to 5 million inputs and 2 GiB.
            detached: if False, the job pauses whenever no program is waiting for it.
            num_cpus: the number of CPUs to reserve for each worker. This and the next four
                arguments override the same options of `ray.remote`.
            num_gpus: the number of GPUs to reserve for each worker. As with a Ray task, a function
                then gets a new process for each call, so pass a class to keep a model loaded.
            accelerator_type: the type of GPU that a worker's node must have, such as "A100".
            memory: the memory to reserve for each worker, in bytes.
            resources: the custom Ray resources to reserve for each worker.
            parallel: the number of workers. Defaults to as many as fit on the Ray cluster, or to
                one for a class.
            batch_size: if set, the function gets a list of up to this many inputs, and returns a
                list or an array with one result per input. If it raises, the batch is split in half
                repeatedly to isolate the bad input.
            concurrency: the number of concurrent calls per worker. Coroutines share one event loop,
                and other functions run in threads. Defaults to Ray's `max_concurrency`, or 1.
            at_most: the time limit for one attempt, in seconds, after which it fails with
                TimeoutError. A coroutine is cancelled; for any other call, the worker is killed.
            attempts: the maximum number of attempts per input, or 0 for no limit. The default is
                one, or six for timeouts and server errors. `GiveUp` skips the remaining
                attempts. `RetryAfter` and status 429 do not use one up.
            delay: the seconds to wait before a retry, plus up to 25% of jitter. A list gives one
                delay per retry, and its last value repeats.
            max_failed: pause the job once this many inputs have failed.
            ordered: if True, results arrive in input order; otherwise, as soon as they are ready.
            errors: with "raise", the iterator raises a failed call's exception in place of its
                result, and you can continue with the next one. With "return", it yields the
                exception.
            bar: whether to show a progress bar in a terminal or notebook while waiting. If False, a
                rerun prints its summary only if the inputs have changed.
            timeout: the seconds to wait for each result before the iterator raises TimeoutError.
                The job keeps running. By default, there is no limit.

        Raises:
            BadArgument: a job with this name has different inputs and there is no `key`; the code
                has changed and `if_changed` is "raise"; or there are too many inputs.
            JobCancelled, JobPaused: the job was cancelled or paused while its inputs were being
                read.
        """
        from raycons.features.jobs.input_files.visibility import check_visible
        from raycons.features.jobs.maps.handle import AsyncJob
        from raycons.features.jobs.maps.opening import start_batch

        self.check_open()
        spec, code, zipped, start, files, reader = map_request(SimpleNamespace(locals()))
        for each in files:
            await asyncio.to_thread(check_visible, each, spec)
        found = await start_batch(self.client, self.name, spec, code, zipped, start)
        return self._keep_alive_with(AsyncJob(self.client, self.name, *found, reader))

    async def job(
        self,
        name: str,
        *,
        ordered: bool = True,
        errors: Errors = "raise",
        bar: bool = True,
        timeout: float | None = None,
    ) -> AsyncJob[Any]:
        """Return an existing job by name. See `map` for the other arguments.

        A job that was started with `map_batches` is returned as a `FileJob`.

        Raises BadArgument if there is no such job.
        """
        from raycons.features.jobs.map_batches.handle import class_for
        from raycons.features.jobs.maps.handle import ResultOptions
        from raycons.features.jobs.maps.opening import find_batch

        self.check_open()
        reader = ResultOptions(ordered, errors, bar, timeout).checked()
        found = await find_batch(self.client, self.name, name)
        return self._keep_alive_with(class_for(found[1])(self.client, self.name, *found, reader))

    async def jobs(self, *, timeout: float | None = None) -> list[AsyncJob[Any]]:
        """Return all jobs, sorted by name."""
        from raycons.features.jobs.map_batches.handle import class_for
        from raycons.features.jobs.maps.handle import ResultOptions
        from raycons.features.jobs.maps.opening import all_batches

        self.check_open()
        return [
            self._keep_alive_with(class_for(it[1])(self.client, self.name, *it, ResultOptions()))
            for it in await all_batches(self.client, timeout)
        ]

    async def locks(
        self, prefix: str = "", *, limit: int = 0, timeout: float | None = None
    ) -> tuple[Claimant, ...]:
        """List the holders and waiters of the locks whose `kind/name` starts with `prefix`.

        `limit` is the maximum number to return, up to 200, or 0 for all.
        """
        self.check_open()
        asked = ListClaims(text_bytes("prefix", prefix), page_limit(limit))
        return decode_claimants(await self.client.ask(asked, timeout))

    def _lock(self, name: str, wants: ClaimRequest, on_lost: OnLost | None) -> AsyncLock:
        self.check_open()
        return self._keep_alive_with(
            AsyncLock(self.client.coordinator.claim_session, name, wants, on_lost)
        )

    def _keep_alive_with[H: AsyncLock | AsyncLease | AsyncOnce | AsyncJob[Any]](self, made: H) -> H:
        """Let `made` reference this handle, so that the client stays open while it is used."""
        made.holder = self
        return made


def map_request(
    given: SimpleNamespace,
) -> tuple[BatchSpec, bytes, Any, StartOptions, list[Any], ResultOptions]:
    """Check the arguments of `map`. Raises BadArgument.

    Returns the last four arguments of `start_batch`, the iterables of files, which the workers must
    be able to see, and the options for the results.
    """
    from raycons.features.jobs.input_files.contents import comparing_files
    from raycons.features.jobs.input_files.file import are_files
    from raycons.features.jobs.maps import arguments
    from raycons.features.jobs.maps.handle import ResultOptions
    from raycons.features.jobs.maps.inputs.iterables import key_function, zipped
    from raycons.features.jobs.maps.opening import StartOptions

    reader = ResultOptions(given.ordered, given.errors, given.bar, given.timeout).checked()
    iterables = [given.inputs, *given.more_inputs]
    for each in iterables:
        arguments.check_inputs(each)
    inputs, places = zipped(iterables), [n for n, it in enumerate(iterables) if are_files(it)]
    files = [iterables[at] for at in places]
    key = key_function(given.key, len(iterables), places)
    start = StartOptions(key, given.if_changed, given.max_inputs, given.detached, given.bar)
    start = comparing_files(start, files)
    resources = arguments.resource_options(
        given.num_cpus, given.num_gpus, given.accelerator_type, given.memory, given.resources
    )
    spec, code = arguments.build_batch_spec(
        given.name,
        given.function,
        given.parallel,
        given.attempts,
        given.delay,
        batch_size=given.batch_size,
        concurrency=given.concurrency,
        at_most=given.at_most,
        max_failed=given.max_failed,
        version=given.version,
        env=given.env,
        resources=resources,
        iterables=len(iterables),
    )
    return spec, code, inputs, start, files, reader
