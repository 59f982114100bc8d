"""The archive holds MultiPaxos's entries as they were proposed, and skips the void ones."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.msgpack import encode

from raycons.config import MemberSettings
from raycons.consensus.contract import Entry, EntryKind
from raycons.features.archive.core import format
from raycons.features.archive.core.claims import write_claim
from raycons.features.archive.core.writer import Sizes, Writer, continues
from raycons.features.archive.stores.folder import Folder
from raycons.runtime.member.protocol import BackupChunk, LogTail
from raycons.runtime.member.replay import Replay
from raycons.runtime.state_machines.sessions.commands import OpenSession
from raycons.runtime.store.memory import MemoryStore

from .test_planted_bugs import claim

# The state ends with entry 5, of ballot 1 and time 19. It is void behind one of ballot 2.
STATE = BackupChunk(0, b"", True, 5, 2, 3, 7)
WHOLE, COMPACTED = LogTail(5, 5, 0, (1, 19)), LogTail(5, 5, 5)


def archived(root: Path, tail: LogTail) -> format.Snapshot:
    """The snapshot that a writer takes from a member with this log."""
    bucket = Folder(str(root))
    runtime = Mock(now=lambda: 0.0, date=lambda: 0.0, random=lambda: 1, spawn=lambda it: it.close())
    source = Mock(
        store_format=3, piece=AsyncMock(return_value=STATE), tail=AsyncMock(return_value=tail)
    )
    writer = Writer(bucket, claim(bucket.url, 1), runtime, Sizes())
    asyncio.run(write_claim(bucket, writer.claim))
    asyncio.run(writer.begin(source, "{}", None, writer.archived))
    name = format.snapshot_name(1, 5)
    return format.decode((root / name).read_bytes(), format.Snapshot, bucket.url, name, "uuid")


@pytest.mark.parametrize("tail", [WHOLE, COMPACTED], ids=["whole log", "compacted log"])
def test_a_snapshot_may_end_between_two_void_entries(tmp_path: Path, tail: LogTail) -> None:
    snapshot = archived(tmp_path, tail)
    assert continues(WHOLE, snapshot.last)
    replay = Replay(MemoryStore(), MemberSettings(), snapshot.base)
    command = encode(OpenSession(bytes(16), 60.0))
    assert not replay.apply(Entry(6, 1, EntryKind.COMMAND, 0, 7, 20, command))
    assert replay.apply(Entry(7, 2, EntryKind.COMMAND, 0, 7, 4, command))
    assert replay.last.time_us == 4
