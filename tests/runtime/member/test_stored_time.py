"""The replicated time of a stored state survives restarts and transfers, even without an entry."""

import msgspec
import pytest

from raycons.config import MemberSettings
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.consensus.contract import (
    Entry,
    EntryKind,
    HardState,
    InstallSnapshot,
    Persist,
    PersistAccepted,
    Proposal,
    SnapshotMeta,
    StageChunk,
)
from raycons.runtime.member.protocols import PROTOCOLS
from raycons.runtime.member.storage.layout import GroupKeys, LogBase, bootstrap, read_state_header
from raycons.runtime.member.storage.replica_storage import ReplicaStorage
from raycons.runtime.state_machines.contract import Table
from raycons.runtime.store.contract import Batch, Space
from raycons.runtime.store.memory import MemoryStore

GROUP = 1
ALONE = Configuration((Peer(1, 9, Role.VOTER),), 2)
BACKUP = LogBase(5, 3, 500)


class Member:
    """The storage of a replica that began with the state of `BACKUP`."""

    def __init__(self, protocol: str) -> None:
        self.protocol, self.store = protocol, MemoryStore()
        bootstrap(self.store, GROUP, 1, 9, ALONE, protocol, base=BACKUP)
        self.restart()

    def restart(self) -> None:
        open_storage = PROTOCOLS[self.protocol].storage
        self.storage: ReplicaStorage = open_storage(self.store, GROUP, MemberSettings())

    def log(self, index: int, term: int, time_us: int) -> None:
        entry = Entry(index, term, EntryKind.NOOP, 0, 7, time_us, b"")
        if self.protocol == "raft":
            self.storage.persist(Persist(index, 0, [entry], [(6, term)], None))
        else:
            self.storage.persist(PersistAccepted(index, [Proposal(term, entry)], None))

    def apply(self, index: int, term: int, time_us: int) -> None:
        self.storage.state.end_entry(index, term, time_us)
        assert self.storage.flush_chunk()

    def install(self, time_us: int) -> None:
        self.storage.stage(StageChunk(7, 0, msgspec.msgpack.encode([(0, b"key", b"new")])))
        meta = SnapshotMeta((8, 3), time_us, ALONE, 0)
        self.storage.install(InstallSnapshot(1, 7, meta, HardState(3, decided=8)))

    def lose_time(self) -> None:
        """Leave the header as 0.10.0 could."""
        header = msgspec.structs.replace(read_state_header(self.store, GROUP), time_us=0)
        batch = Batch()
        batch.put(Space.META, GroupKeys(GROUP).state, msgspec.msgpack.encode(header))
        self.store.write(batch)

    def check_time(self, time_us: int) -> None:
        """Write between entries, as an object's snapshot does."""
        self.storage.state.put(Table.CURRENT, b"piece", b"")
        assert self.storage.flush_chunk()
        assert read_state_header(self.store, GROUP).time_us == time_us
        assert self.storage.snapshot_meta().time_us == time_us  # for peers, backups and archives


@pytest.fixture(params=["raft", "multipaxos"])
def member(request: pytest.FixtureRequest) -> Member:
    return Member(request.param)


def test_a_restored_backup_keeps_its_time(member: Member) -> None:
    member.check_time(BACKUP.time_us)


def test_a_restart_keeps_the_time(member: Member) -> None:
    member.log(6, 3, 600)
    member.apply(6, 3, 600)
    member.restart()
    member.check_time(600)


def test_a_transferred_state_keeps_the_time_of_its_sender(member: Member) -> None:
    member.install(800)
    member.check_time(800)


def test_a_lost_time_is_recovered_from_the_last_applied_entry(member: Member) -> None:
    member.log(6, 3, 600)
    member.log(7, 3, 700)
    member.apply(6, 3, 600)
    member.lose_time()
    member.restart()
    member.check_time(600)


def test_a_lost_time_is_recovered_from_the_last_transfer(member: Member) -> None:
    member.install(800)
    member.lose_time()
    member.restart()
    member.check_time(800)


def test_a_lost_time_is_not_recovered_from_a_void_entry() -> None:
    member = Member("multipaxos")
    member.log(6, 4, 600)
    member.log(7, 3, 900)  # behind a higher ballot
    member.apply(7, 4, 600)
    member.lose_time()
    member.restart()
    assert member.storage.start.time_us == 600
