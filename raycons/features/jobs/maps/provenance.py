"""Which version of a batch's function has computed which of its results.

raycons/batches/data/ID/code    the present version, and the units that earlier ones have answered

A result is of the present version unless the record lists it. A change has two steps:

1. `map` writes the spec and marks the record as changing, in one transaction. Each store of
   a worker requires the revision of an unchanging record, so no result is stored from then on.
2. `finish_code_change` removes the failures of other versions, and for `if_changed="redo"` their
   results. It lists the rest under the previous version, and clears the mark. A worker of an
   earlier version then drops its results. Checkpoints name their version; they are fenced and
   removed in the same way.

Programs, schedulers and workers all do the second step if they find the mark. It is idempotent, and
each of its writes requires the marked record. So any of them can die in it, or come late.

A batch of a release without this record has the version that `BatchSpec.source` names. Workers of
such a release ignore the record: their scheduler ends them when the function's text changes.
"""

import zlib
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from hashlib import blake2b
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from raycons.errors import BadArgument, JobDeleted
from raycons.features.jobs.maps.core.bitmaps import PAGE, DoneBitmap, bitmap_of
from raycons.features.jobs.maps.core.execution import StoreResults, UnitResult, store_effect_for
from raycons.features.jobs.maps.failures import remove_results
from raycons.features.jobs.maps.storage.checkpoint_records import Checkpoint
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.result_records import PageState
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.features.jobs.maps.storage.spec import BatchSpec, InputsReplaced, digests_agree
from raycons.features.kv.transactions import Condition, Step
from raycons.runtime.serialization.bytecode import PYTHON, check_python
from raycons.runtime.user_code.parts import Parts

IfChanged = Literal["keep", "redo", "raise"]

NAMED = "version="  # begins the `source` of a version that the user has named; it has no digests
MAX_NAMES = 5  # of edited parts, in an error


class CodeChanged(Exception):
    """The batch has another function than this worker has loaded."""


class CodeVersion(msgspec.Struct, frozen=True):
    """A version of the function."""

    source: str  # see `BatchSpec`
    fingerprint: str = ""
    data_fingerprint: str = ""
    python: str = ""  # that has computed the fingerprints; "": there are none
    modules_fingerprint: str = ""  # "": an earlier release has stored the version
    parts: bytes = b""  # the digests of `BatchSpec.parts`, which only name what differs

    @classmethod
    def of(cls, spec: BatchSpec) -> CodeVersion:
        """The version that this program wants to store."""
        python = PYTHON if spec.fingerprint else ""
        digests = spec.fingerprint, spec.data_fingerprint, python, spec.modules_fingerprint
        return cls(spec.source, *digests, b"".join(digest for _, digest in spec.parts))

    @property
    def label(self) -> str:
        """A short name for people; "": the version is unknown."""
        if self == _UNKNOWN:
            return ""
        if self.source.startswith(NAMED):
            return self.source.removeprefix(NAMED)
        digests = self.source, self.fingerprint, self.modules_fingerprint
        return blake2b(msgspec.msgpack.encode(digests), digest_size=4).hexdigest()

    def matches(self, other: CodeVersion) -> bool:
        """Whether both are the same code, as far as their digests can be compared."""
        if not self.python or not other.python:
            return self.source == other.source
        if self.python != other.python:
            return (self.source, self.data_fingerprint) == (other.source, other.data_fingerprint)
        has_same_modules = digests_agree(self.modules_fingerprint, other.modules_fingerprint)
        return self.fingerprint == other.fingerprint and has_same_modules


_UNKNOWN = CodeVersion("unknown")


def changed_code_error(
    counted: str, wanted: CodeVersion, parts: Parts, versions: Iterable[CodeVersion]
) -> BadArgument:
    """The error of `if_changed="raise"`. `counted` says how many results other `versions` have."""
    old = [each for each in versions if not each.matches(wanted)]
    stored = [each.parts for each in old if each.parts and each.python == PYTHON]
    names = [name for name, digest in parts if any(digest not in each for each in stored)]
    if any(each.startswith(NAMED) for each in (wanted.source, *(it.source for it in old))):
        names.insert(0, NAMED)
    listed = ", ".join(names[:MAX_NAMES]) + ", ..." * (len(names) > MAX_NAMES)
    remedy = 'Pass if_changed="redo" to recompute them, or if_changed="keep" to use them'
    if not wanted.source.startswith(NAMED):
        remedy += '. If a value differs in every run, also pass version="1" to compare only that'
    return BadArgument(f"{counted}{f' (it differs in {listed})' * bool(names)}. {remedy}")


class _VersionRecord(msgspec.Struct, frozen=True):
    present: CodeVersion
    earlier: bytes = b""  # a list of `_EarlierResults`, compressed and packed
    previous: CodeVersion | None = None  # marks a change: unlisted results are of this version
    redo: bool = False  # the change removes the results of other versions
    pythons: frozenset[str] = frozenset({""})  # of all programs that have started it; "": unknown


class _EarlierResults(msgspec.Struct, frozen=True):
    version: CodeVersion
    revision: int  # of the change that has ended it; a later `retry` removes its failures
    pages: dict[int, bytes]  # see `DoneBitmap.encode`


class _VersionState(NamedTuple):
    revision: int  # of the record; 0: there is none
    record: _VersionRecord
    described_at: int  # the revision of the spec
    description: BatchSpec


class StaleResultCount(NamedTuple):
    """How many inputs have a result or a checkpoint of other code."""

    results: int = 0
    failures: int = 0  # which a change removes, whatever `if_changed` is
    checkpoints: int = 0

    def without_failures(self) -> StaleResultCount:
        """What `if_changed` decides about."""
        return self._replace(failures=0)

    def describe(self, name: str) -> str:
        """The counts as text, for the batch of this name.

        >>> print(StaleResultCount(1200).describe("a"))
        the function of job 'a' has changed: a different version computed 1,200 results
        """
        counts = zip(self, ("result", "failure", "checkpoint"), strict=True)
        counted = " and ".join(f"{n:,} {what}{'s' * (n > 1)}" for n, what in counts if n)
        return f"the function of job {name!r} has changed: a different version computed {counted}"


async def store_first_version(draft: BatchRecords, spec: BatchSpec) -> None:
    """Store the version of a new batch."""
    record = _VersionRecord(CodeVersion.of(spec), pythons=frozenset({PYTHON}))
    await draft.put_first_code(msgspec.msgpack.encode(record))


async def has_other_python(records: BatchRecords) -> bool:
    """Whether another version of Python may have stored some of a batch's inputs."""
    _, data = await records.code_record()
    return data is None or msgspec.msgpack.decode(data, type=_VersionRecord).pythons != {PYTHON}


async def check_stored_python(records: BatchRecords) -> None:
    """Raise PythonMismatch if only other versions of Python have stored a batch's function."""
    _, data = await records.code_record()
    pythons = {""} if data is None else msgspec.msgpack.decode(data, type=_VersionRecord).pythons
    if not pythons & {"", PYTHON}:
        check_python(max(pythons))


class Provenance:
    """The versions of a batch's results, at a moment without a change."""

    def __init__(
        self, records: BatchRecords, state: _VersionState, earlier: list[_EarlierResults]
    ) -> None:
        self.description = state.description
        self._records = records
        self._state = state
        self._earlier = earlier
        # An earlier release has stored another function, and nothing shows which results are its.
        is_bypassed = state.record.present.source != state.description.source
        self._present = _UNKNOWN if is_bypassed else state.record.present

    @classmethod
    async def read(cls, records: BatchRecords) -> Provenance:
        """Finish a change, and read the record. Raises JobDeleted."""
        while True:
            state = await finish_code_change(records)
            with suppress(JobDeleted):  # another change has just replaced the list
                return cls(records, state, await _earlier_results(records, state))

    @classmethod
    async def unless_changing(cls, records: BatchRecords) -> Provenance | None:
        """As `read`, but it writes nothing; None: a change has not ended."""
        with suppress(JobDeleted):  # or a change has just replaced the list
            if (state := await _read(records)).record.previous is None:
                return cls(records, state, await _earlier_results(records, state))
        return None

    async def count_stale(
        self, wanted: CodeVersion, selection: UnitSelection, if_changed: IfChanged = "keep"
    ) -> StaleResultCount:
        """Count the selected results of other versions, and checkpoints unless they are kept."""
        stale = await self._count_stale_results(wanted, selection)
        if if_changed == "keep":
            return stale
        units = await _stale_checkpoints(self._records, wanted, selection)
        return stale._replace(checkpoints=len(units))

    async def _count_stale_results(
        self, wanted: CodeVersion, selection: UnitSelection
    ) -> StaleResultCount:
        if self._present.matches(wanted) and not self._earlier:
            return StaleResultCount()
        pages = await self._records.results.pages()
        listed = _with_unlisted_results(self._earlier, pages, self._present, self._state)
        stale = _units([each for each in listed if not each.version.matches(wanted)], pages)
        selected = [(each, selection.pages.get(page, 0)) for page, each in stale.items()]
        results = sum((each.recorded & units).bit_count() for each, units in selected)
        failures = sum((each.failed & units).bit_count() for each, units in selected)
        return StaleResultCount(results - failures, failures)

    def versions(self) -> list[CodeVersion]:
        """All versions that may have results."""
        return [self._present, *(each.version for each in self._earlier)]

    def versions_in(self, page: int) -> Callable[[int], CodeVersion]:
        """What returns the version that has computed the stored result of a unit of this page."""
        listed = [
            (DoneBitmap.decode(each.pages[page]).recorded, each.version)
            for each in self._earlier
            if page in each.pages
        ]
        present = self._present
        return lambda unit: next((it for units, it in listed if units >> unit % PAGE & 1), present)

    def version_of(self, unit: int) -> CodeVersion:
        """The version that has computed the result of a unit, or that will."""
        return self.versions_in(unit // PAGE)(unit)

    def is_present(self, version: CodeVersion) -> bool:
        """Whether this version runs the units without a result."""
        return self._present.matches(version)

    async def replace(self, spec: BatchSpec, *, redo: bool) -> bool:
        """Store a spec with its version; returns False if another one was stored since.

        The failures of other versions run again, and with `redo` their selected results.
        """
        state, wanted = self._state, CodeVersion.of(spec)
        record = replace(state.record, present=wanted, pythons=state.record.pythons | {PYTHON})
        if redo or not self.is_present(wanted) or self._lists_failures():
            record = replace(record, previous=self._present, redo=redo)
            spec = replace(spec, redone=state.described_at)
        if record == state.record and spec == state.description:
            return True
        return await self._records.put_code(
            None if record == state.record else msgspec.msgpack.encode(record),
            state.revision,
            spec,
            state.described_at,
        )

    async def store_copies(
        self, page: int, version: CodeVersion, results: Mapping[int, UnitResult]
    ) -> int:
        """Store results that this version has computed for other units, by offset in the page.

        Returns how many it has stored: none for units with a result, or after a change of the code.
        """
        records, state = self._records, self._state
        before = await records.results.page(page)
        while left := {
            at: it for at, it in results.items() if not before.bitmap.recorded >> at & 1
        }:
            record, listed, steps = state.record, self._earlier, []
            if not self.is_present(version):
                pages = {page: DoneBitmap(bitmap_of(left)).encode()}
                listed = [*listed, _EarlierResults(version, state.revision, pages)]
                record = replace(record, earlier=await _pack_earlier(records, listed))
                steps.append(records.code_update(msgspec.msgpack.encode(record)))
            change = store_effect_for(page, before.bitmap, left)
            conditions = [records.has_code(state.revision)]
            is_stored, now = await records.results.store(page, before, change, conditions, steps)
            if steps:
                await records.delete_large((state.record if is_stored else record).earlier)
            if is_stored and steps:
                self._state = state._replace(revision=now.revision, record=record)
                self._earlier = listed
            if is_stored or now == before:
                return len(left) if is_stored else 0
            before = now
        return 0

    def _lists_failures(self) -> bool:
        """Whether an earlier release has finished the last change, and has kept the failures."""
        pages = (page for each in self._earlier for page in each.pages.values())
        return any(DoneBitmap.decode(page).failed for page in pages)


class CodeVersionFence:
    """Lets a worker store results only while the function that it has loaded is the present one."""

    def __init__(self, records: BatchRecords) -> None:
        self._records = records
        self._version: CodeVersion | None = None  # None: it has loaded nothing
        self._revision = 0  # of the record

    @property
    def version(self) -> CodeVersion:
        """That of the function which the worker has loaded."""
        return self._version or _UNKNOWN

    async def function(self) -> tuple[str, bytes]:
        while True:
            state = await finish_code_change(self._records)
            function = await self._records.function()
            if (await self._records.code_record())[0] == state.revision:
                self._version, self._revision = state.record.present, state.revision
                return function

    async def store(
        self, page: int, before: PageState, change: StoreResults, steps: Iterable[Step] = ()
    ) -> tuple[bool, PageState]:
        """See `ResultRecords.store`; also raises CodeChanged."""
        results = self._records.results
        is_stored, now = await results.store(page, before, change, self._conditions(), steps)
        if is_stored or now != before:  # otherwise the page was not the reason
            return is_stored, now
        await self._renew()
        return False, await results.page(page)

    async def save(self, unit: int, checkpoint: Checkpoint, revision: int) -> bool:
        """See `CheckpointRecords.put`; also raises CodeChanged."""
        if await self._records.checkpoints.put(unit, checkpoint, revision, *self._conditions()):
            return True
        await self._renew()
        return False

    def _conditions(self) -> list[Condition]:
        return [] if self._version is None else [self._records.has_code(self._revision)]

    async def _renew(self) -> None:
        state = await finish_code_change(self._records)
        if self._version is not None and not self._version.matches(state.record.present):
            raise CodeChanged("the function has changed")
        self._revision = state.revision


async def finish_code_change(records: BatchRecords) -> _VersionState:
    """Finish the change of a batch's function, if one has begun. Raises JobDeleted."""
    while (state := await _read(records)).record.previous is not None:
        # Another process was faster; or `_read` raises it again.
        with suppress(JobDeleted, InputsReplaced):
            await _finish(records, state, state.record.previous)
    return state


async def _read(records: BatchRecords) -> _VersionState:
    """The record and the spec, as they were at one moment."""
    while True:
        revision, data = await records.code_record()
        described_at, spec = await records.read_spec()
        if (await records.code_record())[0] == revision:
            record = _VersionRecord(CodeVersion(spec.source))
            if data is not None:
                record = msgspec.msgpack.decode(data, type=_VersionRecord)
            return _VersionState(revision, record, described_at, spec)


async def _finish(records: BatchRecords, state: _VersionState, previous: CodeVersion) -> None:
    present, pages = state.record.present, await records.results.pages()
    listed = _with_unlisted_results(await _earlier_results(records, state), pages, previous, state)
    listed = [each for each in listed if not each.version.matches(present)]
    redone = UnitSelection([])
    if state.record.redo:
        redone = await records.selection(state.description)
        for unit in await _stale_checkpoints(records, present, redone):
            await records.checkpoints.delete(unit, records.has_code(state.revision))
    if outdated := _outdated_units(listed, pages, redone):
        for page, units in outdated.items():
            await remove_results(records, page, units, records.has_code(state.revision))
        # A `retry` may have split a record meanwhile, whose parts were then passed over.
        if _outdated_units(listed, await records.results.pages(), redone):
            return
    listed = [_without(_without_failures(each), redone.pages) for each in listed]
    listed = [each for each in listed if each.pages]
    earlier = await _pack_earlier(records, listed)
    # The spec again: its scheduler, of any release, then looks for units without a result.
    is_done = await records.put_code(
        msgspec.msgpack.encode(_VersionRecord(present, earlier, pythons=state.record.pythons)),
        state.revision,
        state.description,
        state.described_at,
    )
    await records.delete_large(state.record.earlier if is_done else earlier)


async def _pack_earlier(records: BatchRecords, listed: list[_EarlierResults]) -> bytes:
    data = zlib.compress(msgspec.msgpack.encode(listed))
    return await records.pack_separately(data) if listed else b""


def _outdated_units(
    listed: list[_EarlierResults], pages: Mapping[int, DoneBitmap], redone: UnitSelection
) -> dict[int, int]:
    """The listed units that have failed, or that are `redone`, by page."""
    return {
        page: units
        for page, stale in _units(listed, pages).items()
        if (units := stale.failed | stale.recorded & redone.pages.get(page, 0))
    }


async def _stale_checkpoints(
    records: BatchRecords, wanted: CodeVersion, selection: UnitSelection
) -> list[int]:
    """The selected units whose checkpoint another version has saved."""
    return [
        unit
        async for unit, checkpoint in records.checkpoints.scan()
        if unit in selection
        and not msgspec.msgpack.decode(checkpoint.version, type=CodeVersion).matches(wanted)
    ]


async def _earlier_results(records: BatchRecords, state: _VersionState) -> list[_EarlierResults]:
    """The listed results, without the failures that were retried since."""
    if not state.record.earlier:
        return []
    data = zlib.decompress(await records.unpack(state.record.earlier))
    listed = msgspec.msgpack.decode(data, type=list[_EarlierResults])
    retried = state.description.retried
    return [_without_failures(each) if each.revision <= retried else each for each in listed]


def _with_unlisted_results(
    listed: list[_EarlierResults],
    pages: Mapping[int, DoneBitmap],
    version: CodeVersion,
    state: _VersionState,
) -> list[_EarlierResults]:
    """The list, with all results that it lacks under this version."""
    everything = _EarlierResults(
        version, state.revision, {n: each.encode() for n, each in pages.items()}
    )
    known = {page: each.recorded for page, each in _units(listed, pages).items()}
    return [*listed, _without(everything, known)]


def _units(listed: list[_EarlierResults], pages: Mapping[int, DoneBitmap]) -> dict[int, DoneBitmap]:
    """The listed results that the pages still have."""
    found = dict.fromkeys(pages, 0)
    for each in listed:
        for page in each.pages.keys() & pages.keys():
            then, now = DoneBitmap.decode(each.pages[page]), pages[page]
            found[page] |= then.recorded & now.recorded & ~(then.failed ^ now.failed)
    return {page: DoneBitmap(units, units & pages[page].failed) for page, units in found.items()}


def _without(earlier: _EarlierResults, units: Mapping[int, int]) -> _EarlierResults:
    left = {
        page: DoneBitmap(*(each & ~units.get(page, 0) for each in DoneBitmap.decode(data)))
        for page, data in earlier.pages.items()
    }
    return replace(earlier, pages={n: each.encode() for n, each in left.items() if each.recorded})


def _without_failures(earlier: _EarlierResults) -> _EarlierResults:
    failed = {page: DoneBitmap.decode(units).failed for page, units in earlier.pages.items()}
    return _without(earlier, failed)
