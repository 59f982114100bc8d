"""Stores a planner's attempts, deaths and runs, so that the next one does not count from zero.

raycons/batches/data/ID/plans/PAGE    the history of the page's units, and its runs under way

A scheduler stores them before a run begins, because a unit can take the scheduler with it. They
count for one version of the batch: other code, other options and `retry` begin anew.

The next scheduler counts the stored runs as lost, unless their end has another explanation: the
batch has moved to another job of the same Ray, or a program has ended its own Ray, as after Ctrl-C.
"""

import asyncio
from functools import partial
from hashlib import blake2b

import msgspec

from raycons.features.jobs.maps.core.bitmaps import from_bytes, to_bytes
from raycons.features.jobs.maps.core.blame import AttemptHistory
from raycons.features.jobs.maps.core.planner import PagePlan, Run, RunPlanner
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.spec import BatchSpec, in_same_ray
from raycons.runtime.client.retrying import retry_until_served

RUNS_PER_PLANNER = 1 << 32
PAGES_AT_ONCE = 16  # each with some KB at most, unless units are given up


class _StoredDeaths(msgspec.Struct, frozen=True, array_like=True):
    version: bytes
    history: bytes
    runs: list[tuple[bytes, bytes, bool, str]]  # see `Run`
    job: str  # of the coordinator; see `jobs`
    reserved: bool = False  # 0.4.0 stored a flag in this position
    extra_tries: dict[int, int] = {}  # see `AttemptHistory`; absent before 0.6.0


class StoredPlans:
    """The stored plans of one batch."""

    def __init__(self, records: BatchRecords, job: str = "") -> None:
        self.ended: set[int] = set()  # the numbers of runs whose statuses are to be deleted
        self._records = records
        self._job = job
        self._storing = asyncio.Lock()

    async def begin(self) -> int:
        """The number after which the runs of a new planner follow, those of any earlier one."""
        return await retry_until_served(self._records.runs.begin_planning) * RUNS_PER_PLANNER

    async def load(self, spec: BatchSpec) -> dict[int, PagePlan]:
        """The plans under this version of the batch, by page."""
        found = {}
        for page, data in (await retry_until_served(self._records.runs.plans)).items():
            stored = msgspec.msgpack.decode(data, type=_StoredDeaths)
            if stored.version == _version(spec):
                is_explained = bool(stored.runs) and await self._is_explained(stored.job)
                plan = _plan_of(stored, page)
                found[page] = plan._replace(runs=[]) if is_explained else plan
        return found

    async def _is_explained(self, job: str) -> bool:
        """Whether the end of the runs that this job's coordinator has stored was no loss."""
        if in_same_ray(job, self._job):
            return job != self._job
        ended = await retry_until_served(self._records.runs.ended)
        return bool(ended) and in_same_ray(job, ended)

    async def store(self, planner: RunPlanner, spec: BatchSpec) -> None:
        """Store the pages that the planner has changed; calls at the same time share a write."""
        async with self._storing:
            while planner.changed or self.ended:
                pages, ended = sorted(planner.changed)[:PAGES_AT_ONCE], [*self.ended]
                plans = {page: _encode(planner.plan_of(page), spec, self._job) for page in pages}
                planner.changed.difference_update(pages)
                try:
                    await retry_until_served(partial(self._records.runs.put_plans, plans, ended))
                except BaseException:
                    planner.changed.update(pages)
                    raise
                self.ended.difference_update(ended)


async def read_plan(records: BatchRecords, page: int) -> PagePlan:
    """The stored plan of a page, for a worker."""
    if (data := await records.runs.plan(page)) is None:
        return PagePlan(AttemptHistory(), [])
    return _plan_of(msgspec.msgpack.decode(data, type=_StoredDeaths), page)


def _plan_of(stored: _StoredDeaths, page: int) -> PagePlan:
    runs = [
        Run(from_bytes(number), page, from_bytes(units), {}, careful, given_up)
        for number, units, careful, given_up in stored.runs
    ]
    history = AttemptHistory.decode(stored.history)
    history.extra_tries = stored.extra_tries
    return PagePlan(history, runs)


def _encode(plan: PagePlan, spec: BatchSpec, job: str) -> bytes | None:
    if plan == PagePlan(AttemptHistory(), []):
        return None
    runs = [
        (to_bytes(run.number), to_bytes(run.units), run.careful, run.given_up) for run in plan.runs
    ]
    stored = _StoredDeaths(
        _version(spec), plan.history.encode(), runs, job, extra_tries=plan.history.extra_tries
    )
    return msgspec.msgpack.encode(stored)


def _version(spec: BatchSpec) -> bytes:
    code = spec.source, spec.fingerprint + spec.modules_fingerprint
    options = spec.options, spec.batch_size, spec.concurrency, spec.at_most_s
    parts = *code, *options, spec.retried, spec.redone
    return blake2b(msgspec.msgpack.encode(parts), digest_size=8).digest()
