"""Starts a batch, or finds the one of this name and takes its inputs as the present ones.

    starting = Starting(client, description, function, key)
    await starting.begin()
    for each in inputs:
        if starting.add(each): await starting.flush()
    id, description = await starting.end()
    await starting.close()

Without `key`, a list of other inputs is refused. With it, the inputs may change: new ones and those
with another content run, and the results are those of the present ones, in their order. Whatever
has run keeps its result until the batch is deleted: a shorter list only leaves results out, and the
next longer one has them again.

The function may change, too; `provenance` records which answers are of which version.

A new batch whose inputs were stored without coming to the end is dropped by `close`, or with the
program.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from hashlib import blake2b
from typing import Any

import msgspec

from raycons.batches.core.bitmaps import PAGE
from raycons.batches.inputs.digests import DigestedInput, InputHasher
from raycons.batches.inputs.intake import MAX_BUFFERED_BYTES, InputMatcher, stored_inputs
from raycons.batches.provenance import (
    CodeVersion,
    IfChanged,
    Provenance,
    StaleResultCount,
    has_other_python,
    store_first_version,
)
from raycons.batches.storage.catalogue import BatchCatalog
from raycons.batches.storage.records import BatchRecords, Throughput, inline_value
from raycons.batches.storage.selection import UnitSelection, encode
from raycons.batches.storage.spec import BatchSpec
from raycons.client.shell import AsyncClient
from raycons.errors import BadArgument, BatchDeleted, LeaseEnded
from raycons.locks.lease import AsyncLease

LEASE_S = 60.0  # a program that is silent for longer has to start again


class BatchStarter:
    """Stores the inputs of a new batch, or finds them in an existing one."""

    def __init__(
        self,
        client: AsyncClient,
        description: BatchSpec,
        function: bytes,
        key: Callable[[Any], object] | None = None,
        if_changed: IfChanged = "keep",
    ) -> None:
        """`description` lacks the number of inputs; see `cluster.map` for the last two."""
        self.stale = (
            StaleResultCount()
        )  # the answers of other code that the batch keeps for these inputs
        self._if_changed = if_changed
        self._batches = BatchCatalog(client)
        self._client = client
        self._wanted = msgspec.structs.replace(
            description,
            is_keyed=key is not None,
            code=int.from_bytes(blake2b(function, digest_size=7).digest()),
        )
        self._function = function
        self._recognition = InputHasher(key)
        self._added: list[DigestedInput] = []
        self._added_bytes = 0
        self._intake: InputMatcher
        self._found: BatchRecords | None = None
        self._lease: AsyncLease | None = None  # of the draft
        self._draft: BatchRecords | None = None

    async def begin(self) -> None:
        """Look for a batch of this name."""
        if await self._find():
            return
        self._lease = AsyncLease(self._client.coordinator.leases, LEASE_S, None)
        await self._lease.begin()
        self._draft = await self._batches.begin_draft(self._lease)
        self._intake = InputMatcher(self._draft, is_keyed=self._wanted.is_keyed)

    def add(self, value: Any) -> bool:
        """Add the next input as it is now; returns whether it is time for `flush`.

        This runs code of the user, so blocking programs call it in their own thread.
        """
        added = self._recognition.digest_input(value)
        self._added.append(added)
        self._added_bytes += len(added.pickled)
        return len(self._added) >= PAGE or self._added_bytes >= MAX_BUFFERED_BYTES

    async def flush(self) -> None:
        """Store the inputs that were added, or find them."""
        added, self._added, self._added_bytes = self._added, [], 0
        await self._intake.add_inputs(added)

    async def end(self) -> tuple[str, BatchSpec]:
        """All inputs were added. Returns the identity and the description of the batch.

        Raises BadArgument if there is a batch of this name with other inputs and no `key`, or with
        answers of other code and `if_changed="raise"`.
        """
        await self.flush()
        await self._intake.end()
        while self._found is None:
            assert self._draft is not None
            await self._draft.put_throughput(Throughput())
            await store_first_version(self._draft, self._wanted)
            made = await self._spec_with_inputs(self._draft)
            if await self._batches.commit_draft(self._draft, made):
                self._found = self._draft
                return self._draft.id, self._full_spec(made)
            if await self._find():  # another program was faster
                async for each in stored_inputs(self._draft, is_keyed=made.is_keyed):
                    await self._intake.add_inputs([each])
                await self._intake.end()
        if not self._wanted.is_keyed and (difference := await self._intake.first_missing()):
            raise self._changed_error(difference)
        return self._found.id, self._full_spec(await self._update_batch(self._found))

    async def close(self) -> None:
        """Delete what was stored without becoming a batch."""
        lease, self._lease = self._lease, None
        if lease is None:
            return
        with suppress(LeaseEnded):
            await lease.end()
        if self._found is not self._draft:
            await self._batches.delete_abandoned_drafts()

    async def _find(self) -> bool:
        """Whether there is a batch of this name, whose units are those of the inputs then."""
        found = await self._batches.find(self._wanted.name)
        if found is None:
            return False
        id, description = found
        is_keyed = description.is_keyed
        if is_keyed != self._wanted.is_keyed:
            has = "has" if is_keyed else "has no"
            raise self._refusal_error(f"{has} keys; start it as before, with or without key=")
        self._found = BatchRecords(self._client, id)
        refuse = None if is_keyed else self._changed_error
        is_mixed = await has_other_python(self._found)
        self._intake = InputMatcher(
            self._found, is_keyed=is_keyed, refuse=refuse, has_other_python=is_mixed
        )
        await self._intake.begin()
        with suppress(BatchDeleted):
            await self._found.read_spec()  # otherwise some units may have been missing
            return True
        self._found = None
        return await self._find()

    async def _update_batch(self, records: BatchRecords) -> BatchSpec:
        """Use the present inputs, function and options."""
        version, selection = (
            CodeVersion.of(self._wanted),
            UnitSelection.decode(encode(self._intake.units)),
        )
        renewed, is_stored = self._wanted, False
        # Count again after the change: workers of the previous function store answers until then.
        while True:
            provenance = await Provenance.read(records)
            self.stale, before = (
                await provenance.count_stale(version, selection),
                provenance.description,
            )
            if any(self.stale) and self._if_changed == "raise":
                raise self._has_stale()
            redo = any(self.stale) and self._if_changed == "redo"
            if is_stored and not redo:
                return renewed
            renewed = await self._spec_with_inputs(records, before)
            is_stored = await provenance.replace(renewed, redo=redo)
            for old, new in (
                (before.selection, renewed.selection),
                (before.function, renewed.function),
            ):
                if old != new:
                    await records.delete_large(old if is_stored else new)

    async def _spec_with_inputs(
        self, records: BatchRecords, before: BatchSpec | None = None
    ) -> BatchSpec:
        """The description with the present inputs."""
        wanted = msgspec.structs.replace(self._wanted, total=len(self._intake.units))
        if before is not None:
            wanted = msgspec.structs.replace(wanted, retried=before.retried, redone=before.redone)
        if before is not None and before.code == wanted.code:
            wanted = msgspec.structs.replace(
                wanted, function=before.function, program=before.program
            )
        else:
            function = await records.pack_separately(self._function)
            wanted = msgspec.structs.replace(wanted, function=function)
        if not wanted.is_keyed:
            return wanted
        units = encode(self._intake.units)
        with suppress(
            BatchDeleted
        ):  # another program has replaced the selection, or the batch is gone
            if before is not None and await records.unpack(before.selection) == units:
                return msgspec.structs.replace(wanted, selection=before.selection)
        return msgspec.structs.replace(wanted, selection=await records.pack_separately(units))

    def _full_spec(self, description: BatchSpec) -> BatchSpec:
        """See `BatchRecords.read_full_spec`."""
        if not description.is_keyed:
            return description
        selection = inline_value(encode(self._intake.units))
        return msgspec.structs.replace(description, selection=selection)

    def _has_stale(self) -> BadArgument:
        return BadArgument(
            f"{self.stale.describe(self._wanted.name)}. Choose another name, or pass "
            'if_changed="redo" to run these inputs again, or "keep" to accept them'
        )

    def _changed_error(self, difference: str) -> BadArgument:
        return self._refusal_error(f"began with other inputs: {difference}")

    def _refusal_error(self, reason: str) -> BadArgument:
        name = self._wanted.name
        return BadArgument(
            f"batch {name!r} {reason}. Choose another name, or delete it with its results: "
            f"cluster.batch({name!r}).delete(). Inputs that change need a key="
        )
