"""Turns an archive into a backup, for a copy of its cluster. It only reads, and claims nothing."""

from collections.abc import Callable
from pathlib import Path

from raycons.errors import ArchiveError, BadArgument
from raycons.features.archive.core.claims import read_claims
from raycons.features.archive.core.format import Claim
from raycons.features.archive.core.reader import read_copy
from raycons.features.archive.running.scratch import Scratch
from raycons.features.archive.stores import reach_bucket
from raycons.features.backups.file import BackupHeader, BackupWriter
from raycons.runtime.cluster.hosts import encode_settings
from raycons.runtime.member.replay import in_pieces
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.store.directory import FORMAT


async def write_backup(
    url: str, file: Path, name: str | None, progress: Callable[[int, int], None]
) -> None:
    """Write the archived state into `file`, for a copy with this `name`; its folder is scratch.

    Raises ArchiveError; BadArgument unless the name differs from the original's.
    """
    bucket = await reach_bucket(url)
    claim = (await read_claims(bucket)).living
    nothing = ArchiveError(f"there is no archive at {url}, or its cluster was destroyed")
    if claim is None:
        raise nothing
    if name in (None, claim.cluster):
        raise BadArgument(
            f"a copy of cluster {claim.cluster!r} needs another name; to resume that cluster "
            f"itself, call raycons.start({claim.cluster!r}, archive={url!r}), or `raycons up`"
        )
    scratch = Scratch(file.parent)
    try:
        last = await read_copy(bucket, claim, scratch, progress)
        if last is None:
            raise nothing
        await scratch.run(_write, scratch, claim, last.made_at, file)
    finally:
        await scratch.close()


def _write(scratch: Scratch, claim: Claim, made_at: float, file: Path) -> None:
    replay = scratch.replay
    header = BackupHeader(
        cluster=claim.cluster,
        uuid=claim.uuid,
        settings=encode_settings(scratch.settings).decode(),
        made_at=made_at,
        store_format=FORMAT,
        version=VERSION,
        revision=replay.machine.revision,
        index=replay.last.index,
        term=replay.last.term,
        time_us=replay.last.time_us,
    )
    with BackupWriter(file) as writer:
        writer.begin(header)
        for piece, _ in in_pieces(replay.current()):
            writer.add(piece)
        writer.finish()
