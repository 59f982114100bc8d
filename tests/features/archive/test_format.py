"""Every later version reads `format-1`. Mend the code, never that sample.

A real cluster wrote it, with small objects: a first run with a snapshot in parts and some segments,
and a second run on the same disks.
"""

import asyncio
import json
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from raycons.errors import ArchiveCorrupt, ArchiveHeld, BadArgument, StoreFormatMismatch
from raycons.features.archive.copying import write_backup
from raycons.features.archive.core.format import Heartbeat, claim_name, encode_json, heartbeat_name
from raycons.features.archive.running.destruction import destroy_archive
from raycons.features.backups.file import BackupReader
from raycons.runtime.member.storage.state_view import decode_chunk
from raycons.runtime.state_machines.kv.keys import PAIR
from raycons.runtime.state_machines.kv.records import HEADER_BYTES

SAMPLE = Path(__file__).parent / "format-1"


@pytest.fixture
def archive(tmp_path: Path) -> Path:
    return Path(shutil.copytree(SAMPLE, tmp_path / "ml"))


def records_of(archive: Path, name: str = "copy") -> dict[bytes, bytes]:
    file = archive.parent / "backup"
    asyncio.run(write_backup(str(archive), file, name, lambda done, total: None))
    reader = BackupReader(file)
    try:
        return {key: value for piece in reader.chunks() for _, key, value in decode_chunk(piece)}
    finally:
        reader.close()


def test_the_first_format_is_read_and_nothing_is_written(archive: Path) -> None:
    before = sorted(archive.rglob("*"))
    records = records_of(archive)
    keys = {key[1:]: value[HEADER_BYTES:] for key, value in records.items() if key[:1] == PAIR}
    expected = {b"key/%02d" % number: b"%02d" % number * 40 for number in range(1, 40)}
    assert {key: value for key, value in keys.items() if key[:4] == b"key/"} == expected
    assert keys[b"counter"] == b"111"  # from the snapshot, and from a segment of each run
    assert all(any(item in value for value in records.values()) for item in (b"early", b"late"))
    assert sorted(archive.rglob("*")) == before


def flip(file: Path) -> None:
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    file.write_bytes(content)


@pytest.mark.parametrize("damage", [flip, Path.unlink, lambda file: file.write_bytes(b"")])
@pytest.mark.parametrize("kind", ["000001/snapshot", "000001/part", "000001/log", "000002/from"])
@pytest.mark.slow
def test_an_object_that_is_damaged_or_missing_is_noticed(
    archive: Path, kind: str, damage: Callable[[Path], None]
) -> None:
    damage(min(archive.glob(f"{kind}-*")))
    with pytest.raises(ArchiveCorrupt, match=kind.partition("/")[2].replace("log", "log|segment")):
        records_of(archive)


@pytest.mark.slow
def test_an_object_under_the_name_of_another_is_noticed(archive: Path) -> None:
    first, second, *_ = sorted(archive.glob("000001/part-*"))
    shutil.copy(first, second)
    with pytest.raises(ArchiveCorrupt, match="was written as"):
        records_of(archive)


def test_objects_without_claims_are_no_empty_archive(archive: Path) -> None:
    shutil.rmtree(archive / "claims")
    with pytest.raises(ArchiveCorrupt, match="no claims"):
        records_of(archive)


def test_a_newer_format_asks_for_a_newer_raycons(archive: Path) -> None:
    (archive / "claims" / "000003").write_text('{"version": 2}')
    with pytest.raises(StoreFormatMismatch, match="upgrade raycons"):
        records_of(archive)


def test_a_copy_needs_a_name_of_its_own(archive: Path) -> None:
    with pytest.raises(BadArgument, match="needs another name"):
        records_of(archive, "sample")


def test_the_loss_of_the_last_segment_is_noticed_if_a_heartbeat_names_it(archive: Path) -> None:
    last = max(archive.glob("000002/log-*"))
    heartbeat = Heartbeat(0.0, ended=True, archived=int(last.name.rpartition("-")[2]))
    (archive / heartbeat_name(2)).write_bytes(encode_json(heartbeat))
    records_of(archive)
    last.unlink()
    with pytest.raises(ArchiveCorrupt, match="segments after entry 42 are missing"):
        records_of(archive)


def test_the_disks_of_a_run_do_not_destroy_its_archive_until_it_has_ended(archive: Path) -> None:
    token = json.loads((archive / claim_name(2)).read_bytes())["token"]
    (archive / heartbeat_name(2)).write_bytes(encode_json(Heartbeat(0.0)))  # these are clones
    with pytest.raises(ArchiveHeld):
        asyncio.run(destroy_archive("sample", str(archive), token, 0.0))
    assert records_of(archive)
