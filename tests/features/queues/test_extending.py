"""The cluster leaves its items with a call whose clock has stopped."""

import asyncio

import pytest

from raycons.features.user_functions.deadlines import clock_stopped

from .test_work_queues import SECOND_US, Office, in_an_office, office, turns  # noqa: F401

LIMIT_S = 0.3


@pytest.mark.slow
@in_an_office
async def test_items_outlast_their_limit_while_the_clock_of_their_call_is_stopped(
    office: Office,  # noqa: F811
) -> None:
    queue, claims = office.queue(attempts=1, at_most=LIMIT_S), office.key_value._leases.claims

    async def function(_: list[int]) -> None:
        with clock_stopped():
            for _step in range(3):
                while claims.next_expiry_us() <= office.index + LIMIT_S * SECOND_US:
                    await turns()
                office.pass_time(LIMIT_S)
            await asyncio.sleep(LIMIT_S / 2)

    await queue.put_all(range(2))
    assert await queue.work(function, batch_size=2, timeout=0) == 2
