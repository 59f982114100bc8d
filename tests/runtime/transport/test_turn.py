"""When a turn ends: after its read, or after all reads if many come together."""

import asyncio
from collections.abc import Callable
from typing import Any

from raycons.runtime.transport.turn import BATCH_WINDOW_S, MANY, TurnBatcher


class Loop:
    """A loop whose time and callbacks the test moves."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.soon: list[Callable[[], None]] = []

    def time(self) -> float:
        return self.now

    def call_soon(self, callback: Callable[[], None]) -> None:
        self.soon.append(callback)

    def run(self) -> None:
        soon, self.soon = self.soon, []
        for callback in soon:
            callback()


class Rig:
    """A turn whose handler answers whatever arrived."""

    def __init__(self) -> None:
        self.loop = Loop()
        self.turns = 0
        self.flushes = 0
        loop: Any = self.loop
        self.turn = TurnBatcher(loop, self._turn_over)

    def _turn_over(self) -> None:
        self.turns += 1
        self.turn.flush_later(self)
        self.turn.flush_later(self)

    def flush(self) -> None:
        self.flushes += 1

    def read(self) -> None:
        self.turn.arrived()
        self.turn.read_finished()


def crowded() -> Rig:
    """One whose last turns came close together."""
    rig = Rig()
    for _ in range(MANY + 1):
        assert rig.loop.soon == []
        rig.read()
    assert rig.turns == MANY + 1
    return rig


def test_a_turn_ends_with_its_read() -> None:
    rig = Rig()
    for turns in range(1, 3 * MANY):
        rig.read()
        assert (rig.turns, rig.flushes) == (turns, 2 * turns)
        assert rig.loop.soon == []  # not one more trip around the loop, not even to write
        rig.loop.now += BATCH_WINDOW_S / (MANY - 1)


def test_turns_in_a_crowd_wait_for_the_reads_of_all_sockets() -> None:
    rig = crowded()
    before = rig.turns
    for _ in range(3):  # and as long as reads do come together
        rig.loop.now += 1.0
        rig.read()
        rig.read()
        assert rig.turns == before
        rig.loop.run()
        before += 1
        assert rig.turns == before
        assert rig.flushes == 2 * rig.turns


def test_a_crowd_ends_when_waiting_brings_no_more_messages() -> None:
    rig = crowded()
    rig.loop.now += 1.0
    rig.read()
    rig.loop.run()
    before = rig.turns
    rig.read()
    assert rig.turns == before + 1


def test_a_read_that_brings_nothing_whole_ends_no_turn() -> None:
    rig = Rig()
    rig.turn.read_finished()
    assert rig.turns == 0
    assert rig.loop.soon == []


def test_a_turn_that_is_to_end_anyway_takes_the_read_with_it() -> None:
    rig = Rig()
    rig.turn.flush_later(rig)
    rig.read()
    assert rig.turns == 0
    rig.loop.run()
    assert rig.turns == 1
    assert rig.flushes == 3


def test_real_loops_have_the_clock_that_is_read() -> None:
    async def run() -> None:
        ended: list[bool] = []
        turn = TurnBatcher(asyncio.get_running_loop(), lambda: ended.append(True))
        turn.arrived()
        turn.read_finished()
        assert ended

    asyncio.run(run())
