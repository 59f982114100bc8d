"""Starts a batch, or finds the one of this name and takes its inputs as the present ones.

    starting = BatchStarter(client, spec, function, key)
    await starting.begin()
    starting.publish_from(0.1)
    for each in inputs:
        if starting.add(each): await starting.flush()
    id, spec = await starting.end()
    await starting.close()

Without `key`, a list of other inputs is refused. With it, the inputs may change: new ones and those
with another content run, and the results are those of the present ones, in their order. Whatever
has run keeps its result until the batch is deleted: a shorter list only leaves results out, and the
next longer one has them again.

Units run while later inputs are read; `publishing` has the rules. Until the first one may run, a
new batch is a draft, which is dropped by `close`, or with the program.
"""

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from hashlib import blake2b
from typing import Any

from msgspec.structs import replace

from raycons.errors import JobDeleted, LeaseEnded, RayconsError
from raycons.features.jobs.maps.core.bitmaps import PAGE
from raycons.features.jobs.maps.inputs.contents import ContentOf, copy_results, digest_new_units
from raycons.features.jobs.maps.inputs.counts import InputCounts, count_inputs
from raycons.features.jobs.maps.inputs.digests import DigestedInput, InputHasher
from raycons.features.jobs.maps.inputs.iterables import InputLimit
from raycons.features.jobs.maps.inputs.keying import add_keys
from raycons.features.jobs.maps.inputs.matching import (
    MAX_BUFFERED_BYTES,
    InputMatcher,
    stored_inputs,
)
from raycons.features.jobs.maps.progress import Progress, progress_of, while_reading
from raycons.features.jobs.maps.provenance import (
    CodeVersion,
    IfChanged,
    StaleResultCount,
    has_other_python,
)
from raycons.features.jobs.maps.publishing import Publisher
from raycons.features.jobs.maps.running.coordinator import start_job_coordinator
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.keys import READERS
from raycons.features.jobs.maps.storage.leased_keys import LeasedKey
from raycons.features.jobs.maps.storage.records import BatchRecords, inline_value
from raycons.features.jobs.maps.storage.selection import encode
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.jobs.maps.waiting import Waiter
from raycons.features.locks.lease import AsyncLease
from raycons.runtime.client.shell import AsyncClient

LEASE_S = 60.0  # a program that is silent for longer has to start again
# The time for which an input waits in the program grows from the first to the second.
MIN_PUBLISH_S, MAX_PUBLISH_S = 0.1, 1.0


class BatchStarter:
    """Stores the inputs of a new batch, or finds them in an existing one."""

    def __init__(
        self,
        client: AsyncClient,
        spec: BatchSpec,
        function: bytes,
        key: Callable[[Any], object] | None = None,
        if_changed: IfChanged = "keep",
        *,
        limit: InputLimit | None = None,
        cluster: str = "",
        listed: Iterable[Any] = (),
        content_of: ContentOf | None = None,
    ) -> None:
        """`spec` lacks the number of inputs; see `cluster.map` for `key` and `if_changed`.

        `cluster` is its name in Ray; "": it runs without Ray. `listed` are the inputs, if they can
        be read twice: see `add_keys`. With `content_of`, inputs get the results of equal files.
        """
        # With another `version`, the same function needs other workers, too.
        code = int.from_bytes(blake2b(function + spec.source.encode(), digest_size=7).digest())
        self._wanted = replace(spec, is_keyed=key is not None, code=code)
        self._client = client
        self._cluster = cluster
        self._batches = BatchCatalog(client)
        self._publisher = Publisher(
            client, self._wanted, function, if_changed, self._start_coordinator
        )
        self._key = key
        self._listed = listed
        self._content_of = content_of
        self._values: list[Any] = []  # the inputs, for `content_of`
        self._only_code = CodeVersion.of(spec) if if_changed == "redo" else None
        self._reused = 0
        self._hasher = InputHasher(key)
        self._limit = limit or InputLimit()
        self._added: deque[DigestedInput] = deque()  # by the program's thread
        self._added_bytes = 0
        self._matcher: InputMatcher
        self._found: BatchRecords | None = None
        self._lease: AsyncLease | None = None  # of the draft
        self._draft: BatchRecords | None = None
        self._reader: LeasedKey | None = None
        self._published = (0, 0)  # see `InputMatcher.added`
        self._began_at = time.monotonic()
        self._due_at = math.inf  # the next `publish`
        self._timer: asyncio.Task[None] | None = None
        self._storing = asyncio.Lock()
        self._error: Exception | None = None  # of the timer
        self._has_ended = False

    @property
    def id(self) -> str:
        """The identity of the batch; "": it is still a draft."""
        return "" if self._found is None else self._found.id

    @property
    def stale(self) -> StaleResultCount:
        """The results of other code that the batch keeps for these inputs, after `end`."""
        return self._publisher.stale

    async def begin(self) -> None:
        """Look for a batch of this name."""
        if await self._find():
            return
        self._lease = AsyncLease(self._client.coordinator.leases, LEASE_S, None)
        await self._lease.begin()
        self._draft = await self._batches.begin_draft(self._lease)
        self._matcher = InputMatcher(
            self._draft, is_keyed=self._wanted.is_keyed, name=self._wanted.name
        )

    def publish_from(self, first_s: float) -> None:
        """Publish the inputs after this time and then regularly, also while none is added."""
        if self._wanted.has_rows:  # its counts and its last step are about the whole list
            return
        if self._content_of is not None:  # a unit must not run before it can get its copy
            return
        self._due_at = time.monotonic() + first_s
        self._timer = asyncio.create_task(self._keep_publishing())

    def add(self, value: Any) -> bool:
        """Add the next input as it is now; returns whether it is time for `flush`.

        This runs code of the user, so blocking programs call it in their own thread.
        """
        added = self._hasher.digest_input(value)
        self._limit.count(len(added.pickled))
        self._added.append(added)
        if self._content_of is not None:
            self._values.append(value)
        self._added_bytes += len(added.pickled)
        is_full = len(self._added) >= PAGE or self._added_bytes >= MAX_BUFFERED_BYTES
        return is_full or time.monotonic() >= self._due_at  # the inputs may block the timer's loop

    async def flush(self) -> None:
        """Store the inputs that were added, or find them; publish them if that is due."""
        async with self._storing:
            await self._take()
            if time.monotonic() >= self._due_at:
                await self._publish()

    async def publish(self) -> None:
        """Let the units of the inputs so far run."""
        async with self._storing:
            await self._take()
            await self._publish()

    async def progress(self) -> Progress:
        """The progress of the inputs so far."""
        async with self._storing:
            await self._take()
            await self._matcher.end()
            if self._found is None:
                return while_reading(Progress(0, 0, len(self._matcher.units)))
            return while_reading(await progress_of(self._found, self._matcher.selection()))

    async def end(self) -> tuple[str, BatchSpec]:
        """All inputs were added. Returns the identity and the spec of the batch.

        Raises BadArgument if there is a batch of this name with other inputs and no `key`, or with
        results of other code and `if_changed="raise"`.
        """
        async with self._storing:
            await self._stop_timer()
            await self._take()
            await self._matcher.end()
            if self._content_of is not None:
                await self._compare_contents(self._content_of)
            spec = await self._make(is_open=False)
            assert self._found is not None
            spec = spec or await self._publisher.seal(self._found, self._matcher)
            await self._wait_for(self._found)
        self._has_ended = True
        if spec.is_keyed:  # see `BatchRecords.read_full_spec`
            spec = replace(spec, selection=inline_value(encode(self._matcher.units)))
        return self._found.id, spec

    async def counts(self) -> InputCounts | None:
        """What the batch had of these inputs, after `end`; None: the batch is new."""
        if self._found is None or self._found is self._draft:
            return None
        return (await count_inputs(self._found, self._matcher))._replace(reused=self._reused)

    async def close(self) -> None:
        """Delete what was stored without becoming a batch."""
        await self._stop_timer()
        if self._found is not None and self._publisher.has_begun and not self._has_ended:
            await self._abandon(self._found)
        if self._reader is not None:
            await self._reader.end()
        lease, self._lease = self._lease, None
        if lease is None:
            return
        with suppress(LeaseEnded):
            await lease.end()
        if self._found is not self._draft:
            await self._batches.delete_abandoned_drafts()

    async def _abandon(self, records: BatchRecords) -> None:
        """Units run, and `map` raises an error."""
        waiter = Waiter(self._client, self._cluster, records.id, self._wanted)
        if not self._limit.is_exceeded:
            waiter.interrupted()
            return
        waiter.end()
        with suppress(RayconsError):  # the error of the limit says more
            await records.set_in_spec(is_cancelled=True)

    async def _compare_contents(self, content_of: ContentOf) -> None:
        records = self._found or self._draft
        assert records is not None
        known = await records.inputs.contents()
        inputs = dict(zip(self._matcher.units, self._values, strict=True))
        new = await digest_new_units(known, inputs, content_of)
        if new and self._found is not None:
            self._reused = await copy_results(records, known, new, self._only_code)
        await records.inputs.add_contents(new, records.record_bytes)

    async def _take(self) -> None:
        if self._error is not None:
            raise self._error
        self._added_bytes = 0
        await self._matcher.add_inputs([self._added.popleft() for _ in range(len(self._added))])

    async def _publish(self) -> None:
        await self._matcher.end()
        if self._matcher.added != self._published:
            is_new = await self._make(is_open=True) is not None
            assert self._found is not None
            if self._reader is None:
                self._reader = LeasedKey(self._client, READERS, self._found.id)
                await self._reader.begin()
            if not is_new and any(self._matcher.added):
                await self._publisher.grow(self._found, self._matcher)
            if self._publisher.has_begun:
                await self._wait_for(self._found)
            self._published = self._matcher.added
        if self._timer is not None:
            now = time.monotonic()
            self._due_at = now + min(max((now - self._began_at) / 20, MIN_PUBLISH_S), MAX_PUBLISH_S)

    async def _keep_publishing(self) -> None:
        while True:
            await asyncio.sleep(self._due_at - time.monotonic())
            try:
                await self.flush()
            except Exception as error:  # noqa: BLE001  the program gets it with its next input
                self._error, self._due_at = error, 0.0
                return

    async def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            await asyncio.wait([self._timer])

    async def _make(self, *, is_open: bool) -> BatchSpec | None:
        """Make a batch of the draft; returns None if there is one of this name."""
        while self._found is None:
            draft = self._draft
            assert draft is not None
            if made := await self._publisher.make(draft, self._matcher, is_open=is_open):
                self._found = draft
                return made
            if await self._find():  # another program was faster
                async for each in stored_inputs(draft, is_keyed=self._wanted.is_keyed):
                    await self._matcher.add_inputs([each])
                await self._matcher.end()
        return None

    async def _find(self) -> bool:
        """Whether there is a batch of this name, whose units are those of the inputs then."""
        name = self._wanted.name
        while found := await self._batches.find(name):
            records = BatchRecords(self._client, found[0])
            with suppress(JobDeleted):
                if self._key is not None:
                    await self._publisher.check_before_keys(records)
                    await add_keys(records, self._key, self._listed)
                matcher = InputMatcher(
                    records,
                    is_keyed=self._wanted.is_keyed,
                    name=name,
                    has_other_python=await has_other_python(records),
                )
                await matcher.begin()
                _, spec = await records.read_spec()  # otherwise some units may have been missing
                matcher.follow(spec)
                self._found, self._matcher = records, matcher
                return True
        return False

    async def _start_coordinator(self) -> None:
        if self._cluster:
            await start_job_coordinator(self._cluster, self._wanted.job)

    async def _wait_for(self, records: BatchRecords) -> None:
        if self._cluster:
            await Waiter(self._client, self._cluster, records.id, self._wanted).started()
