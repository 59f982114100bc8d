"""A replica that failed with an unexpected error continues from its store after a pause."""

from pathlib import Path

import pytest

from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.member.process import lifecycle
from raycons.runtime.member.process.lifecycle import MemberProcess
from raycons.runtime.member.spec import MemberState
from tests.recording import Recordings
from tests.waiting import wait_until

from .local_cluster import local_cluster, run_async


async def break_down(member: MemberProcess) -> None:
    def tick(now: float) -> None:
        raise ZeroDivisionError("planted")

    assert member.shell is not None
    member.shell.engine.tick = tick  # type: ignore[method-assign]
    await wait_until(lambda: member.state is MemberState.FAILED)
    assert member.reason == "ZeroDivisionError: planted"


@pytest.mark.slow
def test_in_memory_it_goes_on_with_what_it_held(
    tmp_path: Path, recordings: Recordings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lifecycle, "BROKE_AGAIN_S", 0.05)

    async def story() -> None:
        async with local_cluster(tmp_path, storage="memory") as members:
            await members.bootstrap([1])
            kv = recordings.wrap(AsyncKv(members.client()))
            await kv.put("a", b"1")
            for _ in range(2):
                await break_down(members.members[1])
                await wait_until(members.leader, "it leads again")
                assert await kv.get("a") == b"1"

    run_async(story)


@pytest.mark.slow
def test_in_memory_it_begins_a_new_life(
    tmp_path: Path, recordings: Recordings, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Members of registers number sessions by it: a number that came again had old answers.
    monkeypatch.setattr(lifecycle, "BROKE_AGAIN_S", 0.05)

    async def story() -> None:
        async with local_cluster(tmp_path, storage="memory", protocol="caspaxos") as members:
            member = members.open(1)
            made = await member.create_store()
            founder = Peer(1, made.nonce, Role.VOTER, host=made.host)
            await member.bootstrap(Configuration((founder,), next_id=2), {})
            for life in (1, 2, 3):
                assert members.status(1)["incarnation"] == life
                kv = recordings.wrap(AsyncKv(members.client()))
                await kv.put("a", b"%d" % life)
                assert await kv.get("a") == b"%d" % life
                await break_down(member)
                await wait_until(lambda: member.state is MemberState.SERVING)

    run_async(story)


@pytest.mark.slow
@pytest.mark.parametrize(("steady_s", "pause_s"), [(0.0, 0.01), (60.0, 0.3)])
def test_on_disk_its_process_ends_the_later_the_sooner_it_broke(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, steady_s: float, pause_s: float
) -> None:
    ends: list[int] = []
    monkeypatch.setattr(lifecycle, "STEADY_S", steady_s)
    monkeypatch.setattr(lifecycle, "REOPEN_AFTER_S", 0.01)
    monkeypatch.setattr(lifecycle, "BROKE_AGAIN_S", 0.3)

    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap([1])
            member = members.members[1]
            monkeypatch.setattr(lifecycle.os, "_exit", ends.append)
            broke_at = lifecycle.boottime()
            await break_down(member)
            await wait_until(lambda: ends)
            assert lifecycle.boottime() - broke_at >= pause_s
            await member.close()

    run_async(story)
    assert ends == [70]
