"""The archiver reads the next pieces of a copy while it writes the last ones."""

import asyncio
from typing import Any, cast

import pytest

from raycons.errors import Unavailable
from raycons.features.archive.running.members import PIECES_AHEAD, ClusterSource

PIECES = 3 * PIECES_AHEAD


class Member:
    """A client of a cluster whose only member loses the copy number 1 after two pieces."""

    def __init__(self) -> None:
        self.asked: list[tuple[int, int]] = []
        self._is_busy = False

    async def inspect(self, member: int = 0, copy: Any = None, **_: Any) -> dict[str, Any]:
        if copy is None:
            return {"id": 1}
        assert not self._is_busy
        self.asked.append(copy)
        self._is_busy = True
        await asyncio.sleep(0)
        self._is_busy = False
        records = b"" if copy == (1, 2) else b"%d" % copy[1]
        return {"copy": copy[0], "records": records, "final": copy[1] == PIECES - 1}


def source_of(member: Member) -> ClusterSource:
    return ClusterSource(cast(Any, None), cast(Any, member), cast(Any, None))


async def until_idle() -> None:
    await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)


def test_pieces_are_read_ahead_in_order_and_within_a_bound() -> None:
    async def story() -> None:
        source = source_of(member := Member())
        for number in range(PIECES):
            assert (await source.piece(2, number)).records == b"%d" % number
            await until_idle()
            assert member.asked == [(2, n) for n in range(min(number + PIECES_AHEAD + 1, PIECES))]

    asyncio.run(story())


def test_a_lost_copy_fails_at_its_piece_and_the_next_one_begins_anew() -> None:
    async def story() -> None:
        source = source_of(member := Member())
        for number in range(2):
            await source.piece(1, number)
            await until_idle()
        with pytest.raises(Unavailable, match="restarted"):
            await source.piece(1, 2)
        assert (await source.piece(2, 0)).copy == 2
        assert member.asked[:4] == [(1, 0), (1, 1), (1, 2), (2, 0)]

    asyncio.run(story())
