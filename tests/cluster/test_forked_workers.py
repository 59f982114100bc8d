"""The workers that the tests fork (`tests/forked_workers`) are as distinct as usual ones."""

from __future__ import annotations

import os

import ray


def test_workers_draw_different_ids(ray_session: None) -> None:
    """With equal ids, two calls would be one task to an actor, whose process Ray then aborts."""

    @ray.remote(num_cpus=0, max_calls=1)
    def draw() -> tuple[int, str]:
        return os.getpid(), ray.NodeID.from_random().hex()

    drawn = [ray.get(draw.remote(), timeout=60) for _ in range(4)]
    assert [len(set(column)) for column in zip(*drawn, strict=True)] == [4, 4]
