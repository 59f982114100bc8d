"""The workers that the tests fork (`tests/forked_workers`) are as distinct as usual ones."""

import os

import pytest
import ray


def test_workers_draw_different_ids(ray_session: None) -> None:
    """With equal ids, two calls would be one task to an actor, whose process Ray then aborts."""

    @ray.remote(num_cpus=0, max_calls=1)
    def draw() -> tuple[int, str]:
        return os.getpid(), ray.NodeID.from_random().hex()

    drawn = [ray.get(draw.remote(), timeout=60) for _ in range(4)]
    assert [len(set(column)) for column in zip(*drawn, strict=True)] == [4, 4]


@pytest.mark.long
def test_a_worker_gets_its_variables_as_ray_gives_them(ray_session: None) -> None:
    @ray.remote(num_cpus=0)
    def read() -> str:
        return os.environ["GIVEN"]

    values = {"it's plain": "it's plain", "${HOME}/x": f"{os.environ['HOME']}/x"}
    calls = [read.options(runtime_env={"env_vars": {"GIVEN": each}}).remote() for each in values]
    assert ray.get(calls, timeout=60) == [*values.values()]


def test_a_worker_inherits_nothing_from_the_worker_of_another_program(ray_session: None) -> None:
    @ray.remote(num_cpus=0, max_calls=1)
    def read() -> tuple[str | None, bytes]:
        from raycons.features.jobs.maps.code.functions import (
            _THIS_RUN,  # read or drawn during the import
        )

        return os.environ.get("RAYCONS_PROGRAM"), _THIS_RUN

    for program in ("first", "second"):
        call = read.options(runtime_env={"env_vars": {"RAYCONS_PROGRAM": program}}).remote()
        assert ray.get(call, timeout=60) == (program, program.encode())
    call = read.options(runtime_env={"env_vars": {"RAYCONS_ENV": "third"}}).remote()
    assert ray.get(call, timeout=60)[0] is None
