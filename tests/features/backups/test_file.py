"""A backup is read whole or refused."""

import os
import resource
from pathlib import Path

import msgspec
import pytest

from raycons.errors import BadArgument, StoreCorrupt, StoreFormatMismatch
from raycons.features.backups.file import BackupHeader, BackupReader, BackupWriter, read_header
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.store.directory import FORMAT

HEADER = BackupHeader(
    cluster="prod",
    uuid="u",
    settings="{}",
    made_at=1.5,
    store_format=FORMAT,
    version=VERSION,
    revision=7,
    index=9,
    term=2,
    time_us=3,
)
PIECES = [b"a" * 100_000, b"b", os.urandom(3000)]


def written(file: Path, header: BackupHeader = HEADER) -> Path:
    with BackupWriter(file) as writer:
        writer.begin(header)
        for piece in PIECES:
            writer.add(piece)
        assert not file.exists()
        assert writer.finish() == file.stat().st_size < 5000
    return file


def test_a_backup_is_read_as_it_was_written(tmp_path: Path) -> None:
    reader = BackupReader(written(tmp_path / "prod.backup"))
    reader.check()
    assert reader.header == HEADER
    assert reader.count() == len(PIECES)
    assert [*reader.chunks()] == PIECES
    assert os.listdir(tmp_path) == ["prod.backup"]
    assert (tmp_path / "prod.backup").stat().st_mode & 0o777 == 0o600


def test_an_interrupted_backup_leaves_the_last_one(tmp_path: Path) -> None:
    file = written(tmp_path / "prod.backup")
    before = file.read_bytes()
    with BackupWriter(file) as writer:
        writer.begin(HEADER)  # and then an exception ends it
    assert file.read_bytes() == before
    assert os.listdir(tmp_path) == ["prod.backup"]


def test_a_full_disk_keeps_no_part_of_a_backup(tmp_path: Path) -> None:
    file = written(tmp_path / "prod.backup")
    before = file.read_bytes()
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (50, limits[1]))
    try:
        with pytest.raises(OSError, match="File too large"):
            written(tmp_path / "next.backup")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert file.read_bytes() == before
    assert os.listdir(tmp_path) == ["prod.backup"]


def test_two_backups_into_one_file_are_written_apart(tmp_path: Path) -> None:
    file = tmp_path / "prod.backup"
    with BackupWriter(file) as one, BackupWriter(file) as other:
        for writer in (one, other):
            writer.begin(HEADER)
            writer.add(PIECES[0])
        one.finish()
        BackupReader(file).check()
        other.finish()
        BackupReader(file).check()


def test_only_regular_files_are_replaced(tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"  # stands for /dev/null, which root could replace
    os.mkfifo(pipe)
    for place in (pipe, tmp_path):
        with pytest.raises(BadArgument, match="not a regular file"):
            BackupWriter(place)
    with pytest.raises(BadArgument, match="no such directory"):
        BackupWriter(tmp_path / "none" / "prod.backup")
    assert os.listdir(tmp_path) == ["pipe"]


@pytest.mark.parametrize("place", [30, 300, -40, -1])
def test_a_damaged_backup_is_refused(tmp_path: Path, place: int) -> None:
    file = written(tmp_path / "prod.backup")
    data = bytearray(file.read_bytes())
    data[place] ^= 1
    file.write_bytes(data)
    with pytest.raises(StoreCorrupt, match="damaged"):
        BackupReader(file).check()


@pytest.mark.slow
def test_any_flipped_bit_before_the_pieces_is_called_damage(tmp_path: Path) -> None:
    file = written(tmp_path / "prod.backup")
    whole = file.read_bytes()
    for place in range(whole.index(b"time_us") + 16):
        for bit in range(8):
            file.write_bytes(whole[:place] + bytes([whole[place] ^ 1 << bit]) + whole[place + 1 :])
            with pytest.raises(StoreCorrupt, match="damaged"):
                read_header(file)


@pytest.mark.parametrize("length", [12, 18, 100, 1000, -33, -1])
def test_a_backup_that_was_cut_short_is_refused(tmp_path: Path, length: int) -> None:
    file = written(tmp_path / "prod.backup")
    file.write_bytes(file.read_bytes()[:length])
    with pytest.raises(StoreCorrupt, match="damaged"):
        BackupReader(file).check()


def test_other_files_are_refused(tmp_path: Path) -> None:
    (tmp_path / "notes").write_text("my notes")
    with pytest.raises(BadArgument, match="not a backup"):
        BackupReader(tmp_path / "notes")
    with pytest.raises(BadArgument, match="No such file"):
        BackupReader(tmp_path / "none")
    newer = msgspec.structs.replace(HEADER, version=VERSION + 1)
    with pytest.raises(StoreFormatMismatch, match="newer version"):
        BackupReader(written(tmp_path / "newer", newer))
