"""A scan of a queue covers what existed when it began, whatever other programs do meanwhile."""

from collections import Counter
from collections.abc import Awaitable, Callable
from itertools import count, islice
from typing import Any

import pytest

from raycons.features.queues import AsyncQueue
from raycons.features.queues.stats import all_queue_stats
from raycons.runtime.state_machines.kv.queues import producers
from raycons.runtime.state_machines.kv.queues.messages import (
    MAX_ITEMS,
    Enqueue,
)

from .test_work_queues import Office, in_an_office, office  # noqa: F401

# ruff: noqa: F811 - fixtures

ITEMS = 300  # several parts, and several log entries
MAX_REQUESTS = 20


@pytest.fixture(autouse=True)
def _short_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producers, "_MAX_LISTED_BYTES", 3000)


async def fail_all(queue: AsyncQueue[int]) -> list[int]:
    """Fail the free items; returns their values."""
    if not (await queue.length()).free:
        return []
    items = await queue.take_many(MAX_ITEMS)
    await items.give_back("down")
    return [item.value for item in items]


def after_each_request(queue: AsyncQueue[int], interfere: Callable[[], Awaitable[object]]) -> None:
    requests = iter(range(MAX_REQUESTS))

    def interfering(send: Callable[..., Any]) -> Callable[..., Any]:
        async def sent(*arguments: Any) -> Any:
            assert next(requests, None) is not None, "the scan does not end"
            answer = await send(*arguments)
            await interfere()
            return answer

        return sent

    for name in ("ask", "submit"):
        setattr(queue._client, name, interfering(getattr(queue._client, name)))


@in_an_office
async def test_retry_requeues_an_item_once_although_it_fails_again(office: Office) -> None:
    queue, worker, runs = office.queue(), office.queue(attempts=1), Counter[int]()

    async def work() -> None:
        while (await worker.length()).free:
            runs.update(await fail_all(worker))

    await worker.put_all(range(ITEMS))
    await fail_all(worker)
    after_each_request(queue, work)
    assert await queue.retry() == ITEMS
    assert runs == Counter(range(ITEMS))


async def counted(scan: str, queue: AsyncQueue[int], group: Any) -> int:
    match scan:
        case "items" | "failed":
            return len(await getattr(queue, scan)(0))
        case "error_groups":
            return sum(each.count for each in await queue.error_groups())
        case "group":
            return await queue.discard(group=group)
        case _:
            return await queue.retry()


@pytest.mark.slow
@pytest.mark.parametrize("scan", ["items", "failed", "error_groups", "retry", "group"])
@in_an_office
async def test_a_scan_ends_while_new_items_arrive_and_fail(office: Office, scan: str) -> None:
    queue, other = office.queue(), office.queue(attempts=1)

    async def add() -> None:
        await other.put_all(range(ITEMS))
        await fail_all(other)

    await add()
    [group] = await other.error_groups()
    after_each_request(queue, add)
    assert await counted(scan, queue, group) == ITEMS


@in_an_office
async def test_the_listing_for_metrics_ends_while_new_queues_appear(office: Office) -> None:
    client, queue, numbers = office.connect(), office.queue(), count()

    async def add() -> None:
        for number in islice(numbers, 5):
            await client.submit(Enqueue(b"queue/%03d" % number, (b"",)))

    await add()
    after_each_request(queue, add)
    found = await all_queue_stats(queue._client, page=2)
    assert [int(each.name) for each in found] == [*range(5)]


@in_an_office
async def test_discard_ends_while_new_items_arrive_and_fail(office: Office) -> None:
    queue, other = office.queue(), office.queue(attempts=1)

    async def add() -> None:
        await other.put_all(range(ITEMS))
        await fail_all(other)

    await add()
    last = (await other.failed(0))[-1]
    after_each_request(queue, add)
    assert ITEMS <= await queue.discard() < 2 * ITEMS  # its last log entry may include newer ones
    assert (await other.failed(1))[0].id > last.id


@in_an_office
async def test_discard_spares_the_items_that_another_program_has_retried(office: Office) -> None:
    queue, other = office.queue(), office.queue(attempts=1)
    await other.put_all(range(10))
    await fail_all(other)
    after_each_request(queue, other.retry)
    assert await queue.discard() == 0
    assert (await other.length()).free == 10


@pytest.mark.parametrize("last", [{}, {"priority": 1}, {"after": 60}])
@in_an_office
async def test_a_listing_reaches_the_last_item_in_any_state(
    office: Office, last: dict[str, int]
) -> None:
    queue = office.queue(attempts=1)
    await queue.put_all(range(ITEMS))
    await fail_all(queue)
    await queue.put(ITEMS, **last)
    assert [each.value for each in await queue.items(0)] == [*range(ITEMS + 1)]
