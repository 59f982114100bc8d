"""Writes a running cluster into a file; `restoring` makes a new cluster of it."""

import asyncio
import itertools
import logging
import random
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec

from raycons.config import WITH_A_LOG
from raycons.errors import MembersMissing, Unavailable, Unsupported
from raycons.features.backups.file import BackupHeader, BackupWriter
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.calling_thread import in_calling_thread
from raycons.runtime.client.names import INTERNAL
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.hosts import encode_settings
from raycons.runtime.cluster.lost_quorum import last_copy, unless_quorum_lost
from raycons.runtime.cluster.member_actors import ClusterSpec, MemberActors
from raycons.runtime.member.protocol import BackupChunk
from raycons.runtime.member.storage.state_view import decode_chunk
from raycons.runtime.state_machines.restored import revision_in
from raycons.runtime.store.directory import FORMAT

log = logging.getLogger(__name__)

ATTEMPTS = 5  # to copy a member's state, each from its beginning
CHUNK_S = 30.0  # the timeout for one piece

Progress = Callable[[int, int], None]  # the bytes done, and about all of them; 0: not known yet


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """Information about a backup that was written or restored."""

    cluster: str
    file: str
    revision: int  # the cluster's at the moment of the backup
    made_at: float  # seconds since 1970
    size_bytes: int


async def save(
    cluster_spec: ClusterSpec, client: AsyncClient, file: Path, progress: Progress | None = None
) -> Backup:
    """Write the cluster's present state into `file`, which is replaced only when this is complete.

    Raises Unsupported for clusters without a log; Unavailable if no member could be copied whole,
    or too many stores are lost.
    """
    if cluster_spec.settings.protocol not in WITH_A_LOG:
        raise Unsupported(
            f"{cluster_spec.settings.protocol} has no consistent snapshot across keys: copy the "
            "keys one by one, or stop the cluster and copy its data root"
        )
    for left in reversed(range(ATTEMPTS)):
        try:
            with BackupWriter(file) as writer:
                return await _copy(cluster_spec, client, writer, progress)
        except MembersMissing as error:
            raise Unavailable(str(error)) from None
        except Unavailable:
            if not left:
                raise
    raise AssertionError("unreachable")


async def _copy(
    cluster_spec: ClusterSpec, client: AsyncClient, writer: BackupWriter, progress: Progress | None
) -> Backup:
    copy = random.getrandbits(62) + 1
    try:
        member, piece = await unless_quorum_lost(cluster_spec, _begin_copy(client, copy))
    except MembersMissing:
        if not (member := await _pick_without_quorum(cluster_spec)):
            raise
        piece = await fetch_piece(client, member, (copy, 0), CHUNK_S, local=True)
    records = ((key, value) for _, key, value in decode_chunk(piece.records))
    header = BackupHeader(
        cluster=cluster_spec.name,
        uuid=cluster_spec.cluster_uuid,
        settings=encode_settings(cluster_spec.settings).decode(),
        made_at=time.time(),
        store_format=FORMAT,
        version=piece.version,
        revision=revision_in(records),
        index=piece.index,
        term=piece.term,
        time_us=piece.time_us,
    )
    writer.begin(header)
    gauge = None if progress is None else BackupProgress(client, progress)
    try:
        for following in itertools.count(1):
            if gauge is not None:
                await gauge.copied(piece.records)
            await asyncio.to_thread(writer.add, piece.records)
            if piece.final:
                break
            piece = await fetch_piece(client, member, (copy, following), CHUNK_S)
        size_bytes = await asyncio.to_thread(writer.finish)
    finally:
        if gauge is not None:
            gauge.close()
    return Backup(
        cluster=cluster_spec.name,
        file=str(writer.file),
        revision=header.revision,
        made_at=header.made_at,
        size_bytes=size_bytes,
    )


async def _count_keys(kv: AsyncKv[bytes]) -> int:
    found = [await kv.range(prefix=each, limit=1, keys_only=True) for each in (b"", INTERNAL)]
    return sum(each.count for each in found)


class BackupProgress:
    """Reports how far a backup is. It counts the keys meanwhile, to estimate the size of all."""

    def __init__(self, client: AsyncClient, progress: Progress) -> None:
        self._progress = progress
        self._records = self._bytes = 0  # copied so far
        self._counting = asyncio.ensure_future(_count_keys(AsyncKv(client)))

    async def copied(self, piece: bytes) -> None:
        """Report another piece."""
        self._records += len(decode_chunk(piece))
        self._bytes += len(piece)
        total_bytes = 0
        if self._counting.done() and self._counting.exception() is None:
            total = max(self._counting.result(), self._records)
            total_bytes = self._bytes * total // self._records
        await in_calling_thread(self._progress, self._bytes, total_bytes)

    def close(self) -> None:
        self._counting.cancel()


async def _begin_copy(client: AsyncClient, copy: int) -> tuple[int, BackupChunk]:
    """The member to copy, and its first piece. Only this part of a backup needs a quorum."""
    member = random.choice(await members_to_copy(client, CHUNK_S))
    return member, await fetch_piece(client, member, (copy, 0), CHUNK_S)


async def members_to_copy(client: AsyncClient, timeout_s: float) -> list[int]:
    """The followers that answer their leader, which has more to do; else the leader."""
    leader = await client.inspect(timeout_s=timeout_s)
    followers = leader.get("followers", {}).items()
    return [int(id) for id, each in followers if each["silent_s"] < 1] or [int(leader["id"])]


async def _pick_without_quorum(cluster_spec: ClusterSpec) -> int:
    """The member to copy if the quorum was lost with the files of running members; otherwise 0."""
    actors = MemberActors(cluster_spec)
    await actors.refresh()
    if member := last_copy(await actors.statuses()):
        log.warning(
            "cluster %r has no quorum, so the backup is of replica %d; it may lack the latest "
            "writes if another member has ended or is unreachable",
            cluster_spec.name,
            member,
        )
    return member


async def fetch_piece(
    client: AsyncClient, member: int, piece_id: tuple[int, int], timeout_s: float, **asked: Any
) -> BackupChunk:
    """A piece of a member's state; `piece_id` has the copy's id and the piece's number."""
    said = await client.inspect(member, copy=piece_id, timeout_s=timeout_s, **asked)
    piece = msgspec.convert(said, BackupChunk)
    if not piece.records:
        raise Unavailable(f"member {member} restarted or was unreachable while being copied")
    return piece
