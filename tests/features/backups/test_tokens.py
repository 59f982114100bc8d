"""Each restore of a backup issues higher revisions, and so higher tokens, than the one before."""

import struct
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raycons.features.backups.file import BackupWriter
from raycons.runtime.member.storage.state_view import encode_chunk
from raycons.runtime.state_machines.kv.keys import REVISIONS
from raycons.runtime.state_machines.restored import MAX_LAG, SKIPPED_REVISIONS, first_revision
from tests.features.backups.test_file import HEADER
from tests.features.backups.test_from_store import restored

NOW = 1_800_000_000


@pytest.mark.parametrize(
    "revision",
    [0, 7, NOW * 10**6, NOW * 10**6 + MAX_LAG],
    ids=["never written", "ordinary", "just restored", "restored, and saved from a store"],
)
def test_a_later_restore_begins_above_what_an_earlier_one_can_have_issued(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, revision: int
) -> None:
    record = 0, REVISIONS, struct.pack(">QQ", revision, 0)
    with BackupWriter(file := tmp_path / "nightly.backup") as writer:
        writer.begin(replace(HEADER, made_at=NOW, revision=revision))
        writer.add(encode_chunk([record] if revision else []))
        writer.finish()
    clock = iter([NOW + 60, NOW + 61])
    monkeypatch.setattr(
        "raycons.features.backups.source.time", SimpleNamespace(time=clock.__next__)
    )
    first, second = restored(file).revision, restored(file).revision
    assert revision + SKIPPED_REVISIONS <= first <= second - 1_000_000


@pytest.mark.parametrize("now", [0, NOW, 100 * NOW])
def test_a_wrong_clock_neither_shortens_the_skip_nor_leaves_the_range_of_json(now: int) -> None:
    revision = NOW * 10**6
    assert revision + SKIPPED_REVISIONS <= first_revision(revision, now, now - NOW) < 2**53 - 10**15
