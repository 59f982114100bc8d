"""Finding members through Ray if some of them do not answer."""

import asyncio

import pytest

from raycons.runtime.member.ray_support import rediscovery
from raycons.runtime.member.ray_support.rediscovery import FoundMember
from raycons.runtime.member.spec import MemberInfo, MemberState


def found(id: int) -> FoundMember:
    introduction = MemberInfo(
        uuid="1",
        id=id,
        state=MemberState.SERVING,
        reason="",
        nonce=1,
        incarnation=1,
        host="",
        node="",
        pid=1,
        address=None,
        transport="tcp",
        storage="disk",
        secret=b"",
        settings=b"",
    )
    return FoundMember(None, introduction)


@pytest.mark.slow
def test_one_answer_does_not_wait_long_for_members_that_are_paused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def find(cluster: str, uuid: str, id: int) -> FoundMember | None:
        await asyncio.sleep({1: 0.0, 2: 0.01, 3: 60.0}[id])
        return found(id)

    async def search() -> dict[int, FoundMember]:
        async with asyncio.timeout(10.0):
            return await rediscovery.find_members("prod", "", (1, 2, 3), rest_s=1.0)

    monkeypatch.setattr(rediscovery, "_find", find)
    assert asyncio.run(search()).keys() == {1, 2}
