"""A queue shows the attempts that will be tried again, and its failed items in groups."""

from typing import Any

import pytest

from raycons import errors
from raycons.features.api import metrics
from tests.features.queues.test_work_queues import Office, in_an_office, office  # noqa: F401 - a fixture

# ruff: noqa: F811 - the fixture


def fail(value: Any) -> None:
    raise errors.RetryAfter(value) if isinstance(value, float) else KeyError(value)


@in_an_office
async def test_attempts_count_for_a_minute_unless_they_are_the_last(office: Office) -> None:
    queue = office.queue(attempts=3)
    await queue.put_all(["a", "b", 3600.0, 7200.0])
    await queue.work(fail, timeout=0)
    await queue.put(0.0)
    with pytest.raises(errors.RetryAfter):
        async with await queue.take() as item:
            fail(item.value)
    await (await queue.take()).decline()  # no attempt
    stats = await queue.stats()
    assert (stats.retries, stats.failed) == (7, 2)
    assert [(each.count, each.error) for each in stats.retry_errors] == [
        (4, "KeyError: 'a'"),
        (3, "RetryAfter: 3600.0"),
    ]
    assert [each[1:] for each in metrics.samples([stats], {}) if each[0] is metrics.RETRIES] == [
        (("jobs", "KeyError"), 4),
        (("jobs", "RetryAfter"), 3),
    ]
    office.pass_time(61)
    await queue.put("later")
    assert (await queue.stats()).retries == 0


@pytest.mark.slow
@in_an_office
async def test_a_group_of_failed_items_is_listed_retried_and_discarded(office: Office) -> None:
    queue = office.queue(attempts=1)
    await queue.put_all([*range(1, 121), 0, "text"])
    await queue.work(lambda value: {}[1 / value], timeout=0)
    common, rare, odd = await queue.error_groups()
    assert [common.count, rare.count, rare.error[:17]] == [120, 1, "ZeroDivisionError"]
    first = await queue.failed(100, group=common)
    rest = await queue.failed(100, group=common.id, after=first[-1].id)
    assert [each.value for each in (*first, *rest)] == [*range(1, 121)]
    assert (await queue.retry(group=rare), await queue.discard(group=odd.id)) == (1, 1)
    assert (await queue.retry(group=rare), (await queue.take()).value) == (0, 0)
    assert await queue.error_groups() == [common]
    with pytest.raises(errors.BadArgument, match="error_groups"):
        await queue.discard(group="KeyError")
    with pytest.raises(errors.BadArgument, match="either"):
        await queue.discard([1], group=common)
