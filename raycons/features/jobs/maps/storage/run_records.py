"""The stored plans of a batch's pages, and the statuses of its runs; see `plans`."""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress

import msgspec

from raycons.errors import Compacted
from raycons.features.jobs.maps.core.runs import RunStatus
from raycons.features.jobs.maps.storage.keys import Records, unit_of_key
from raycons.features.kv.transactions import Step


class RunLimit(msgspec.Struct, frozen=True):
    """Which of their unstarted units the live runs have to give back."""

    units: int = 0  # that each run may keep; 0: all
    draining: frozenset[str] = frozenset()  # the runs on these nodes start no more units


class RunRecords(Records):
    """The runs of one batch."""

    async def begin_planning(self) -> int:
        """Write a key; returns the revision, which no other planner gets."""
        return await self._keys.write([self._kv.op.put(self._keys.data + b"planner", b"")])

    async def put_plans(self, plans: Mapping[int, bytes | None], ended: Iterable[int]) -> None:
        """Store or delete the plans of some pages, and delete the statuses of these runs."""
        op, steps = self._kv.op, list[Step]()
        for page, plan in plans.items():
            key = self._keys.unit_key("plans", page)
            steps.append(op.delete(key) if plan is None else op.put(key, plan))
        steps += [op.delete(self._keys.unit_key("runs", number)) for number in ended]
        await self._keys.write(steps)

    async def plans(self) -> dict[int, bytes]:
        """The stored plans, by page."""
        found = await self._kv.range(prefix=self._keys.data + b"plans/")
        return {unit_of_key(entry.key): entry.value or b"" for entry in found}

    async def plan(self, page: int) -> bytes | None:
        return await self._kv.get(self._keys.unit_key("plans", page))

    async def put_ended(self, job: str) -> None:
        """The program of this job is about to end its Ray, and with it all runs."""
        await self._keys.write([self._kv.op.put(self._keys.data + b"ended", job.encode())])

    async def ended(self) -> str:
        """The job of the last `put_ended`; "": there was none."""
        return (await self._kv.get(self._keys.data + b"ended") or b"").decode()

    async def put_limit(self, limit: RunLimit) -> None:
        await self._keys.store(b"limit", limit)

    async def limit(self) -> RunLimit:
        return await self._keys.load(b"limit", RunLimit) or RunLimit()

    async def put_status(self, number: int, status: RunStatus) -> None:
        key = self._keys.unit_key("runs", number)
        await self._keys.write([self._kv.op.put(key, msgspec.msgpack.encode(status))])

    async def status(self, number: int) -> tuple[int, RunStatus | None]:
        """The status of a run, after the revision that has stored it; 0: there is none."""
        entry = await self._kv.get_entry(self._keys.unit_key("runs", number))
        return (0, None) if entry is None else (entry.mod_revision, _status(entry.value))

    async def statuses(self) -> dict[int, RunStatus]:
        """The statuses of all runs, by number."""
        found = await self._kv.range(prefix=self._keys.data + b"runs/")
        return {unit_of_key(entry.key): _status(entry.value) for entry in found}

    async def follow_statuses(self, take: Callable[[int, int, RunStatus], None]) -> None:
        """Call `take` for each present and future status, after its run's number and revision."""
        prefix = self._keys.data + b"runs/"
        while True:
            found = await self._kv.range(prefix=prefix)
            for entry in found:
                take(unit_of_key(entry.key), entry.mod_revision, _status(entry.value))
            with suppress(Compacted):
                async for change in self._kv.watch(prefix, after=found.revision):
                    if change.value is not None:
                        take(unit_of_key(change.key), change.revision, _status(change.value))


def _status(data: bytes | None) -> RunStatus:
    return msgspec.msgpack.decode(data or b"", type=RunStatus)
