"""No amnesia, no twins: a lost, copied or damaged store cannot vote under its identity."""

import asyncio
import shutil
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import Entry, EntryId, EntryKind
from raycons.consensus.raft.messages import Append
from raycons.errors import StoreCorrupt, StoreError
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.member.process.lifecycle import MemberProcess
from raycons.runtime.member.process.local_store import LocalStore
from raycons.runtime.member.protocol import GROUP
from raycons.runtime.member.spec import MemberState
from raycons.runtime.member.storage.peers import PeerTable
from raycons.runtime.store import directory, incarnations
from raycons.runtime.store.contract import Batch, FileSyncable, Space
from raycons.runtime.store.memory import MemoryStore
from raycons.runtime.store.rocks import RocksStore
from raycons.runtime.transport.contract import SUPPORTED_VERSIONS, Greeting
from raycons.runtime.transport.handshake import MAX_GREETING_BYTES, encode_greeting
from raycons.selftest.mutants.patch import Patch
from tests.waiting import wait_until

from .local_cluster import CLUSTER, LocalCluster, local_cluster, member_spec, run_async


async def opened(member: MemberProcess) -> MemberProcess:
    """Wait until it is known whether the member can serve."""
    await wait_until(lambda: member.state is not MemberState.OPENING)
    return member


async def founded_and_written(members: LocalCluster) -> None:
    await members.bootstrap()
    await AsyncKv(members.client()).put("key", b"value")


# --- the disk is gone or damaged ------------------------------------------------------------------


@pytest.mark.slow
def test_a_constructor_run_again_on_a_lost_disk_makes_nothing(tmp_path: Path) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await founded_and_written(members)
            lost = next(id for id in members.members if id != members.leader())
            await members.stop(lost)
            shutil.rmtree(members.store_path(lost))
            again = await opened(members.open(lost))
            assert again.state is MemberState.VACANT
            assert not members.store_path(lost).exists()
            with pytest.raises(StoreError, match="vacant, not newly created"):
                await again.bootstrap(Configuration((), 0), {})

    run_async(story)


def plant_making_constructor(patch: Patch) -> None:
    """A constructor that finds no store makes one."""
    patch.edit(
        LocalStore.open,
        'return NoStoreReason(MemberState.VACANT, f"there is no store at {self.path}")',
        "self.create_directory()",
    )


@pytest.mark.slow
def test_a_constructor_that_makes_a_lost_store_anew_is_seen_and_let_in_by_nobody(
    tmp_path: Path,
) -> None:
    """The bug that the test above looks for, planted: it makes a store; nobody lets that in."""

    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await founded_and_written(members)
            leader = members.leader()
            lost = next(id for id in members.members if id != leader)
            await members.stop(lost)
            shutil.rmtree(members.store_path(lost))
            with Patch() as patch:
                plant_making_constructor(patch)
                again = await opened(members.open(lost))
            assert again.state is MemberState.MADE
            assert members.configuration is not None
            await again.bootstrap(members.configuration, {})
            members.share_addresses()
            await members.wait_for_counter(leader, "rejected_admission")
            assert members.status(lost)["connections"] == []

    run_async(story)


@pytest.mark.slow
def test_a_store_made_anew_under_an_old_id_is_a_stranger(tmp_path: Path) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await founded_and_written(members)
            leader = members.leader()
            lost = next(id for id in members.members if id != leader)
            await members.stop(lost)
            shutil.rmtree(members.store_path(lost))
            again = await opened(members.open(lost))
            await again.create_store()
            assert members.configuration is not None
            await again.bootstrap(members.configuration, {})
            members.share_addresses()
            await members.wait_for_counter(leader, "rejected_admission")
            await asyncio.sleep(0.5)  # more than two election timeouts: it campaigns in vain
            assert members.status(lost)["connections"] == []
            assert members.status(lost)["commit"] == 0
            assert members.leader() not in (0, lost)

    run_async(story)


def flip_a_bit(store: Path) -> None:
    """Damage the log, in a record that was synced before others were written."""
    log = store / "db" / "wal" / "1"
    raw = bytearray(log.read_bytes())
    raw[5000] ^= 1
    log.write_bytes(raw)


def leave_a_log(path: Path) -> None:
    """Write to a store, and end without closing it: what a kill leaves."""
    store = RocksStore(path / "db", create_if_missing=False)
    for number in range(100):
        batch = Batch()
        batch.put(Space.META, b"\xff\xff\xff\xfftest", b"%d" % number * 50)
        store.write(batch)
        store.sync()
    copy = path.with_name("copy")
    shutil.copytree(path / "db", copy)
    store.close()
    shutil.rmtree(path / "db")
    copy.rename(path / "db")


@pytest.mark.slow
def test_a_damaged_log_retires_the_identity_for_good(tmp_path: Path) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await founded_and_written(members)
            hurt = next(id for id in members.members if id != members.leader())
            await members.stop(hurt)
            leave_a_log(members.store_path(hurt))
            whole = tmp_path / "whole"
            shutil.copytree(members.store_path(hurt) / "db", whole)
            flip_a_bit(members.store_path(hurt))
            damaged = await opened(members.open(hurt))
            assert damaged.state is MemberState.RETIRED
            assert str(members.store_path(hurt)) in damaged.reason
            assert "replace it with a new one" in damaged.reason
            # Not even with its bytes mended: it may have been heard of as damaged, and replaced.
            shutil.rmtree(members.store_path(hurt) / "db")
            whole.rename(members.store_path(hurt) / "db")
            mended = await opened(members.open(hurt))
            assert mended.state is MemberState.RETIRED
            await AsyncKv(members.client()).put("the rest", b"serves")

    run_async(story)


@pytest.mark.slow
def test_a_damage_found_while_serving_retires_the_identity(tmp_path: Path) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await founded_and_written(members)
            hurt = members.leader()
            member = members.members[hurt]
            assert member.shell is not None
            # What a read of a table with a wrong checksum ends in.
            error = StoreCorrupt("Corruption: block checksum mismatch")

            def damaged(client: int, message: object, now: float) -> None:
                raise error

            member.shell.engine.handle_client = damaged  # type: ignore[method-assign]
            await AsyncKv(members.client()).put("key", b"later")  # another leader took over
            assert member.state is MemberState.RETIRED
            assert members.leader() not in (0, hurt)
            await members.stop(hurt)
            identity = directory.read_identity(members.store_path(hurt))
            assert identity.retired is not None
            assert "checksum" in identity.retired
            assert str(members.store_path(hurt)) in identity.retired

    run_async(story)


# --- copies of a store ----------------------------------------------------------------------------


@pytest.mark.slow
def test_a_disk_image_from_yesterday_does_not_serve(tmp_path: Path) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await founded_and_written(members)
            leader = members.leader()
            copied = next(id for id in members.members if id != leader)
            image = tmp_path / "image"
            await members.stop(copied)
            shutil.copytree(members.root(copied), image)
            await members.reopen(copied)
            await members.connected(leader, copied)
            await members.stop(copied)

            for _ in range(3):  # opening it again and again makes it no younger
                rejected = members.counters(leader)["rejected_admission"]
                old = await members.reopen(copied, image)
                await members.wait_for_counter(leader, "rejected_admission", rejected + 1)
                assert copied not in members.status(leader)["connections"]
                assert old.status()["connections"] == []
                await members.stop(copied)
            # The store itself is welcome.
            await members.reopen(copied)
            await members.connected(leader, copied)

    run_async(story)


def test_a_store_is_known_by_the_openings_on_the_way() -> None:
    book = PeerTable(MemoryStore())

    def greeting(incarnation: int, opening: int, *earlier: int) -> Greeting:
        return Greeting(SUPPORTED_VERSIONS, "c", 2, 7, incarnation, opening, None, earlier)

    assert book.record_peer(greeting(5, 500, 400, 300))
    assert not book.record_peer(greeting(5, 500, 400, 300))  # no news
    assert book.rejection_reason(greeting(6, 600, 500, 400)) is None
    assert book.rejection_reason(greeting(8, 800, 700, 600, 500)) is None
    assert "copy" in (book.rejection_reason(greeting(6, 666, 555, 400)) or "")
    assert "copy" in (book.rejection_reason(greeting(8, 888, 777, 666, 555)) or "")
    # Known limit: more openings lie between than the greeting tells of.
    assert book.rejection_reason(greeting(9, 999, 888, 777, 666)) is None


def test_a_greeting_lists_a_bounded_number_of_openings() -> None:
    store = MemoryStore()
    told = [
        incarnations.record_opening(store) for _ in range(incarnations.REMEMBERED_OPENINGS + 10)
    ]
    before = tuple(each.opening for each in reversed(told[:-1]))
    assert told[-1].incarnation == len(told)
    assert told[-1].earlier == before[: incarnations.REMEMBERED_OPENINGS]
    whole = Greeting(SUPPORTED_VERSIONS, "c" * 36, 2, 2**63, 2**32, 2**63, ("h" * 255, 65535))
    whole = msgspec.structs.replace(whole, earlier=(2**63,) * incarnations.REMEMBERED_OPENINGS)
    assert len(encode_greeting(whole)) <= MAX_GREETING_BYTES


@pytest.mark.slow
def test_of_two_holders_of_one_image_the_second_gets_no_place(tmp_path: Path) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await founded_and_written(members)
            leader = members.leader()
            copied = next(id for id in members.members if id != leader)
            await members.stop(copied)
            shutil.copytree(members.root(copied), tmp_path / "twin")
            await members.reopen(copied)
            await members.connected(leader, copied)
            before = members.counters(leader)
            twin = await opened(MemberProcess(member_spec(tmp_path / "twin", copied)))
            twin.update_addresses(members.addresses())
            await wait_until(
                lambda: (
                    members.counters(leader)["rejected_identity"]
                    + members.counters(leader)["rejected_admission"]
                    > before["rejected_identity"] + before["rejected_admission"]
                )
            )
            assert twin.status()["connections"] == []
            assert copied in members.status(leader)["connections"]
            await twin.close()

    run_async(story)


@pytest.mark.slow
def test_the_age_of_a_peer_is_remembered_over_a_restart(tmp_path: Path) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await founded_and_written(members)
            copied = next(id for id in members.members if id != members.leader())
            await members.stop(copied)
            shutil.copytree(members.root(copied), tmp_path / "image")
            await members.reopen(copied)
            others = [id for id in members.members if id != copied]
            for other in others:
                await members.connected(other, copied)
            await members.stop(copied)
            for other in others:
                await members.stop(other)
            for other in others:
                await members.reopen(other)
            await members.reopen(copied, tmp_path / "image")
            for other in others:
                await members.wait_for_counter(other, "rejected_admission")
            assert members.status(copied)["connections"] == []

    run_async(story)


@pytest.mark.slow
def test_the_age_of_a_peer_is_on_disk_though_nothing_else_is_written(tmp_path: Path) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await founded_and_written(members)
            one = members.members[1]
            assert one.shell is not None
            assert one.local.store is not None
            synced: list[bytes | None] = []
            store, key = one.local.store, b"\xfe\xff\xff\xffpeer/" + (9).to_bytes(8, "big")
            assert isinstance(store, FileSyncable)
            begin_sync = store.begin_sync

            def beginning() -> list[int] | None:
                held = store.get(Space.META, key)
                files = begin_sync()
                synced.append(held if files else None)
                return files

            store.begin_sync = beginning  # type: ignore[method-assign]
            stranger = Greeting(SUPPORTED_VERSIONS, "x", 9, 5, 3, 77, None)
            one.shell.connected(9, stranger)
            await wait_until(lambda: any(synced), "a sync that covers the record", 5.0)
            record = msgspec.msgpack.decode(synced[-1] or b"")
            assert record[:3] == [5, 3, 77]

    run_async(story)


@pytest.mark.slow
def test_one_process_at_a_time_holds_a_store(tmp_path: Path) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap([1])
            twin = await opened(MemberProcess(member_spec(members.root(1), 1)))
            assert twin.state is MemberState.FAILED
            assert "held by process" in twin.reason
            for task in twin._tasks:
                task.cancel()

    run_async(story)


@pytest.mark.slow
def test_a_store_of_another_cluster_of_that_name_is_not_opened(tmp_path: Path) -> None:
    async def story() -> None:
        directory.create(tmp_path, cluster_name=CLUSTER, cluster_id="another", replica=1)
        before = directory.read_identity(directory.replica_path(tmp_path, CLUSTER, 1))
        member = await opened(MemberProcess(member_spec(tmp_path, 1)))
        assert member.state is MemberState.VACANT
        assert "another cluster" in member.reason
        with pytest.raises(StoreError, match="already exists"):
            await member.create_store()
        path = directory.replica_path(tmp_path, CLUSTER, 1)
        assert directory.read_identity(path) == before

    run_async(story)


@pytest.mark.slow
def test_a_member_that_is_asked_to_cut_a_committed_entry_keeps_its_store(tmp_path: Path) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await founded_and_written(members)
            witness = members.members[members.leader()]
            said, path = witness.status(), witness.local.path
            term, other = said["term"] + 100, said["id"] % 3 + 1
            entries = tuple(
                Entry(index, term, EntryKind.NOOP, 0, 1, 0, b"") for index in range(1, 50)
            )
            assert witness.shell is not None
            witness.shell.received(other, GROUP, Append(term, EntryId(0, 0), entries, 0))
            assert witness.state is MemberState.RETIRED
            assert f"{path} may hold the only copy" in witness.reason
            await members.stop(said["id"])
            assert (await opened(members.open(said["id"]))).state is MemberState.RETIRED
            with closing(RocksStore(path / "db", create_if_missing=False)) as store:
                assert any(b"value" in entry for _, entry in store.scan(Space.LOG, b"", b"\xff"))

    run_async(story)


@pytest.mark.slow
def test_an_old_copy_counts_as_retired_until_the_store_itself_returns(tmp_path: Path) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await founded_and_written(members)
            await members.stop(3)
            shutil.copytree(members.root(3), tmp_path / "image")
            await members.reopen(3)
            for other in 1, 2:
                await members.connected(other, 3)
            await members.stop(3)
            await members.reopen(3, tmp_path / "image")
            await wait_until(lambda: members.summary().replicas[2].state == "retired")
            status = members.summary()
            assert "rejected by replica 1 and replica 2" in status.replicas[2].reason
            assert "copy" in status.replicas[2].reason
            assert status.tolerates < 1
            await members.stop(3)
            await members.reopen(3)
            assert members.summary().replicas[2].state == "serving"

    run_async(story)
