"""Finds the unit of each input in a batch, and adds units for new inputs."""

from array import array
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple

from raycons.errors import BadArgument
from raycons.features.jobs.maps.core.bitmaps import PAGE
from raycons.features.jobs.maps.inputs.digests import (
    DIGEST_BYTES,
    DigestedInput,
    InputDigests,
    digests_of,
    split_digests,
)
from raycons.features.jobs.maps.inputs.equality import first_difference, is_same
from raycons.features.jobs.maps.storage.encoding import MAX_RECORDS, encode_keys
from raycons.features.jobs.maps.storage.input_records import KeysAdded
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection, encode, encode_first
from raycons.features.jobs.maps.storage.spec import BatchSpec, refusal
from raycons.runtime.client.calling_thread import in_calling_thread
from raycons.runtime.serialization.bytecode import with_python_version
from raycons.runtime.serialization.pickles import loads
from raycons.util.formatting import brief

MAX_BUFFERED_BYTES = 4 << 20  # of inputs that wait in memory for the next write

_THIS_PYTHON = with_python_version(b"")


class _NewInput(NamedTuple):
    """An input without a unit."""

    position: int  # in the list
    input: DigestedInput
    packed: bytes


async def stored_inputs(records: BatchRecords, *, is_keyed: bool) -> AsyncIterator[DigestedInput]:
    """The inputs of all units of a batch."""
    unit = 0
    async for digests in records.inputs.digests(0):
        _, inputs = await records.inputs.stored_with(unit)
        input_digests = split_digests(digests, is_keyed=is_keyed)
        keys = await records.inputs.keys(unit) or [None] * len(inputs)
        for (content, key), packed, plain_key in zip(input_digests, inputs, keys, strict=True):
            yield DigestedInput(key, content, await records.unpack(packed), plain_key)
        unit += len(inputs)


class InputMatcher:
    """Takes a list of inputs.

    An input is known by its key, or else by its position, and by its content. So its unit has never
    had another input, and no result that belongs to one.
    """

    def __init__(
        self,
        records: BatchRecords,
        *,
        is_keyed: bool,
        name: str = "",
        has_other_python: bool = False,
    ) -> None:
        """`name` is that of the batch, for errors.

        With `has_other_python`, stored inputs may hold bytecode that the workers cannot load.
        """
        self._has_other_python = has_other_python
        self._renewed: dict[int, bytes] = {}  # packed inputs with this Python's bytecode, by unit
        self.units = array("Q")  # of the inputs so far
        self._records = records
        self.added = (0, 0)  # the first unit that it has stored, and the one after the last
        self.stored: list[tuple[int, int]] = []  # chains of the units that it has stored
        self.changed = 0  # how many of these have the key of an earlier unit
        self._first_change: tuple[int, int, int] | None = None  # position, earlier unit, unit
        self._name = name
        self._max_keys_bytes = MAX_RECORDS * records.record_bytes
        self._is_keyed = is_keyed
        self._length: int | None = None  # of a list without keys that is whole
        self._input_digests = InputDigests(is_keyed=is_keyed)
        self._new: list[_NewInput] = []
        self._new_bytes = 0  # in their record
        self._held_bytes = 0  # in memory, with those that are stored apart
        self._read: tuple[int, list[bytes]] = 0, []  # the last inputs that were compared

    @property
    def total(self) -> int:
        """The number of stored units, as far as it has seen them."""
        return self._input_digests.total

    def selection(self) -> UnitSelection:
        """The units of the inputs so far, after `end`."""
        stored = encode(self.units) if self._is_keyed else encode_first(len(self.units))
        return UnitSelection.decode(stored)

    def follow(self, spec: BatchSpec) -> None:
        """The batch has this spec now."""
        if spec.is_keyed and not self._is_keyed:
            raise self._has_keys()
        if not (spec.is_keyed or spec.is_open):
            self._length = spec.total

    async def begin(self) -> None:
        """Learn which units the batch has; repeat this for those that other programs add."""
        async for digests in self._records.inputs.digests(self._input_digests.total):
            self._input_digests.add(digests)

    async def add_inputs(self, inputs: Iterable[DigestedInput]) -> None:
        """Take the next inputs; without keys, raises BadArgument if the batch has others."""
        inputs = [*inputs]
        same = await self._same_in_other_bytes(inputs)
        for each in inputs:
            position = len(self.units)
            if self._length is not None and position >= self._length:
                raise await self._too_many(each.pickled)
            unit = same[position] if position in same else await self._find(each, position)
            self.units.append(0 if unit is None else unit)
            if unit is None:
                await self._add(each, position)
            elif self._has_other_python:
                await self._restore_pickle(unit, each.pickled)
        await self._records.inputs.replace(self._renewed)
        self._renewed = {}

    async def end(self) -> None:
        """Store the new inputs that were taken."""
        while self._new:
            if not await self._store_new():
                await self._rematch()
        self._new_bytes = self._held_bytes = 0

    async def check_whole(self, spec: BatchSpec) -> None:
        """Raise BadArgument unless the inputs so far can be the whole list of this batch."""
        self.follow(spec)
        count, total = len(self.units), spec.total
        if self._length is not None and count > total:
            raise await self._too_many(await self._stored_input(total))
        if not self._is_keyed and count < total:
            was = await in_calling_thread(_display, await self._stored_input(count))
            so_far = " so far" if spec.is_open else ""
            raise self._differs(f"it has {total} inputs{so_far}, and {was} is now missing")

    async def describe_first_change(self) -> str:
        """How the first changed input differs from the last one with its key; "": there is none."""
        if self._first_change is None:
            return ""
        position, *units = self._first_change
        old, new = [await self._stored_input(unit) for unit in units]
        return f"input {position} {await in_calling_thread(_describe_change, old, new)}"

    async def _store_new(self) -> bool:
        """Returns False if another program has stored units that this one must compare first."""
        first = self._input_digests.total
        if not self._is_keyed and self._new[0].position != first:
            return False
        digests = digests_of([each.input for each in self._new])
        packed = [each.packed for each in self._new]
        keys = None
        if self._is_keyed:
            keys = encode_keys([each.input.plain_key for each in self._new], self._max_keys_bytes)
        try:
            if not await self._records.inputs.add(first, packed, digests, keys):
                return False
        except KeysAdded:
            raise self._has_keys() from None
        for unit, each in enumerate(self._new, first):
            self.units[each.position] = unit
            if earlier := self._input_digests.candidates(each.input.key, each.position):
                self.changed += 1
                self._first_change = self._first_change or (each.position, earlier[-1], unit)
        self.stored.append((first, len(self._new)))
        self._input_digests.add(digests)
        self.added = self.added[0] if any(self.added) else first, self._input_digests.total
        self._new = []
        return True

    async def _add(self, new: DigestedInput, position: int) -> None:
        packed = await self._records.pack(new.pickled)
        size_bytes = len(packed) + 2 * DIGEST_BYTES
        is_full = self._new_bytes + size_bytes > self._records.record_bytes
        if is_full or len(self._new) == PAGE or self._held_bytes > MAX_BUFFERED_BYTES:
            await self.end()
        self._new.append(_NewInput(position, new, packed))
        self._new_bytes += size_bytes
        self._held_bytes += len(new.pickled)

    async def _restore_pickle(self, unit: int, pickled: bytes) -> None:
        """Store an input again if another Python has pickled the classes in it."""
        if _THIS_PYTHON in pickled and _THIS_PYTHON not in await self._stored_input(unit):
            self._renewed[unit] = await self._records.pack(pickled)

    async def _rematch(self) -> None:
        """Another program has added inputs, which may be the same."""
        await self.begin()
        left = []
        for each in self._new:
            unit = await self._find(each.input, each.position)
            if unit is None:
                left.append(each)
            else:
                self.units[each.position] = unit
        self._new = left

    async def _same_in_other_bytes(self, inputs: Sequence[DigestedInput]) -> dict[int, int]:
        """The units of some of the next inputs, by position, for one use of the calling thread.

        `_find` would use it for each input whose pickle differs from run to run, as a set's does.
        """
        digests, size_bytes = self._input_digests, 0
        pairs: list[tuple[int, int, bytes, bytes]] = []
        for position, each in enumerate(inputs, len(self.units)):
            units = digests.candidates(each.key, position)
            if len(units) == 1 and not digests.has(units[0], each.content):
                stored = await self._stored_input(units[0])
                pairs.append((position, units[0], stored, each.pickled))
                if (size_bytes := size_bytes + len(stored)) > MAX_BUFFERED_BYTES:
                    break
        same = ((position, unit) for position, unit, old, new in pairs if _is_same(old, new))
        return await in_calling_thread(dict, same) if pairs else {}

    async def _find(self, wanted: DigestedInput, position: int) -> int | None:
        """The unit with this input; raises BadArgument if another one has its position."""
        candidates = self._input_digests.candidates(wanted.key, position)
        for unit in candidates:
            if self._input_digests.has(unit, wanted.content):
                return unit
        for unit in reversed(candidates):  # the same content may have other bytes in another run
            if await in_calling_thread(_is_same, await self._stored_input(unit), wanted.pickled):
                return unit
        if candidates and not self._is_keyed:
            old = await self._stored_input(position)
            change = await in_calling_thread(_describe_change, old, wanted.pickled)
            raise self._differs(f"its input {position} {change}")
        return None

    async def _stored_input(self, unit: int) -> bytes:
        first, inputs = self._read
        if not first <= unit < first + len(inputs):
            self._read = first, inputs = await self._records.inputs.stored_with(unit)
        return await self._records.unpack(inputs[unit - first])

    async def _too_many(self, pickled: bytes) -> BadArgument:
        surplus = await in_calling_thread(_display, pickled)
        return self._differs(f"it has {self._length} inputs, and {surplus} comes after them")

    def _differs(self, difference: str) -> BadArgument:
        return refusal(self._name, f"was started with different inputs: {difference}")

    def _has_keys(self) -> BadArgument:
        return refusal(self._name, "was started with key=, so pass it again")


def _is_same(old: bytes, new: bytes) -> bool:
    try:
        return is_same(loads(old), loads(new))
    except Exception:  # noqa: BLE001  its class has changed, for example
        return False


def _describe_change(old: bytes, new: bytes) -> str:
    """How an input has changed, at the first position where it has."""
    with suppress(Exception):  # as above
        if found := first_difference(loads(old), loads(new)):
            position = f"differs at {found.path}, which " if found.path else ""
            return f"{position}was {found.left} and is {found.right}"
    return f"was {_display(old)} and is {_display(new)}"


def _display(pickled: bytes) -> str:
    try:
        return brief(loads(pickled))
    except Exception as error:  # noqa: BLE001  as above
        return f"one that can no longer be loaded ({error!r})"
