"""A task for every node is repeated if Ray loses it, but only while its caller waits."""

import asyncio
import os
import signal
import time
from pathlib import Path

import pytest

from raycons.runtime.cluster.hosts import on_every_node, on_nodes

pytestmark = pytest.mark.usefixtures("ray_session")

RETRY_S = 5.0  # in which Ray would have repeated a task


def test_a_node_answers_although_its_first_task_was_lost(tmp_path: Path) -> None:
    def answer_the_second_time(node: str) -> str:
        if not (tried := tmp_path / node).exists():
            tried.touch()
            os._exit(1)
        return "answer"

    assert {*asyncio.run(on_every_node(answer_the_second_time, ())).values()} == {"answer"}


def test_a_task_is_not_repeated_after_its_caller_has_given_up(tmp_path: Path) -> None:
    """A late task of `destroy` would delete the next cluster of that name."""

    def hang(node: str) -> None:
        (tmp_path / str(os.getpid())).touch()
        time.sleep(60)

    async def give_up_and_kill_the_worker() -> None:
        asking = asyncio.create_task(on_nodes(hang, ()))
        for _ in range(1200):
            if workers := os.listdir(tmp_path):
                break
            await asyncio.sleep(0.05)
        asking.cancel()
        await asyncio.wait([asking])
        os.kill(int(workers[0]), signal.SIGKILL)
        await asyncio.sleep(RETRY_S)

    asyncio.run(give_up_and_kill_the_worker())
    assert len(os.listdir(tmp_path)) == 1
