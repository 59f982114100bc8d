"""A task for every node is repeated if Ray loses it."""

import asyncio
import os
from pathlib import Path

import pytest

from raycons.runtime.cluster.hosts import on_every_node


@pytest.mark.usefixtures("ray_session")
def test_a_node_answers_although_its_first_task_was_lost(tmp_path: Path) -> None:
    def answer_the_second_time(node: str) -> str:
        if not (tried := tmp_path / node).exists():
            tried.touch()
            os._exit(1)
        return "answer"

    assert {*asyncio.run(on_every_node(answer_the_second_time, ())).values()} == {"answer"}
