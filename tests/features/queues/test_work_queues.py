"""Priorities, results, transactions and schedules of queues, on a cluster in one process."""

import asyncio
import enum
import functools
import pickle
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import numpy
import pytest

from raycons import errors
from raycons.features.kv.handle import AsyncKv
from raycons.features.queues import AsyncQueue, Length, handle
from raycons.features.queues.builder import QueueOperationBuilder
from raycons.features.queues.rules import LATE_US
from raycons.features.queues.service import TickerService
from raycons.features.queues.ticker import ScheduleTicker, wall_us
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.protocol import AWAITED, Answer, Read, Submit
from raycons.runtime.serialization.codecs import codec_named
from raycons.runtime.state_machines.contract import VERSION, Command, Table
from raycons.runtime.state_machines.kv.coordination import RevokeLease
from raycons.runtime.state_machines.kv.queues import schedules
from raycons.runtime.state_machines.kv.queues.messages import ListSchedules, Tick
from tests.runtime.client.cluster import ADDRESSES, Cluster

SECOND_US = 1_000_000


class Office(Cluster):
    """A cluster that holds questions until there is news, and whose time the test moves."""

    def __init__(self) -> None:
        super().__init__()
        self.version = VERSION
        self.clients: list[AsyncClient] = []
        self._open: dict[int, tuple[Any, Read]] = {}  # by ticket, with their transports

    def connect(self) -> AsyncClient:
        client = AsyncClient(self.transport, ADDRESSES)
        transport, arrive = self.transports[-1], self.transports[-1]._arrive

        def arrived(member: int, message: Any) -> None:
            if isinstance(message, Read) and message.level == AWAITED and member == self.leader:
                self._open[id(message)] = transport, message
                self._ask(id(message))
            else:
                arrive(member, message)
                self._wake()

        transport._arrive = arrived  # type: ignore[method-assign]
        self.clients.append(client)
        return client

    def queue(self, codec: str = "cloudpickle", **options: Any) -> AsyncQueue[Any]:
        """The queue, for a program of its own."""
        client = self.connect()
        builder = QueueOperationBuilder("jobs", codec_named(codec), client.settings, **options)
        return AsyncQueue(client, builder)

    def pass_time(self, seconds: float) -> None:
        """Move replicated time, which is the index here; the programs renew their leases."""
        self.index += round(seconds * SECOND_US)
        for client in range(len(self.clients)):
            self.key_value.note_held_leases(
                client, msgspec.msgpack.encode([*self.key_value._leases._leases])
            )
        while body := (
            self.key_value.keep_alive_command(self.index, lambda _: True)
            or self.key_value.due_command(self.index)
        ):
            self._apply(body)

    def end_lease(self, lease: int) -> None:
        self._apply(msgspec.msgpack.encode((RevokeLease(lease),)))

    def _apply(self, body: bytes) -> None:
        self.index += 1
        self.key_value.apply(Command(self.index, self.term, self.index, self.version, body))
        self._wake()

    def _wake(self) -> None:
        for ticket in self.machine.woken_tickets():
            self._ask(ticket)

    def _ask(self, ticket: int) -> None:
        transport, message = self._open[ticket]
        body = self.machine.long_poll(ticket, message.payload)
        if body is not None:
            transport.loop.call_soon(transport._answer, self.leader, Answer(message.request, body))


def in_an_office(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    @functools.wraps(test)
    def run(office: Office, **arguments: Any) -> None:
        async def main() -> None:
            try:
                async with asyncio.timeout(30):
                    await test(office, **arguments)
            finally:
                for client in office.clients:
                    await client.close()

        asyncio.run(main())

    return run


@pytest.fixture
def office() -> Office:
    return Office()


async def turns() -> None:
    """Let all that needs no timer happen."""
    for _ in range(100):
        await asyncio.sleep(0)


async def drained(queue: AsyncQueue[Any]) -> list[Any]:
    values: list[Any] = []
    await queue.work(values.append, timeout=0)
    return values


class Urgency(enum.IntEnum):
    HIGH = 1


# --- items ----------------------------------------------------------------------------------------


@in_an_office
async def test_an_item_waits_for_its_time_goes_first_and_its_ticket_has_the_result(
    office: Office,
) -> None:
    queue = office.queue()
    await queue.put("plain")
    ticket = await queue.put("mail", priority=Urgency.HIGH, after=30, key="order 7")
    assert await queue.put("again", key="order 7") == ticket
    length = await queue.length()
    assert (length, length.delayed, await ticket.state()) == (("jobs", 1, 0, 0), 1, "delayed")
    with pytest.raises(TimeoutError, match="no result after 0 s"):
        await ticket.result(timeout=0)
    waiting = asyncio.ensure_future(office.queue().ticket(ticket.id).result())
    office.pass_time(30)
    async with await queue.take() as item:
        assert (item.value, item.id) == ("mail", ticket.id)
        await item.done({"sent": True})
    assert await waiting == {"sent": True}


@in_an_office
async def test_a_failing_item_waits_between_attempts_and_is_dead_lettered_with_its_error(
    office: Office,
) -> None:
    queue = office.queue(attempts=3, delay=[1, 10])
    ticket = await queue.put({"to": "ada"})
    for delay_s in (1, 10, 0):
        assert await queue.work(lambda mail: mail["from\udce9"], timeout=0) == 0
        assert (await queue.length()).delayed == bool(delay_s)
        office.pass_time(delay_s)
    with pytest.raises(errors.ItemFailed, match="has failed; its last error: KeyError: 'from"):
        await ticket.result()
    (failed,) = pickle.loads(pickle.dumps(await queue.failed()))
    assert (failed, failed.id, failed.error[:9]) == (({"to": "ada"}, 3), ticket.id, "KeyError:")
    assert await queue.retry([]) == 0
    assert await queue.retry(failed) == 1
    assert await queue.work(lambda mail: asyncio.sleep(0, mail["to"]), timeout=0) == 1
    assert await ticket.result() == "ada"


@in_an_office
async def test_the_tickets_of_expired_and_discarded_items_say_so(office: Office) -> None:
    queue = office.queue()
    stale, unwanted = await queue.put(1, expires=5), await queue.put(2, after=60, key="two")
    listed = [(each.value, each.state, each.key) for each in await queue.items()]
    assert listed == [(1, "free", None), (2, "delayed", "two")]
    office.pass_time(5)
    assert await queue.discard([unwanted]) == 1
    with pytest.raises(errors.ItemFailed, match="has expired"):
        await stale.result()
    with pytest.raises(errors.ItemFailed, match="was discarded"):
        await unwanted.result()


@in_an_office
async def test_the_key_of_an_expired_or_discarded_item_can_be_put_again(office: Office) -> None:
    queue = office.queue()
    await queue.put("stale", key="order 7", expires=5)
    office.pass_time(5)
    assert await queue.discard([await queue.put("wrong", key="order 7")]) == 1
    ticket = await queue.put("right", key="order 7")
    assert await drained(queue) == ["right"]
    assert await queue.put("twice", key="order 7") == ticket


@in_an_office
async def test_with_one_attempt_items_that_fail_together_do_not_come_again(office: Office) -> None:
    queue = office.queue(attempts=1)
    await queue.put_all(range(3))
    await (await queue.take_many(3)).decline()
    items = await queue.take_many(3)
    await items[1].done()
    await items.give_back()
    assert await queue.failed() == [(0, 1), (2, 1)]


@in_an_office
async def test_counts_and_seconds_are_numbers_of_any_type(office: Office) -> None:
    one: Any = numpy.int64(1)
    half: Any = numpy.float32(0.5)
    many: Any = 1e2
    queue = office.queue(attempts=one, delay=numpy.array([1, 2]), keep=half)
    ticket = await queue.put("a", priority=many, expires=many)
    assert len(await queue.items(many)) == 1
    await (await queue.take_many(many, timeout=half)).done("b")
    assert await queue.ticket(one * ticket.id).result(timeout=half) == "b"
    assert (await queue.every(half, "tick")).name == "0.5"


@pytest.mark.parametrize("most", [1, 32])
@in_an_office
async def test_finishing_items_and_taking_the_next_is_one_request(
    office: Office, most: int
) -> None:
    queue = office.queue()
    await queue.put(0)
    before = office.commands
    await queue.put_all(range(1, 5000))
    assert office.commands - before == 5
    items, before = await queue.take_many(most), office.commands
    for number in range(1, 11):
        items = await items.next()
        assert [item.value for item in items] == [*range(number * most, (number + 1) * most)]
    assert office.commands - before == 10
    last = [each for each in office.transports[0].sent if isinstance(each, Submit)][-1]
    assert len(msgspec.msgpack.decode(last.payload)[-1]) == 2  # operations


@in_an_office
async def test_each_of_many_items_has_its_own_result_and_token(office: Office) -> None:
    queue = office.queue()
    tickets = [await queue.put(number) for number in range(3)]
    items = await queue.take_many(5)
    assert len({item.token for item in items}) == 3
    await items[1].done("alone")
    with pytest.raises(errors.BadArgument, match="2 results for 3 items"):
        await items.done("ab")
    with pytest.raises(errors.QueueEmpty):
        await items.next(["a", "b", None], timeout=0.01)
    assert [await ticket.result() for ticket in tickets] == ["a", "alone", None]


@in_an_office
async def test_items_that_a_cancelled_call_has_taken_return(office: Office) -> None:
    queue = office.queue(attempts=1)
    await queue.put_all(range(4))
    await (await queue.take()).done()
    for steps in range(1, 12):
        taking = asyncio.ensure_future(queue.take_many(3))
        for _ in range(steps):
            await asyncio.sleep(0)
        if not taking.cancel():
            break
        await turns()
        assert await queue.length() == Length("jobs", 3, 0, 0)
    assert steps > 3


@in_an_office
async def test_next_raises_if_the_item_was_lost_and_takes_no_other(office: Office) -> None:
    slow, quick = office.queue(at_most=1, attempts=2), office.queue()
    await slow.put_all("ab")
    item = await slow.take()
    office.pass_time(2)
    await (await quick.take()).done()
    with pytest.raises(errors.LockLost):
        await item.next()
    await turns()
    assert (await quick.take(blocking=False)).deliveries == 1


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda queue: queue.put(1, priority=0.5), "priority=0.5"),
        (lambda queue: queue.put(1, after=float("nan")), "after=nan"),
        (lambda queue: queue.put(1, after=10, expires=5), "expire before anybody"),
        (lambda queue: queue.work(str, timeout="1"), "timeout is '1'"),
        (lambda queue: queue.discard("all"), "is not an item"),
        (lambda queue: queue.every("every day", 1), "not a valid cron expression"),
        (lambda queue: queue.every("0 0 30 2 *", 1), "not a valid cron expression"),
        (lambda queue: queue.every(0, 1), "cannot tick every 0"),
        (lambda queue: queue.every(1, 1, zone="Berlin"), "no time zone 'Berlin'"),
        (lambda queue: queue.every(1, 1, missed="some"), "missed='some'"),
    ],
)
@in_an_office
async def test_a_bad_argument_is_named(office: Office, call: Any, message: str) -> None:
    with pytest.raises(errors.BadArgument, match=message):
        await call(office.queue())


# --- what other queues have got wrong -------------------------------------------------------------


@in_an_office
async def test_celerys_visibility_timeout_no_long_wait_or_task_is_delivered_twice(
    office: Office,
) -> None:
    """With Redis, a task that waits or runs for longer than an hour goes to another worker, too."""
    worker, other = office.queue(), office.queue()
    await worker.put("report", after=3 * 3600)
    taking = asyncio.ensure_future(worker.take())
    await turns()
    for _ in range(6):  # three hours of waiting, and three of work
        office.pass_time(3600)
        with pytest.raises(errors.QueueEmpty):
            await other.take(blocking=False)
    item = await taking
    await item.done()
    assert (item.deliveries, await other.length()) == (1, Length("jobs", 0, 0, 0))


@pytest.mark.parametrize("taken_over", [False, True])
@in_an_office
async def test_bullmqs_stalled_jobs_the_work_of_a_stalled_worker_counts_unless_it_was_taken_over(
    office: Office, taken_over: bool
) -> None:
    """There, a worker that has missed a renewal of its lock cannot finish, and the job fails."""
    stalled, other = office.queue(attempts=1 + taken_over), office.queue()
    ticket = await stalled.put("render")
    item = await stalled.take()
    office.end_lease(item.claim.id[0])
    await item.lost.wait()
    if taken_over:
        await (await other.take()).done("second")
        with pytest.raises(errors.LockLost):
            await item.done("first")
    else:
        await item.done("first")
    assert await ticket.result() == ("second" if taken_over else "first")
    assert await other.length() == Length("jobs", 0, 0, 0)


@in_an_office
async def test_rqs_lost_results_a_result_is_stored_with_the_end_and_never_passes_for_none(
    office: Office,
) -> None:
    """There, None stands for a job that is not done, returned None, or whose result has expired."""
    queue = office.queue(keep=500)
    nothing, answer = await queue.put(None), await queue.put(42)
    office.pass_time(1000)  # the time to keep a result begins with it
    await (await queue.take()).done()
    item = await queue.take()
    office.drop_answers = 1
    finishing = asyncio.ensure_future(item.done(42))
    await office.answers_dropped()
    office.kill(1)
    office.elect(2)
    await finishing
    office.pass_time(499)
    assert (await nothing.result(), await answer.result()) == (None, 42)
    office.pass_time(3)
    with pytest.raises(errors.ResultGone, match="keep=seconds"):
        await answer.result()


# --- transactions ---------------------------------------------------------------------------------


@in_an_office
async def test_items_and_keys_change_in_one_transaction(office: Office) -> None:
    queue = office.queue()
    kv = AsyncKv(office.clients[0])
    order, unwanted = await queue.put("order"), await queue.put("reminder", after=60)
    async with await queue.take() as item:
        steps = queue.op.put("ship"), kv.op.put("paid", b"1"), queue.op.done(item, "ok")
        refused = kv.txn().when(kv.key("paid").version > 0).then(*steps)
        assert not (await refused.commit()).succeeded
        assert await queue.length() == Length("jobs", 0, 1, 0)
        outcome = await kv.txn().then(*steps, queue.op.discard(unwanted)).commit()
    shipment, *others = outcome.results
    assert others == [outcome.revision, None, 1]
    assert await order.result() == "ok"
    assert (await queue.take()).id == shipment


@in_an_office
async def test_a_transaction_changes_nothing_if_its_item_went_to_another_program(
    office: Office,
) -> None:
    slow, quick = office.queue(at_most=1), office.queue()
    kv = AsyncKv(office.clients[0])
    await slow.put("order")
    item = await slow.take()
    office.pass_time(2)
    with pytest.raises(errors.LockLost):
        await kv.txn().then(kv.op.put("paid", b"1"), slow.op.done(item)).commit()
    assert (await kv.get("paid"), await drained(quick)) == (None, ["order"])


# --- schedules ------------------------------------------------------------------------------------


async def propose(office: Office, now_us: int, proposers: int = 2) -> None:
    """Let proposers run for a moment, whose clocks show this time."""
    tickers = [ScheduleTicker(office.connect(), lambda: now_us) for _ in range(proposers)]
    running = [asyncio.ensure_future(ticker.run()) for ticker in tickers]
    await turns()
    for each in running:
        assert each.cancel()
    await asyncio.wait(running)


@pytest.mark.parametrize(
    ("missed", "minutes"), [("all", [0, 1, 2, 3]), ("latest", [0, 3]), ("skip", [0])]
)
@in_an_office
async def test_each_tick_enters_once_and_missed_ones_as_chosen(
    office: Office, missed: Any, minutes: list[int]
) -> None:
    queue = office.queue()
    schedule = await queue.every("* * * * *", "report", missed=missed, zone="Asia/Kathmandu")
    assert schedule.next is not None
    first_us = round(schedule.next.timestamp()) * SECOND_US
    for after_s in (-1, 0, 1, 210, 211):
        await propose(office, first_us + after_s * SECOND_US)
    items = await queue.take_many(10)
    assert [(item.tick - schedule.next).seconds // 60 for item in items] == minutes  # type: ignore[operator]
    assert [each.name for each in await queue.schedules()] == ["* * * * *"]
    assert [await queue.unschedule(schedule) for _ in range(2)] == [True, False]
    await propose(office, first_us + 600 * SECOND_US)
    assert (await queue.length()).free == 0


@pytest.mark.parametrize("skew_s", [-3600, 3600])
@in_an_office
async def test_a_schedule_starts_by_the_clock_of_the_proposer_even_if_that_comes_later(
    office: Office, skew_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_us = (60 * 10**6 + 30) * SECOND_US
    monkeypatch.setattr(handle, "wall_us", lambda: now_us + skew_s * SECOND_US)
    queue = office.queue()
    await queue.every(60, "first rule", name="report", missed="all")
    office.pass_time(120)
    now_us += 120 * SECOND_US
    await propose(office, now_us)
    assert await drained(queue) == ["first rule"] * 2
    await queue.every(20, "second rule", name="report", missed="all")
    for after_s in (0, 20):
        await propose(office, now_us + after_s * SECOND_US)
    assert await drained(queue) == ["second rule"]


@in_an_office
async def test_a_schedule_that_is_set_just_before_a_stop_keeps_its_missed_ticks(
    office: Office, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_us = (60 * 10**6 + 30) * SECOND_US
    monkeypatch.setattr(handle, "wall_us", lambda: now_us)
    queue = office.queue()
    await queue.every(60, "report", missed="all")
    office.elect(office.leader)  # replicated time has stood still
    await propose(office, now_us + 180 * SECOND_US)
    assert await drained(queue) == ["report"] * 3


@in_an_office
async def test_a_schedule_without_a_name_does_not_replace_another_value_or_zone(
    office: Office,
) -> None:
    queue, value = office.queue(), {"a": 1, "b": 2}
    for equal in ({"b": 2, "a": 1}, value):  # with different pickles
        await queue.every(60, equal)
    before = await queue._client.ask(ListSchedules())
    with pytest.raises(errors.BadArgument, match=r"with the value \{'a': 1, 'b': 2\}"):
        await queue.every(60, "report")
    with pytest.raises(errors.BadArgument, match=r"the zone 'UTC'.*name='60' to replace it"):
        await queue.every(60, value, zone="Asia/Tokyo")
    assert await queue._client.ask(ListSchedules()) == before
    await queue.every(60, "report", name="60")
    for after_s in (0, 60):
        await propose(office, wall_us() + after_s * SECOND_US)
    assert (await drained(queue))[-1:] == ["report"]


@in_an_office
async def test_of_two_simultaneous_schedules_without_a_name_the_first_stays(office: Office) -> None:
    queue = office.queue()
    calls = queue.every(60, "backup"), queue.every(60, "report")
    _, refused = await asyncio.gather(*calls, return_exceptions=True)
    assert isinstance(refused, errors.BadArgument)
    for after_s in (0, 60):
        await propose(office, wall_us() + after_s * SECOND_US)
    assert (await drained(queue))[-1:] == ["backup"]


@pytest.mark.parametrize("by_every", [False, True])
@in_an_office
async def test_a_paused_schedule_ticks_only_from_its_resumption_on(
    office: Office, by_every: bool
) -> None:
    queue, state = office.queue(), office.key_value._state
    now_us = wall_us() + 600 * SECOND_US
    await queue.every(60, "report", missed="all")
    await propose(office, wall_us())
    await drained(queue)
    for key, record in [*state.scan(Table.CURRENT, b"", b"\xff")]:
        state.put(
            Table.CURRENT, key, schedules.pause_record(key, schedules.pause_record(key, record))
        )
    office.key_value._schedule_table.load()
    await propose(office, now_us)
    assert [(each.paused, each.next) for each in await queue.schedules()] == [(True, None)]
    assert await (queue.every(60, "report", missed="all") if by_every else queue.resume("60"))
    for after_s in (0, 60):
        await propose(office, now_us + after_s * SECOND_US)
    assert await drained(queue) == ["report"]
    assert [each.paused for each in await queue.schedules()] == [False]
    assert not await queue.resume("60")


@in_an_office
async def test_the_status_says_how_to_reset_a_schedule_that_ticked_in_the_future(
    office: Office,
) -> None:
    queue = office.queue()
    await queue.every(60, "early", name="report")
    for ahead_s in (0, 365 * 86400):
        await propose(office, wall_us() + ahead_s * SECOND_US)
    service = TickerService("prod", lambda: None)
    service.follow(office.connect())
    await turns()
    [note] = service.notes
    assert "'report' of queue 'jobs' does not tick" in note and "unschedule('report')" in note

    await queue.unschedule("report")
    await queue.every(60, "on time", name="report")
    await turns()
    assert service.notes == ()
    await propose(office, wall_us() + 60 * SECOND_US)
    assert "on time" in await drained(queue)


@in_an_office
async def test_a_running_proposer_learns_of_a_new_schedule(office: Office) -> None:
    running = asyncio.ensure_future(ScheduleTicker(office.connect()).run())
    await turns()
    queue = office.queue()
    await queue.every(0.01, "often")
    first = await queue.take()
    second = await first.next()
    assert (second.tick - first.tick).microseconds == 10_000  # type: ignore[operator]
    running.cancel()


@in_an_office
async def test_a_tick_that_is_to_be_skipped_does_not_enter_after_its_proposer_was_paused(
    office: Office, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue = office.queue()
    await queue.every(10, "now or never", missed="skip")
    await propose(office, wall_us())
    submit, clock_us = AsyncClient.submit, [wall_us() + 10 * SECOND_US]

    async def paused(client: AsyncClient, operation: Any, *timeout: Any) -> Any:
        if isinstance(operation, Tick) and operation.ticks_us:
            proposed.append(operation.ticks_us[-1])
            office.pass_time(2 * LATE_US / SECOND_US)
            clock_us[0] = 0  # so that it proposes no later ones
        return await submit(client, operation, *timeout)

    proposed: list[int] = []
    monkeypatch.setattr(AsyncClient, "submit", paused)
    running = asyncio.ensure_future(ScheduleTicker(office.connect(), lambda: clock_us[0]).run())
    await turns()
    running.cancel()
    assert proposed
    assert (await queue.length()).free == 0
