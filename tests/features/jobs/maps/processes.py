"""Programs, a coordinator and workers as processes on virtual time, each of which can be killed.

They run the shipped code, over a real state machine. Messages take time, so a process can die with
a write on its way, which then arrives late.

    check_seed(seed)       one random story, from which `test_model` tells some
"""

import asyncio
import random
import selectors
import time
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any
from unittest.mock import patch

import msgspec

from raycons.errors import BadArgument, OutcomeUnknown, RayconsError
from raycons.features.jobs.maps.core.bitmaps import PAGE
from raycons.features.jobs.maps.core.execution import RunExecution, UnitResult
from raycons.features.jobs.maps.core.planner import Run, RunReport
from raycons.features.jobs.maps.core.runs import RunStart
from raycons.features.jobs.maps.core.streaks import Replacement
from raycons.features.jobs.maps.failures import list_failures, retry_failures
from raycons.features.jobs.maps.provenance import CodeVersionFence, IfChanged, StaleResultCount
from raycons.features.jobs.maps.reading import AsCompletedReader, OrderedReader, ResultReader
from raycons.features.jobs.maps.running.contract import WorkerDied
from raycons.features.jobs.maps.running.scheduler import BatchScheduler
from raycons.features.jobs.maps.starting import BatchStarter
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.keys import DATA, DRAFTS
from raycons.features.jobs.maps.storage.outcomes import decode_failure, encode_failure
from raycons.features.jobs.maps.storage.records import BatchRecords, inline_value, inlined_value
from raycons.features.jobs.maps.storage.row_records import Ending
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.retrying import retry_until_served
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.pickles import dumps, loads
from raycons.runtime.transport.contract import PeerId
from tests.features.jobs.maps.in_memory import add_inputs
from tests.runtime.client.cluster import ADDRESSES, Cluster, FakeTransport

Page = tuple[str, int]  # the key, and the version of the content

QUICK_S = 0.002  # for a message, mostly
SLOW_S = 3.0
LONGEST_S = 300.0  # for a whole story
CODES = b"a", b"b", b"c"  # versions of the function
IF_CHANGED: tuple[IfChanged, ...] = "keep", "redo", "raise"


class VirtualTimeSelector(selectors.SelectSelector):
    """Lets the clock jump to the next timer instead of waiting."""

    now = 1000.0

    def select(self, timeout: float | None = None) -> list[Any]:
        found = super().select(0)
        if not found:
            assert timeout is not None, "everything waits"
            self.now += max(timeout, 1e-6)  # each turn of the loop takes some time
        return found


@contextmanager
def virtual_time() -> Iterator[asyncio.Runner]:
    """Runs coroutines on a loop with a clock of its own."""
    selector = VirtualTimeSelector()
    with (
        patch.object(time, "monotonic", lambda: selector.now),
        patch.object(time, "clock_gettime", lambda _: selector.now),
        asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(selector)) as runner,
    ):
        yield runner


class DelayingTransport(FakeTransport):
    """Delivers in order, sometimes late, and also what a process has sent before its death."""

    process: Process
    arrives_at = 0.0
    answers_at = 0.0

    def send(self, member: PeerId, message: Any) -> None:
        if member in self.connected and not self.process.is_dead:
            self.arrives_at = self.process.world.delivery(self.arrives_at)
            self.loop.call_at(self.arrives_at, self._carry_out, member, message)

    def _carry_out(self, member: PeerId, message: Any) -> None:
        result = self.cluster.carry_out(member, message)
        if result is not None:
            self.answers_at = self.process.world.delivery(self.answers_at)
            self.loop.call_at(self.answers_at, self._answer, member, result)

    def _answer(self, member: PeerId, result: Any) -> None:
        if not self.process.is_dead:
            super()._answer(member, result)


class Process:
    """A process, with a client of its own."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.is_dead = False
        self.tasks: list[asyncio.Task[Any]] = []
        self.client = AsyncClient(
            self._transport, ADDRESSES, None, ClientSettings(), world.draw.randrange(1 << 30)
        )

    def _transport(self, handler: Any) -> DelayingTransport:
        wire = DelayingTransport(self.world.cluster, handler, asyncio.get_running_loop())
        wire.process = self
        return wire

    def start(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run this in the process."""
        self.tasks.append(asyncio.create_task(work))
        return self.tasks[-1]

    def kill(self) -> None:
        """End the process; what it has sent still arrives."""
        self.is_dead = True
        for task in self.tasks:
            task.cancel()


class ProcessExecutor:
    """Hands whose workers are processes."""

    def __init__(self, world: World, id: str) -> None:
        self.world = world
        self.id = id
        self.workers: list[Process] = []
        self.shortage = ""
        self.has_single_calls = False
        self.draining: frozenset[str] = frozenset()
        self.starts: dict[int, RunStart] = {}
        self.free = asyncio.Semaphore(2)

    async def slots(self, spec: BatchSpec) -> int:
        return 2

    def ask_for(self, slots: int, spec: BatchSpec) -> None:
        """There is no autoscaler."""

    async def finish(self, spec: BatchSpec) -> Ending:
        raise AssertionError("these batches have no last step")

    def has_begun(self, run: Run) -> None:
        """Each worker has one run."""

    def kill(self, run: Run) -> None:
        raise AssertionError("there is no time limit")

    async def execute(self, run: Run, spec: BatchSpec, *, alone: bool) -> RunReport:
        async with self.free:
            worker = Process(self.world)
            self.workers.append(worker)
            self.world.workers.append(worker)
            done = worker.start(work(worker, self.id, run, spec))
            await asyncio.wait([done])  # a coordinator that is killed leaves its workers alone
            self.workers.remove(worker)
            self.world.workers.remove(worker)
            if worker.is_dead:
                raise WorkerDied("killed")
            report: RunReport = done.result()
            return report

    def replace(self, replacement: Replacement) -> None:
        """Each run has its own process."""

    def stop(self) -> None:
        for worker in self.workers:
            worker.kill()


async def work(process: Process, id: str, run: Run, spec: BatchSpec) -> RunReport:
    """What `worker.Worker` does, for asyncio."""
    records, now = BatchRecords(process.client, id), time.monotonic
    fence = CodeVersionFence(records)
    _, code = await retry_until_served(fence.function)
    page = await retry_until_served(partial(records.results.page, run.page))
    execution = RunExecution(run, page.bitmap, spec.run_options, now=now())
    while not execution.is_over:
        if status := execution.next_status(now()):
            await retry_until_served(partial(records.runs.put_status, run.number, status))
        if execution.has_store(now()) and (change := execution.next_store()):
            try:
                stored, page = await fence.store(run.page, page, change)
            except OutcomeUnknown:
                stored, page = (
                    False,
                    await retry_until_served(partial(records.results.page, run.page)),
                )
            if stored:
                execution.stored(change, now())
            else:
                execution.store_rejected(page.bitmap)
        elif call := execution.next_call(now()):
            unit = run.page * PAGE + call.offsets[0]
            (packed,) = await retry_until_served(partial(records.inputs.between, unit, unit + 1))
            result = await process.world.answer(loads(inlined_value(packed) or b""), code)
            execution.returned(call, [result], now())
    return execution.report(0.0)


async def coordinate(process: Process) -> None:
    """Conduct all batches, as the coordinator's actor does."""
    world, known = process.world, dict[str, tuple[BatchScheduler, BatchSpec]]()
    batches = BatchCatalog(process.client)
    process.start(retry_until_served(batches.keep_deleting_drafts))
    while True:
        present = await retry_until_served(batches.all)
        for id, spec in present.items():
            if id not in known:
                scheduler = BatchScheduler(process.client, id, spec, ProcessExecutor(world, id))
                process.start(scheduler.run())
            elif known[id][1] != spec:
                scheduler = known[id][0]
                scheduler.update(spec)
            else:
                continue
            known[id] = scheduler, spec
        await asyncio.sleep(world.draw.random())


class World:
    """One batch, which many programs start, change and delete."""

    def __init__(self, seed: int) -> None:
        self.draw = random.Random(seed)
        self.cluster = Cluster()
        self.cluster.version = 3
        self.fails = True  # whether every third key fails
        self.workers: list[Process] = []
        self.pages = [(f"page {n}", 0) for n in range(self.draw.choice([5, 40]))]
        self.coordinator = self.begin_coordinator()

    def delivery(self, last: float) -> float:
        """When a message arrives that follows one that arrives at `last`."""
        most = SLOW_S if self.draw.random() < 0.02 else QUICK_S
        return max(time.monotonic() + self.draw.uniform(0, most), last + 1e-6)

    async def answer(self, page: Page, code: bytes) -> UnitResult:
        """Run a unit."""
        await asyncio.sleep(self.draw.uniform(0, 0.3))
        if self.fails and is_bad(page):
            return UnitResult(inline_value(encode_failure(ValueError(page, code))), failed=True)
        return UnitResult(inline_value(dumps((page, code))))

    def begin_coordinator(self) -> Process:
        process = Process(self)
        process.start(coordinate(process))
        return process

    # --- what programs do -------------------------------------------------------------------------

    async def start(
        self, client: AsyncClient, pages: list[Page], code: bytes, if_changed: IfChanged
    ) -> tuple[str, BatchSpec, StaleResultCount]:
        wanted = BatchSpec("a", 0, fingerprint=code.decode())
        starting = BatchStarter(client, wanted, code, lambda page: page[0], if_changed)
        await starting.begin()
        try:
            for first in range(0, len(pages), 15):
                await add_inputs(starting, pages[first : first + 15])
                await asyncio.sleep(self.draw.uniform(0, 0.05))
            return *await starting.end(), starting.stale
        finally:
            await starting.close()

    async def start_changed(self, client: AsyncClient) -> None:
        """Start the batch with a list, and perhaps a function, that somebody has changed."""
        pages = self.pages
        for _ in range(self.draw.randrange(4)):
            at = self.draw.randrange(len(pages))
            pages[at] = pages[at][0], self.draw.randrange(3)
        self.draw.shuffle(pages)
        some = pages[: self.draw.randint(1, 2 * len(pages))]
        await self.start(client, some, self.draw.choice(CODES), self.draw.choice(IF_CHANGED))

    async def retry(self, client: AsyncClient) -> None:
        id, spec = await find_batch(client)
        records = BatchRecords(client, id)
        await retry_failures(records, await records.selection(spec))

    async def cancel(self, client: AsyncClient) -> None:
        id, _ = await find_batch(client)
        await BatchRecords(client, id).update_spec(
            lambda now: msgspec.structs.replace(now, is_cancelled=True)
        )

    async def forget(self, client: AsyncClient) -> None:
        id, _ = await find_batch(client)
        await BatchCatalog(client).delete("a", id)

    # --- the story --------------------------------------------------------------------------------

    async def run_random_steps(self) -> None:
        """Let programs do this and that, kill some processes, and check what is left."""
        draw, programs = self.draw, list[Process]()
        deeds = [self.start_changed] * 4 + [self.retry, self.cancel, self.forget]
        for _ in range(draw.randint(2, 8)):
            programs.append(Process(self))
            programs[-1].start(unless_refused(draw.choice(deeds)(programs[-1].client)))
            await asyncio.sleep(draw.choice([0.0, 0.02, 0.2, 2.0]) * draw.random())
            if draw.random() < 0.3:
                draw.choice(programs).kill()
            if self.workers and draw.random() < 0.3:
                draw.choice(self.workers).kill()
            if draw.random() < 0.2:
                old, self.coordinator = self.coordinator, self.begin_coordinator()
                await asyncio.sleep(draw.choice([0.0, 3.0]))  # two at a time
                old.kill()
        await asyncio.wait([task for program in programs for task in program.tasks])
        await self.finish(Process(self).client)

    async def finish(self, client: AsyncClient) -> None:
        """Run the present list to its end, and check each answer."""
        await asyncio.sleep(2 * SLOW_S)  # the last change of a killed program arrives
        code, if_changed = self.draw.choice(CODES), self.draw.choice(IF_CHANGED[:2])
        id, spec, stale = await self.start(client, self.pages, code, if_changed)
        records = BatchRecords(client, id)
        selection = await records.selection(spec)
        found = await results(OrderedReader(records, spec))
        assert [each[:2] for each in found] == [(page, is_bad(page)) for page in self.pages]
        assert sorted(await results(AsCompletedReader(records, spec))) == sorted(found)
        others = [has_failed for _, has_failed, by in found if by != code]
        assert not (others and if_changed == "redo")
        assert stale.results == others.count(False)
        if not spec.retried:  # otherwise some may have been on their way out
            assert stale.failures == others.count(True)
        self.fails = False
        program = Process(self)
        retrying = program.start(unless_refused(self.retry(program.client)))
        await asyncio.sleep(self.draw.choice([0.0, 0.02, 5.0]) * self.draw.random())
        program.kill()
        await asyncio.wait([retrying])
        if (await records.read_spec())[1].retried == spec.retried:
            await self.retry(client)
        while await list_failures(records, selection):  # noqa: ASYNC110
            await asyncio.sleep(0.5)
        found = await results(OrderedReader(records, spec))
        assert [each[:2] for each in found] == [(page, False) for page in self.pages]
        *_, stale = await self.start(client, self.pages, code, "keep")
        assert stale == (sum(by != code for *_, by in found), 0, 0)
        await self.check(client, id)

    async def check(self, client: AsyncClient, id: str) -> None:
        """Each unit has one answer, to its input; a deleted batch has left nothing."""
        await asyncio.sleep(2 * SLOW_S)  # late messages arrive
        kv, records = AsyncKv(client), BatchRecords(client, id)
        drafts = {entry.key.split(b"/")[3] async for entry in kv.scan(DRAFTS)}
        assert {entry.key.split(b"/")[3] async for entry in kv.scan(DATA)} <= {id.encode(), *drafts}
        for page, bitmap in (await records.results.pages()).items():
            recorded = failed = 0
            async for _, record in records.results.records_of(page):
                inputs = await records.inputs.between(
                    record.first, record.first + len(record.results)
                )
                for offset, result in enumerate(record.results, record.first % PAGE):
                    assert not recorded >> offset & 1, "a unit has two answers"
                    recorded |= 1 << offset
                    failed |= result.failed << offset
                    page_then = loads(inputs[offset - record.first % PAGE][1:])
                    assert result.failed or loads(result.data[1:])[0] == page_then
            assert (recorded, failed) == bitmap


def is_bad(page: Page) -> bool:
    """Whether this page fails at first."""
    return int(page[0].removeprefix("page ")) % 3 == 0


async def find_batch(client: AsyncClient) -> tuple[str, BatchSpec]:
    found = await BatchCatalog(client).find("a")
    if found is None:
        raise BadArgument("there is no job")
    return found


async def unless_refused(deed: Coroutine[Any, Any, Any]) -> None:
    """A program may find that another one has deleted its batch, or get no result."""
    with suppress(RayconsError):
        await deed


async def results(reading: ResultReader) -> list[tuple[Page, bool, bytes]]:
    """For each answer its input, whether it is a failure, and the version of the function."""
    found = []
    while some := await reading.next():
        for _, result in some:
            data = result.data[1:]
            page, code = decode_failure(data).args if result.failed else loads(data)
            found.append((page, result.failed, code))
    return found


def check_seed(seed: int) -> None:
    """Tell the story of this seed; raises AssertionError if a promise is broken."""

    async def tell() -> None:
        async with asyncio.timeout(LONGEST_S):
            await World(seed).run_random_steps()

    with virtual_time() as runner:
        try:
            runner.run(tell())
        except Exception as error:
            error.add_note(f"to repeat it: check_seed({seed})")
            raise
