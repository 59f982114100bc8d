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

A new batch whose inputs were stored without coming to the end is dropped by `close`, or with the
program.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from hashlib import blake2b
from typing import Any

import msgspec

from raycons.batches.catalogue import Batches
from raycons.batches.description import Deleted, Description
from raycons.batches.intake import HELD_BYTES, Intake, stored_inputs
from raycons.batches.keys import Input, Recognition
from raycons.batches.records import BatchRecords, Pace, with_inlined
from raycons.batches.selection import encode
from raycons.batches.unitsets import PAGE
from raycons.client.holding import AsyncLease
from raycons.client.shell import AsyncClient
from raycons.errors import BadArgument, LeaseEnded

LEASE_S = 60.0  # a program that is silent for longer has to start again


class Starting:
    """Stores the inputs of a new batch, or finds them in an existing one."""

    def __init__(
        self,
        client: AsyncClient,
        description: Description,
        function: bytes,
        key: Callable[[Any], object] | None = None,
    ) -> None:
        """`description` lacks the number of inputs; `key` returns the key of an input."""
        self.is_other_source = False  # whether the function's text has changed since the last start
        self._batches = Batches(client)
        self._client = client
        self._wanted = msgspec.structs.replace(
            description,
            is_keyed=key is not None,
            code=int.from_bytes(blake2b(function, digest_size=7).digest()),
        )
        self._function = function
        self._recognition = Recognition(key)
        self._added: list[Input] = []
        self._added_bytes = 0
        self._intake: Intake
        self._found: BatchRecords | None = None
        self._lease: AsyncLease | None = None  # of the draft
        self._draft: BatchRecords | None = None

    async def begin(self) -> None:
        """Look for a batch of this name."""
        if await self._find():
            return
        self._lease = AsyncLease(self._client.coordinator.leases, LEASE_S, None)
        await self._lease.begin()
        self._draft = await self._batches.draft(self._lease)
        self._intake = Intake(self._draft, is_keyed=self._wanted.is_keyed)

    def add(self, value: Any) -> bool:
        """Add the next input as it is now; returns whether it is time for `flush`.

        This runs code of the user, so blocking programs call it in their own thread.
        """
        added = self._recognition.input(value)
        self._added.append(added)
        self._added_bytes += len(added.pickled)
        return len(self._added) >= PAGE or self._added_bytes >= HELD_BYTES

    async def flush(self) -> None:
        """Store the inputs that were added, or find them."""
        added, self._added, self._added_bytes = self._added, [], 0
        await self._intake.take(added)

    async def end(self) -> tuple[str, Description]:
        """All inputs were added. Returns the identity and the description of the batch.

        Raises BadArgument if there is a batch of this name with other inputs, and no `key`.
        """
        await self.flush()
        await self._intake.end()
        while self._found is None:
            assert self._draft is not None
            await self._draft.put_pace(Pace())
            made = await self._described(self._draft)
            if await self._batches.make(self._draft, made):
                self._found = self._draft
                return self._draft.id, self._whole(made)
            if await self._find():  # another program was faster
                async for each in stored_inputs(self._draft, is_keyed=made.is_keyed):
                    await self._intake.take([each])
                await self._intake.end()
        if not self._wanted.is_keyed and (difference := await self._intake.missing()):
            raise self._changed(difference)
        return self._found.id, self._whole(await self._renew(self._found))

    async def close(self) -> None:
        """Delete what was stored without becoming a batch."""
        lease, self._lease = self._lease, None
        if lease is None:
            return
        with suppress(LeaseEnded):
            await lease.end()
        if self._found is not self._draft:
            await self._batches.sweep()

    async def _find(self) -> bool:
        """Whether there is a batch of this name, whose units are those of the inputs then."""
        found = await self._batches.find(self._wanted.name)
        if found is None:
            return False
        id, description = found
        is_keyed = description.is_keyed
        if is_keyed != self._wanted.is_keyed:
            has = "has" if is_keyed else "has no"
            raise self._refused(f"{has} keys; start it as before, with or without key=")
        self._found = BatchRecords(self._client, id)
        refuse = None if is_keyed else self._changed
        self._intake = Intake(self._found, is_keyed=is_keyed, refuse=refuse)
        await self._intake.begin()
        with suppress(Deleted):
            await self._found.description()  # otherwise some units may have been missing
            return True
        self._found = None
        return await self._find()

    async def _renew(self, records: BatchRecords) -> Description:
        """Use the present inputs, function and options."""
        while True:
            revision, before = await records.description()
            self.is_other_source = before.source != self._wanted.source
            renewed = await self._described(records, before)
            if renewed == before:
                return before
            is_done = await self._batches.replace(records.id, revision, renewed)
            for old, new in (
                (before.selection, renewed.selection),
                (before.function, renewed.function),
            ):
                if old != new:
                    await records.drop_long(old if is_done else new)
            if is_done:
                return renewed

    async def _described(
        self, records: BatchRecords, before: Description | None = None
    ) -> Description:
        """The description with the present inputs."""
        wanted = msgspec.structs.replace(self._wanted, total=len(self._intake.units))
        if before is not None:
            wanted = msgspec.structs.replace(wanted, retried=before.retried)
        if before is not None and before.code == wanted.code:
            wanted = msgspec.structs.replace(
                wanted, function=before.function, program=before.program
            )
        else:
            function = await records.packed_separately(self._function)
            wanted = msgspec.structs.replace(wanted, function=function)
        if not wanted.is_keyed:
            return wanted
        units = encode(self._intake.units)
        with suppress(Deleted):  # another program has replaced the selection, or the batch is gone
            if before is not None and await records.unpacked(before.selection) == units:
                return msgspec.structs.replace(wanted, selection=before.selection)
        return msgspec.structs.replace(wanted, selection=await records.packed_separately(units))

    def _whole(self, description: Description) -> Description:
        """See `BatchRecords.whole_description`."""
        if not description.is_keyed:
            return description
        selection = with_inlined(encode(self._intake.units))
        return msgspec.structs.replace(description, selection=selection)

    def _changed(self, difference: str) -> BadArgument:
        return self._refused(f"began with other inputs: {difference}")

    def _refused(self, reason: str) -> BadArgument:
        name = self._wanted.name
        return BadArgument(
            f"batch {name!r} {reason}. Choose another name, or delete it with its results: "
            f"cluster.batch({name!r}).forget(). Inputs that change need a key="
        )
