"""A member whose files are gone acknowledges nothing, and its dead tasks are reported."""

import errno
from pathlib import Path
from unittest.mock import Mock

import pytest

from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.errors import NotApplied, OutcomeUnknown
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.member.process import disk_watch
from raycons.runtime.store.rocks import RocksStore
from tests.disks import lose_store
from tests.recording import Recordings
from tests.waiting import wait_until

from .local_cluster import LocalCluster, local_cluster, run_async


@pytest.fixture(autouse=True)
def frequent_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(disk_watch, "FILES_POLL_S", 0.02)


async def lose_files(members: LocalCluster, id: int) -> None:
    lose_store(members.store_path(id))
    await wait_until(lambda: members.status(id)["state"] == "retired")
    assert str(members.store_path(id)) in members.status(id)["reason"]


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "caspaxos"])
def test_a_lone_member_without_files_refuses_writes(
    tmp_path: Path, recordings: Recordings, protocol: str
) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path, protocol=protocol) as members:
            made = await members.open(1).create_store()
            founder = Peer(1, made.nonce, Role.VOTER, host=made.host)
            await members.members[1].bootstrap(Configuration((founder,), next_id=2), {})
            kv = recordings.wrap(AsyncKv(members.client()))
            await kv.put("key", b"old")
            await lose_files(members, 1)
            with pytest.raises(NotApplied):
                await kv.put("key", b"new", timeout=0.5)
            assert (members.summary().leader, members.summary().tolerates) == (0, -1)
            assert members.status(1)["dead_tasks"] == []

    run_async(story)


@pytest.mark.slow
def test_a_member_without_files_is_part_of_no_quorum(
    tmp_path: Path, recordings: Recordings
) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap()
            kv = recordings.wrap(AsyncKv(members.client()))
            await kv.put("key", b"1")
            await lose_files(members, members.leader())
            await kv.put("key", b"2")  # the other two continue
            await wait_until(lambda: members.summary().tolerates == 0)
            leader = members.leader()
            (follower,) = (
                one.id
                for one in members.summary().replicas
                if one.state == "serving" and one.id != leader
            )
            await lose_files(members, follower)
            with pytest.raises((NotApplied, OutcomeUnknown)):
                await kv.put("key", b"3", timeout=1)

    run_async(story)


@pytest.mark.slow
def test_other_errors_of_a_check_stop_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    checks = {
        name: Mock(side_effect=OSError(errno.EMFILE, "Too many open files"))
        for name in ("missing_file", "has_large_deletions", "has_garbage")
    }
    for name, check in checks.items():
        monkeypatch.setattr(RocksStore, name, check)

    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap([1])
            files, *space = checks.values()
            await wait_until(lambda: min(files.call_count, sum(it.call_count for it in space)) > 1)
            await AsyncKv(members.client()).put("key", b"value")
            assert members.status(1)["dead_tasks"] == []

    run_async(story)


@pytest.mark.slow
def test_a_task_that_dies_is_in_the_status_and_the_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(RocksStore, "missing_file", Mock(side_effect=KeyError("planted")))

    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap([1])
            note = "in replica 1, the task monitor_files died of KeyError: 'planted'"
            await wait_until(lambda: any(note in each for each in members.summary().notes))

    run_async(story)
    assert "event=task-died task='monitor_files'" in caplog.text
