"""A start keeps looking for its members until its timeout, because a busy host answers late."""

import asyncio
from typing import Any
from unittest import mock

import pytest

from raycons.errors import Unavailable, Unreachable
from raycons.runtime.cluster import joining


def open_after(errors: list[Exception], timeout_s: float) -> Any:
    search = mock.AsyncMock(side_effect=[*errors, {1: "member"}])
    with mock.patch.multiple(
        joining, find_live_members=search, open_client=mock.AsyncMock(), PAUSE_S=0
    ):
        return asyncio.run(joining.Connection.open(mock.Mock(), None, timeout_s=timeout_s)).found


def test_silent_members_are_asked_again_until_the_timeout() -> None:
    assert open_after([Unavailable("silent")] * 3, 60) == {1: "member"}
    with pytest.raises(Unavailable, match="silent"):
        open_after([Unavailable("silent")], 0)
    with pytest.raises(Unreachable):
        open_after([Unreachable("gone")], 60)
