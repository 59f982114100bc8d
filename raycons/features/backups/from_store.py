"""Writes a backup from the store of one stopped member, without Ray and without a quorum.

A member writes its state and its commit index late, so its log has acknowledged entries beyond
both. One member cannot distinguish them from entries that were never committed. The backup
therefore includes the whole log, up to the first gap.

Opening a store changes it, and this may be the last one. So only a copy is opened.
"""

import tempfile
import time
import warnings
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import msgspec

from raycons.config import WITH_A_LOG
from raycons.consensus.contract import Entry
from raycons.errors import BadArgument, StoreCorrupt, StoreError, StoreFormatMismatch, Unsupported
from raycons.features.backups.file import BackupHeader, BackupWriter
from raycons.features.backups.saving import Backup, Progress
from raycons.runtime.cluster.hosts import decode_settings, encode_settings
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.supervision.lost_settings import settings_from_origin
from raycons.runtime.member.origin import StoreOrigin, read_origin
from raycons.runtime.member.protocol import GROUP
from raycons.runtime.member.replay import Replay, in_pieces
from raycons.runtime.member.spec import without_run
from raycons.runtime.member.storage.layout import LogBase, read_identity, restore, restore_slots
from raycons.runtime.member.storage.state_view import Record
from raycons.runtime.state_machines.contract import VERSION, Table
from raycons.runtime.state_machines.restored import MAX_LAG, with_higher_revision
from raycons.runtime.store import directory
from raycons.runtime.store.contract import Store
from raycons.runtime.store.copying import copy_store
from raycons.runtime.store.host import exists


class StoredTail(NamedTuple):
    """The applied state in a store, and the consecutive entries that follow it."""

    generation: int
    applied: LogBase
    entries: list[Entry]


class StoreBackup(Backup, frozen=True, kw_only=True):
    """A backup of one store. Of several, the highest `term`, and then `index`, is the latest."""

    term: int  # the highest in its log; in MultiPaxos, a ballot
    index: int  # of the last entry with that term


def save_store(
    folder: Path, file: Path, name: str | None = None, progress: Progress | None = None
) -> StoreBackup:
    """Write the store in `folder` into `file`, which is replaced only when this is complete.

    `name` is the cluster that the store must belong to, if any. The directory of `file` needs room
    for a temporary copy of the store.

    Raises BadArgument for a folder without such a store, Unsupported for a member without a log or
    a state machine, StoreLocked while its member runs, StoreCorrupt, StoreFormatMismatch, and
    StoreError if a file that the store needs cannot be read.
    """
    identity = _identity_in(folder)
    if name not in (None, identity.cluster_name):
        raise BadArgument(f"{folder} belongs to cluster {identity.cluster_name!r}, not {name!r}")
    if file.resolve().is_relative_to(folder.resolve()):
        raise BadArgument(
            f"{file} is inside the store, and would be deleted with it: choose another path"
        )
    with (
        BackupWriter(file) as writer,
        # Not in /tmp, which may be small, or in memory.
        tempfile.TemporaryDirectory(prefix=".store-", dir=file.parent) as scratch,
    ):
        copy = Path(scratch).absolute() / "copy"
        unreadable = ", ".join(copy_store(folder, copy))
        try:
            with closing(directory.MemberDirectory(copy, identity, -1).open_store()) as store:
                made = _write(store, folder, identity, writer, progress)
        except StoreCorrupt as error:
            cause = str(error).replace(str(copy), str(folder))
            if unreadable:
                raise StoreError(
                    f"cannot read {unreadable}, so no backup was written; check the permissions "
                    f"and the disk, or try another member's store. Cause: {cause}"
                ) from error
            raise StoreCorrupt(
                f"{folder} is damaged, so no backup was written; try another member's store. "
                f"Cause: {cause}"
            ) from error
    if unreadable:
        warnings.warn(f"cannot read {unreadable}; the backup was made from the rest", stacklevel=2)
    if identity.retired is not None:
        warnings.warn(
            f"replica {identity.replica} was retired, so its data may be old: {identity.retired}",
            stacklevel=2,
        )
    return made


def _identity_in(folder: Path) -> directory.StoreIdentity:
    """The identity of the store; for another folder, the error lists the stores near it."""
    if exists(folder / directory.IDENTITY) or (folder / directory.DATABASE).is_dir():
        return directory.read_identity(folder)
    patterns = ("replica-*", "*/replica-*")
    near = sorted(str(path) for pattern in patterns for path in folder.glob(pattern))
    problem = "is not a member's store" if folder.exists() else "does not exist"
    wanted = " or ".join(near) or "a folder named replica-N; `raycons clusters` shows where to look"
    raise BadArgument(f"{folder} {problem}: pass {wanted}")


def _write(
    store: Store,
    folder: Path,
    identity: directory.StoreIdentity,
    writer: BackupWriter,
    progress: Progress | None,
) -> StoreBackup:
    origin = _check_origin(store, folder)
    settings = _settings(folder, origin)
    tail = _read_tail(store, origin.protocol)
    if not (tail.applied.index or tail.entries):
        raise _empty_error(folder)
    replay = Replay(store, settings.member, tail.applied, tail.generation, settings.state_machine)
    for entry in tail.entries:
        replay.apply(entry)
    header = BackupHeader(
        cluster=identity.cluster_name,
        uuid=without_run(identity.cluster_id),
        settings=encode_settings(settings).decode(),
        made_at=time.time(),
        store_format=directory.FORMAT,
        version=VERSION,
        revision=replay.machine.revision,
        index=replay.last.index + MAX_LAG,
        term=replay.last.term,
        time_us=replay.last.time_us,
    )
    writer.begin(header)
    done_bytes = 0
    for piece, _ in in_pieces(_records(replay)):
        writer.add(piece)
        done_bytes += len(piece)
        if progress is not None:
            progress(done_bytes, 0)
    logged = ((entry.term, entry.index) for entry in tail.entries)
    term, index = max([(tail.applied.term, tail.applied.index), *logged])
    return StoreBackup(
        cluster=header.cluster,
        file=str(writer.file),
        revision=header.revision,
        made_at=header.made_at,
        size_bytes=writer.finish(),
        term=term,
        index=index,
    )


def _check_origin(store: Store, folder: Path) -> StoreOrigin:
    """The origin of a store that has a state which this release can read."""
    origin = read_origin(store)
    if origin is None:
        raise _empty_error(folder)
    if origin.protocol not in WITH_A_LOG:
        raise Unsupported(
            f"{folder} belongs to a {origin.protocol} cluster, which has no log and no consistent "
            "snapshot across keys, so it cannot be backed up"
        )
    duty = read_identity(store, GROUP).duty
    if not duty.applies:
        raise Unsupported(
            f"{folder} belongs to a member with the role {duty.name.lower()}, which holds no keys: "
            "pass the store of a member with the role replica"
        )
    if origin.configuration.version > VERSION:
        raise StoreFormatMismatch(
            f"{folder} has format {origin.configuration.version}, but this version reads only up "
            f"to {VERSION}: upgrade raycons"
        )
    return origin


def _empty_error(folder: Path) -> BadArgument:
    return BadArgument(f"{folder} has not received any data yet: pass another member's store")


def _settings(folder: Path, origin: StoreOrigin) -> ClusterSettings:
    """The cluster's settings; if their file is lost, those that the store itself contains."""
    file = folder / directory.SETTINGS
    try:
        return decode_settings(file.read_bytes())
    except OSError, msgspec.MsgspecError:
        warnings.warn(
            f"{file} cannot be read, so the backup has the default transport, timeouts and size "
            "limits. If the cluster allowed larger keys or values, the latest ones may be missing",
            stacklevel=2,
        )
        return settings_from_origin(origin, ClusterSettings())


def _read_tail(store: Store, protocol: str) -> StoredTail:
    if protocol == "raft":
        raft = restore(store, GROUP)
        applied = LogBase(raft.header.index, raft.header.term, raft.header.time_us)
        return StoredTail(raft.header.generation, applied, raft.tail)
    paxos = restore_slots(store, GROUP)
    header = paxos.header
    entries: list[Entry] = []
    for index, proposal in enumerate(paxos.accepted, header.index + 1):
        if proposal.entry.index != index:
            break
        entries.append(proposal.entry)
    applied = LogBase(header.index, header.term, header.time_us)
    return StoredTail(header.generation, applied, entries)


def _records(replay: Replay) -> Iterator[Record]:
    for _, key, value in replay.current():
        yield Table.CURRENT, key, with_higher_revision(key, value)
