"""Stores the spec of a batch for one `map`: while its inputs arrive, and at their end.

    make    gives a new batch its name, with the inputs so far or with all of them
    grow    lets the units run that were added since
    seal    makes the inputs the present ones

Rules of this file
- A batch is *open* until a program has read its first list of inputs to the end. It then consists
  of all stored units, and without keys each program must bring at least these.
- Later lists, with keys, replace the selection only at their end. Their new units run `ahead` of
  that. So a program that dies while it reads leaves the earlier list whole.
- The first write of a `map` stores its function and options, ends a pause, and retries the units
  that failed with transient errors. Later ones respect a pause or a cancel.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from raycons.errors import BadArgument, JobDeleted
from raycons.features.jobs.maps.failures import (
    begin_retry,
    end_of_reruns,
    finish_retry,
    transient_failures,
)
from raycons.features.jobs.maps.inputs.matching import InputMatcher
from raycons.features.jobs.maps.liveness import check_not_stopped
from raycons.features.jobs.maps.progress import progress_of
from raycons.features.jobs.maps.provenance import (
    CodeVersion,
    IfChanged,
    Provenance,
    StaleResultCount,
    changed_code_error,
    store_first_version,
)
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.records import BatchRecords, Throughput, inline_value
from raycons.features.jobs.maps.storage.selection import UnitSelection, encode, encode_first
from raycons.features.jobs.maps.storage.spec import BatchSpec, in_same_ray
from raycons.runtime.client.shell import AsyncClient


class Publisher:
    """Writes the spec that one `map` wants."""

    def __init__(
        self,
        client: AsyncClient,
        wanted: BatchSpec,
        function: bytes,
        if_changed: IfChanged,
        start_coordinator: Callable[[], Awaitable[None]],
    ) -> None:
        """`start_coordinator` is called before a spec names `wanted.job`, and there is work."""
        self.stale = StaleResultCount()  # what the batch keeps of other code, for these inputs
        self.has_begun = False  # whether the batch has this function and these options
        self._batches = BatchCatalog(client)
        self._wanted = wanted
        self._function = function
        self._if_changed = if_changed
        self._start_coordinator = start_coordinator
        self._waits_for_end = False
        self._is_retrying: bool | None = None  # None: it has not looked for transient failures
        self._retried_below = 0  # see `BatchSpec`

    async def make(
        self, draft: BatchRecords, matcher: InputMatcher, *, is_open: bool
    ) -> BatchSpec | None:
        """Make a batch of a draft; returns None if another one has the name."""
        await draft.put_throughput(Throughput())
        await store_first_version(draft, self._wanted)
        spec = await self._with_function(draft, None)
        if is_open:
            spec = _grown(matcher, replace(spec, is_open=True))
        else:
            spec = await _with_inputs(draft, matcher, spec)
        await self._start_coordinator()
        self.has_begun = await self._batches.commit_draft(draft, spec)
        return spec if self.has_begun else None

    async def grow(self, records: BatchRecords, matcher: InputMatcher) -> None:
        """Let the stored units run; raises JobCancelled, JobPaused and JobDeleted."""
        while not (self.has_begun or self._waits_for_end):
            await self._begin(records, matcher)
        if self.has_begun:
            spec = await records.update_spec(partial(_grown, matcher))
            await check_not_stopped(records, spec)
            matcher.follow(spec)

    async def seal(self, records: BatchRecords, matcher: InputMatcher) -> BatchSpec:
        """Use the present inputs, function and options; raises BadArgument if they are refused."""
        version, selection = CodeVersion.of(self._wanted), matcher.selection()
        sealed, is_stored = self._wanted, False
        # Count again after the change: workers of the previous function store results until then.
        while True:
            provenance = await Provenance.read(records)
            stale = await provenance.count_stale(version, selection, self._if_changed)
            self.stale, before = stale.without_failures(), provenance.description
            if any(self.stale) and self._if_changed == "raise":
                raise self._has_stale(provenance)
            redo = any(self.stale) and self._if_changed == "redo"
            runs_again = redo or stale.failures > 0
            # A later program may have brought its own function, whose failures are not ours to end.
            if is_stored and not (redo or (runs_again and provenance.is_present(version))):
                if self._is_retrying:
                    await finish_retry(records)
                return sealed
            await matcher.check_whole(before)
            runs_again |= await self._retry_transient(records, selection)
            sealed = await _with_inputs(
                records, matcher, await self._with_function(records, before)
            )
            sealed = await self._in_job(records, before, sealed, None if runs_again else selection)
            sealed = replace(sealed, retried_below=0) if redo else sealed
            is_stored = await provenance.replace(sealed, redo=redo)
            await _drop_unused(records, before, sealed, is_stored=is_stored)

    async def check_before_keys(self, records: BatchRecords) -> None:
        """Raise BadArgument if `seal` would refuse a batch without keys: they cannot be removed."""
        if self._if_changed == "raise":
            provenance = await Provenance.read(records)
            everything = UnitSelection([(0, provenance.description.total)])
            stale = await provenance.count_stale(CodeVersion.of(self._wanted), everything, "raise")
            if any(stale.without_failures()) and not provenance.description.is_keyed:
                self.stale = stale.without_failures()
                raise self._has_stale(provenance)

    async def _begin(self, records: BatchRecords, matcher: InputMatcher) -> None:
        """Try to give an existing batch this function, before the end of the inputs."""
        provenance = await Provenance.read(records)
        if self._if_changed != "keep":  # only the whole list shows which results they are about
            stale = await provenance.count_stale(
                CodeVersion.of(self._wanted), UnitSelection([(0, matcher.total)]), self._if_changed
            )
            self._waits_for_end = any(stale.without_failures())
        if not self._waits_for_end:
            before = provenance.description
            matcher.follow(before)
            await self._retry_transient(records, UnitSelection([(0, matcher.total)]))
            spec = _grown(matcher, await self._with_function(records, before))
            spec = await self._in_job(records, before, spec, None)
            self.has_begun = await provenance.replace(spec, redo=False)
            await _drop_unused(records, before, spec, is_stored=self.has_begun)

    async def _retry_transient(self, records: BatchRecords, selection: UnitSelection) -> bool:
        """Call this before the spec is stored, or `max_failed` would pause the batch again."""
        if self._is_retrying is None and not (self.has_begun or self._wanted.has_rows):
            failed = await transient_failures(records, selection.units_in)
            self._is_retrying = bool(failed)
            if failed:
                self._retried_below = await end_of_reruns(records, selection, failed)
                await begin_retry(records, failed)
        return bool(self._is_retrying)

    async def _with_function(self, records: BatchRecords, before: BatchSpec | None) -> BatchSpec:
        """The wanted spec with its function, and with the inputs and the history of `before`."""
        spec = self._wanted
        if before is not None:
            kept = ["total", "selection", "is_open", "ahead", "retried", "redone"]
            kept += ["retried_groups"]
            kept += ["is_cancelled", "paused"] if self.has_begun else []
            kept += ["function", "program"] if before.code == spec.code else []
            spec = replace(spec, **{field: getattr(before, field) for field in kept})
            spec = replace(spec, retried_below=max(before.retried_below, self._retried_below))
            for group in self._wanted.retried_groups:
                spec = spec.retrying_group(*group)
        if not spec.function:
            spec = replace(spec, function=await records.pack_separately(self._function))
        return spec

    async def _in_job(
        self,
        records: BatchRecords,
        before: BatchSpec,
        spec: BatchSpec,
        selection: UnitSelection | None,
    ) -> BatchSpec:
        """The spec with the Ray job for its units: this program's, if that interrupts none.

        `selection` has the units that are wanted; None: some of them have no result.
        """
        if not (selection is None or spec.last_step or await records.results.missing(selection)):
            return replace(spec, job=before.job)
        is_mended = spec.has_other_workers(before) or spec.has_other_code(before)
        if not is_mended and await runs_elsewhere(records, before, spec.job):
            return replace(spec, job=before.job)
        await self._start_coordinator()
        return spec

    def _has_stale(self, provenance: Provenance) -> BadArgument:
        spec, counted = self._wanted, self.stale.describe(self._wanted.name)
        return changed_code_error(counted, CodeVersion.of(spec), spec.parts, provenance.versions())


async def runs_elsewhere(records: BatchRecords, spec: BatchSpec, job: str) -> bool:
    """Whether units of a batch may be running in another job of this Ray."""
    if spec.job == job or not in_same_ray(spec.job, job):
        return False
    progress = await progress_of(records, await records.scheduled(spec))
    is_blocked = progress.trouble and progress.trouble != (await records.throughput()).stall
    return not (progress.finished or progress.cancelled or is_blocked)


def _grown(matcher: InputMatcher, spec: BatchSpec) -> BatchSpec:
    """The spec with the units that were stored so far."""
    if spec.is_open:
        total = max(spec.total, matcher.total)
        selection = inline_value(encode_first(total)) if spec.is_keyed else b""
        return replace(spec, total=total, selection=selection)
    if not spec.is_keyed:  # another program has sealed it
        return spec
    units = (*matcher.added, *spec.ahead) if any(spec.ahead) else matcher.added
    return replace(spec, ahead=(min(units), max(units)))


async def _with_inputs(records: BatchRecords, matcher: InputMatcher, spec: BatchSpec) -> BatchSpec:
    """The spec with the whole list of inputs."""
    spec = replace(spec, total=len(matcher.units), is_open=False, ahead=(0, 0))
    if not spec.is_keyed:
        return spec
    units = encode(matcher.units)
    with suppress(JobDeleted):  # another program has replaced the selection, or the batch is gone
        if spec.selection and await records.unpack(spec.selection) == units:
            return spec
    return replace(spec, selection=await records.pack_separately(units))


async def _drop_unused(
    records: BatchRecords, before: BatchSpec, spec: BatchSpec, *, is_stored: bool
) -> None:
    """Delete the long values of the one of these two that the batch does not have."""
    for old, new in ((before.selection, spec.selection), (before.function, spec.function)):
        if old != new:
            await records.delete_large(old if is_stored else new)
