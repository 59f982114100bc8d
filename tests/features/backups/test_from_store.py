"""`raycons backup --from-store`: what the file contains, and which folders are refused."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from msgspec import Raw
from msgspec.msgpack import encode
from msgspec.structs import replace

from raycons.cli.main import run
from raycons.config import MemberSettings
from raycons.consensus.configuration import Configuration, Duty, Peer, Role
from raycons.consensus.contract import Entry, EntryKind, Proposal
from raycons.errors import (
    BadArgument,
    StoreCorrupt,
    StoreError,
    StoreFormatMismatch,
    StoreLocked,
    Unsupported,
)
from raycons.features.backups.file import read_header
from raycons.features.backups.from_store import save_store
from raycons.features.backups.source import BackupSource
from raycons.runtime.cluster.hosts import decode_settings, encode_settings
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.member.opening import bootstrap
from raycons.runtime.member.protocol import GROUP
from raycons.runtime.member.replay import Replay, in_pieces
from raycons.runtime.member.storage import layout
from raycons.runtime.member.storage.state_view import SnapshotInstaller, decode_chunk
from raycons.runtime.state_machines.contract import VERSION, Table, with_stamp
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.kv.commands import Put
from raycons.runtime.state_machines.sessions.commands import InternalCommand
from raycons.runtime.store import directory
from raycons.runtime.store.contract import Batch, Space
from raycons.runtime.store.memory import MemoryStore
from tests import releases
from tests.runtime.state_machines.dict_state import DictState
from tests.runtime.state_machines.test_restored import pairs

from . import crashed_member

THREE = Configuration(tuple(Peer(id, id, Role.VOTER) for id in (1, 2, 3)), 4, version=VERSION)
KEYS = layout.GroupKeys(GROUP)
PROTOCOLS = ("raft", "multipaxos")


def put(index: int, key: bytes, term: int = 1, time_us: int = 0, value: bytes = b"v") -> Entry:
    command = encode(InternalCommand(Raw(encode([Put(key, value)]))))
    return Entry(index, term, EntryKind.COMMAND, 0, VERSION, time_us, with_stamp(command, b""))


def store_with(
    root: Path,
    entries: Sequence[Entry],
    protocol: str = "raft",
    duty: Duty = Duty.ALL,
    configuration: Configuration = THREE,
    **settings: Any,
) -> Path:
    """The folder of a member that has stored these entries, and knows of no commit."""
    stored = encode_settings(ClusterSettings(protocol=protocol, **settings))
    directory.create(root, cluster_name="prod", cluster_id="uuid+2", replica=3, settings=stored)
    with closing(directory.open(root, "prod", 3)) as held, closing(held.open_store()) as store:
        bootstrap(store, GROUP, 3, 3, configuration, protocol, duty)
        batch = Batch()
        if protocol == "raft":
            layout.put_entries(batch, KEYS, entries)
        else:
            layout.put_proposals(batch, KEYS, [Proposal(each.term, each) for each in entries])
        store.write(batch)
        store.sync()
    return held.path


def restored(file: Path) -> KeyValueMachine:
    """The state machine of a cluster that is restored from the file."""
    source, state, has_more = BackupSource(str(file)), DictState(), True
    with closing(source._reader):
        while has_more:
            piece, has_more = source.next_piece()
            for _, key, value in decode_chunk(piece):
                state.put(Table.CURRENT, key, value)
    machine = KeyValueMachine(state)
    machine.load()
    return machine


def saved(folder: Path, file: Path) -> dict[bytes, bytes]:
    save_store(folder, file)
    return {pair.key: pair.value for pair in pairs(restored(file))}


def contents(folder: Path) -> dict[Path, tuple[int, int]]:
    files = (path for path in folder.rglob("*") if path.is_file())
    return {path: (path.stat().st_mtime_ns, hash(path.read_bytes())) for path in files}


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (tmp_path / "out").mkdir()
    return tmp_path / "out" / "survivor.backup"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return store_with(tmp_path, [put(1, b"a"), put(2, b"b")])


@pytest.mark.slow
def test_the_command_saves_a_store_warns_and_changes_nothing(
    folder: Path, file: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before = contents(folder)
    assert run(["backup", str(file), "--from-store", str(folder), "--format", "json"]) == 0
    out, err = capsys.readouterr()
    assert json.loads(out).items() >= {"cluster": "prod", "revision": 2}.items()
    assert "the latest writes may be missing" in err
    assert "never committed may appear" in err
    assert [pair.key for pair in pairs(restored(file))] == [b"a", b"b"]
    assert read_header(file).uuid == "uuid"
    assert contents(folder) == before
    assert [*file.parent.iterdir()] == [file]


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize("commit", ["", "b9933a3f"], ids=["this release", "0.7.0"])
def test_a_crashed_member_has_every_write_that_it_acknowledged(
    tmp_path: Path, file: Path, protocol: str, commit: str
) -> None:
    # With the release's own tests, because the program uses their helpers.
    release = releases.check_out(commit, tmp_path / "release", ".") if commit else releases.ROOT
    program = [sys.executable, crashed_member.__file__, str(tmp_path), protocol]
    subprocess.run(program, env=os.environ | {"PYTHONPATH": str(release)}, check=True)
    folder = tmp_path / "host-1" / "prod" / "replica-1"
    assert saved(folder, file) == crashed_member.WRITTEN


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_the_log_continues_an_installed_snapshot(tmp_path: Path, file: Path, protocol: str) -> None:
    leader = Replay(MemoryStore(), MemberSettings(), layout.EMPTY)
    leader.apply(put(1, b"in the snapshot"))
    folder = store_with(tmp_path, [put(2, b"in the log")], protocol)
    with closing(directory.open(tmp_path, "prod", 3)) as held, closing(held.open_store()) as store:
        staging = SnapshotInstaller(store, GROUP, 2)
        for piece, _ in in_pieces(leader.records()):
            staging.add(piece)
        batch = Batch()
        batch.put(Space.META, KEYS.state, encode(layout.StateHeader(2, 1, 1, 0, THREE, 0, 50)))
        batch.put(Space.META, KEYS.log_base, encode(layout.LogBase(1, 1, 50)))
        store.write(batch)
        store.sync()
    assert saved(folder, file).keys() == {b"in the snapshot", b"in the log"}
    assert read_header(file).time_us == 50, "time never runs backward"


@pytest.mark.slow
@pytest.mark.parametrize("duty", [Duty.ALL, Duty.REPLICA])
def test_slots_count_up_to_the_first_gap_unless_they_are_void(
    tmp_path: Path, file: Path, duty: Duty
) -> None:
    slots = [
        put(1, b"first", term=1, time_us=1),
        Entry(2, 2, EntryKind.CONFIGURATION, 0, VERSION, 2, encode(replace(THREE, window=8))),
        put(3, b"void", term=1, time_us=19),
        put(4, b"last", term=2, time_us=3),
        put(6, b"behind a gap", term=2, time_us=4),
    ]
    folder = store_with(tmp_path, slots, "multipaxos", duty)
    assert saved(folder, file).keys() == {b"first", b"last"}
    assert read_header(file).time_us == 3


@pytest.mark.slow
@pytest.mark.parametrize(
    ("protocol", "terms", "newest"),
    [
        ("raft", (1, 2, 2), (2, 3)),
        ("multipaxos", (1, 2, 2), (2, 3)),
        ("multipaxos", (1, 2, 1, 1), (2, 2)),  # the rest of a deposed leader's proposals
        ("multipaxos", (1, 1, None, 2), (1, 2)),
    ],
)
def test_the_command_says_where_a_log_ends(
    tmp_path: Path,
    file: Path,
    capsys: pytest.CaptureFixture[str],
    protocol: str,
    terms: tuple[int | None, ...],
    newest: tuple[int, int],
) -> None:
    entries = [put(index, b"k", term) for index, term in enumerate(terms, 1) if term]
    folder = store_with(tmp_path, entries, protocol)
    assert run(["backup", str(file), "--from-store", str(folder)]) == 0
    term, index = newest
    assert f"in term {term} at index {index}" in " ".join(capsys.readouterr().out.split())


@pytest.mark.slow
def test_tokens_and_ids_skip_those_of_members_that_were_far_ahead(folder: Path, file: Path) -> None:
    three_months = 92 * 86_400 * 100_000
    assert save_store(folder, file).revision == 2
    assert restored(file).revision > 2 + three_months
    assert read_header(file).index > 2 + three_months


@pytest.mark.slow
def test_entries_are_applied_with_the_limits_of_their_cluster(tmp_path: Path, file: Path) -> None:
    entries = [put(1, b"refused", value=bytes(2000)), put(2, b"stored")]
    folder = store_with(tmp_path, entries, member=MemberSettings(max_value_bytes=1000))
    assert saved(folder, file).keys() == {b"stored"}


@pytest.mark.slow
def test_lost_settings_are_read_from_the_store(tmp_path: Path, file: Path) -> None:
    folder = store_with(tmp_path, [put(1, b"a")], "multipaxos")
    (folder / directory.SETTINGS).write_bytes(b"")
    with pytest.warns(UserWarning, match="settings.json cannot be read"):
        assert saved(folder, file).keys() == {b"a"}
    assert decode_settings(read_header(file).settings.encode()).protocol == "multipaxos"


@pytest.mark.slow
def test_a_retired_store_is_saved_with_a_warning(folder: Path, file: Path) -> None:
    with closing(directory.open(folder.parents[1], "prod", 3)) as held:
        held.retire("it was removed")
    with pytest.warns(UserWarning, match="replica 3 was retired.*it was removed"):
        assert saved(folder, file).keys() == {b"a", b"b"}


def make_unreadable(folder: Path, *patterns: str) -> None:
    """Permissions would not stop root, but a link to itself does."""
    for pattern in patterns:
        for path in [*folder.glob(pattern)] or [folder / pattern]:
            path.unlink(missing_ok=True)
            path.symlink_to(path)


@pytest.mark.slow
@pytest.mark.parametrize(
    "unneeded",
    [
        ("db/LOG", "db/OPTIONS-*", "db/*.json", "db/IDENTITY", "db/LOCK", "db/wal.end"),
        ("db/000001.sst", "db/MANIFEST-000000", "db/wal/5"),
    ],
)
def test_unreadable_files_that_the_store_does_not_need_are_left_out(
    folder: Path, file: Path, unneeded: tuple[str, ...]
) -> None:
    make_unreadable(folder, "secret", *unneeded)
    with pytest.warns(UserWarning, match=f"cannot read .*{folder / unneeded[-1]} "):
        assert saved(folder, file).keys() == {b"a", b"b"}


# --- refusals -------------------------------------------------------------------------------------


def refused(folder: Path, file: Path, error: type[Exception], name: str | None = None) -> str:
    """The message of the error, which leaves an earlier backup intact, and nothing else behind."""
    file.write_bytes(b"earlier")
    with pytest.raises(error) as raised:
        save_store(folder, file, name)
    assert [*file.parent.iterdir()] == [file]
    assert file.read_bytes() == b"earlier"
    return str(raised.value)


@pytest.mark.slow
def test_a_store_in_use_is_refused(folder: Path, file: Path) -> None:
    with closing(directory.open(folder.parents[1], "prod", 3)):
        assert "raycons down" in refused(folder, file, StoreLocked)


def test_a_wrong_folder_is_refused(folder: Path, file: Path) -> None:
    for above in folder.parents[:2]:
        assert f"is not a member's store: pass {folder}" in refused(above, file, BadArgument)
    for other in (folder / "db", folder / "lock"):
        assert "a folder named replica-N" in refused(other, file, BadArgument)
    assert "does not exist" in refused(folder.with_name("replica-9"), file, BadArgument)
    assert "belongs to cluster 'prod'" in refused(folder, file, BadArgument, name="test")
    with pytest.raises(BadArgument, match="inside the store"):
        save_store(folder, folder / "backup")


@pytest.mark.slow
def test_caspaxos_is_refused(tmp_path: Path, file: Path) -> None:
    assert "caspaxos" in refused(store_with(tmp_path, [], "caspaxos"), file, Unsupported)


@pytest.mark.slow
@pytest.mark.parametrize("duty", [Duty.ACCEPTOR, Duty.PROPOSER, Duty.PROXY])
def test_a_role_without_keys_is_refused(tmp_path: Path, file: Path, duty: Duty) -> None:
    folder = store_with(tmp_path, [put(1, b"a")], "multipaxos", duty)
    assert f"role {duty.name.lower()}, which holds no keys" in refused(folder, file, Unsupported)


@pytest.mark.slow
def test_a_member_that_has_received_nothing_is_refused(tmp_path: Path, file: Path) -> None:
    joining = store_with(tmp_path, [], configuration=Configuration((), 1))
    directory.create(tmp_path, cluster_name="prod", cluster_id="uuid", replica=4)
    for folder in (joining, joining.with_name("replica-4")):
        assert "has not received any data" in refused(folder, file, BadArgument)


@pytest.mark.slow
def test_a_newer_format_is_refused(tmp_path: Path, file: Path) -> None:
    newer = replace(THREE, version=VERSION + 1)
    for folder in (
        store_with(tmp_path / "state", [put(1, b"a")], configuration=newer),
        store_with(tmp_path / "entry", [replace(put(1, b"a"), version=VERSION + 1)]),
    ):
        assert "upgrade raycons" in refused(folder, file, StoreFormatMismatch)


@pytest.mark.slow
@pytest.mark.parametrize("pattern", ["identity.json", "db", "db/CURRENT", "db/*.sst"])
def test_a_damaged_store_is_refused(folder: Path, file: Path, pattern: str) -> None:
    for path in [*folder.glob(pattern)]:
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.write_bytes(bytes(path.stat().st_size))
    message = refused(folder, file, StoreCorrupt)
    assert str(folder) in message
    assert str(file.parent) not in message, "the copy is gone"


@pytest.mark.slow
@pytest.mark.parametrize(
    "needed", [("db/*.sst",), ("db/MANIFEST-*",), ("db/wal/1",), ("db/wal.end", "db/wal/1")]
)
def test_an_unreadable_file_that_the_store_needs_is_named(
    folder: Path, file: Path, tmp_path: Path, needed: tuple[str, ...]
) -> None:
    crashed = tmp_path / "crashed"
    with closing(directory.open(tmp_path, "prod", 3)) as held, closing(held.open_store()) as store:
        batch = Batch()
        layout.put_entries(batch, KEYS, [put(3, b"only in the write-ahead log")])
        store.write(batch)
        store.sync()
        shutil.copytree(folder, crashed)
    make_unreadable(crashed, *needed)
    message = refused(crashed, file, StoreError)
    assert str(crashed / needed[-1].partition("*")[0]) in message
    assert "Too many levels of symbolic links" in message
