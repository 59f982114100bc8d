"""A start keeps looking for its members until its timeout, because a busy host answers late."""

import asyncio
from typing import Any
from unittest import mock

import pytest

from raycons.errors import MembersMissing, Unavailable, Unreachable
from raycons.runtime.cluster import joining


def open_after(errors: list[Exception], timeout_s: float, *statuses: Any) -> joining.Connection:
    search = mock.AsyncMock(side_effect=[*errors, {1: "member"}])
    actors = mock.Mock(statuses=mock.AsyncMock(return_value=dict(enumerate(statuses, 1))))
    with mock.patch.multiple(
        joining,
        find_live_members=search,
        MemberActors=lambda _: actors,
        open_client=mock.AsyncMock(),
        PAUSE_S=0,
    ):
        return asyncio.run(joining.Connection.open(mock.Mock(), None, timeout_s=timeout_s))


def test_silent_members_are_asked_again_until_the_timeout() -> None:
    assert open_after([Unavailable("silent")] * 3, 60).found == {1: "member"}
    with pytest.raises(Unavailable, match="silent"):
        open_after([Unavailable("silent")], 0)
    with pytest.raises(Unreachable):
        open_after([Unreachable("gone")], 60)


def test_a_start_waits_until_an_old_log_has_every_operation() -> None:
    async def wait(stored: int, heard: int | None) -> None:
        statuses = {"group_version": 10}, {"group_version": stored}, {"state": "unreachable"}
        connection = await asyncio.to_thread(open_after, [], 0, *statuses)
        connection.client = mock.Mock(routing=mock.Mock(version=heard))
        await connection.wait_for_all_operations(0)

    asyncio.run(wait(stored=10, heard=None))  # the usual start doesn't wait for its connections
    asyncio.run(wait(stored=4, heard=10))
    for stored, heard in (4, None), (10, 4):
        with pytest.raises(MembersMissing, match="to upgrade its log"):
            asyncio.run(wait(stored, heard))
