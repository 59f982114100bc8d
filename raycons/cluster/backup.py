"""Writes a running cluster into a file, and makes a new cluster of such a file."""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from raycons.client.kv import AsyncKv
from raycons.client.shell import AsyncClient
from raycons.cluster import lifecycle
from raycons.cluster.backup_file import BackupReader, BackupWriter, Header
from raycons.cluster.fleet import Charter
from raycons.cluster.hosts import bring_raycons, decode_settings, encode_settings
from raycons.cluster.seed import BackupSource, Seed
from raycons.cluster.settings import restored
from raycons.cluster.shipping import environment, lacks_raycons
from raycons.config import WITH_A_LOG
from raycons.errors import ClusterError, Unavailable, Unsupported
from raycons.machines.restored import revision_in
from raycons.member.layout import LogBase
from raycons.member.protocol import Copied
from raycons.member.state_view import decode_piece
from raycons.store.directory import FORMAT

if TYPE_CHECKING:
    from raycons.cluster.handle import AsyncCluster

ATTEMPTS = 5  # to copy a member's state, each from its beginning
PIECE_S = 30.0  # the timeout for one piece
LOOK_S = 0.1  # between two reports of a restore's progress

Progress = Callable[[int, int], None]  # the bytes done, and about all of them; 0: not known yet


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """A backup that was made or restored."""

    cluster: str
    file: str
    revision: int  # the cluster's at the moment of the backup
    made_at: float  # seconds since 1970
    size_bytes: int


async def save(
    charter: Charter, client: AsyncClient, file: Path, progress: Progress | None = None
) -> Backup:
    """Write the cluster's present state into `file`, which is replaced only when this is complete.

    Raises Unsupported for clusters without a log, and while some members run an earlier release;
    Unavailable if no member could be copied whole.
    """
    if charter.settings.protocol not in WITH_A_LOG:
        raise Unsupported(
            f"{charter.settings.protocol} has no moment that all keys share: copy the keys one by "
            "one, or stop the cluster and copy its data root"
        )
    for left in reversed(range(ATTEMPTS)):
        try:
            with BackupWriter(file) as writer:
                return await _copy(charter, client, writer, progress)
        except Unavailable:
            if not left:
                raise
    raise AssertionError("unreachable")


async def _copy(
    charter: Charter, client: AsyncClient, writer: BackupWriter, progress: Progress | None
) -> Backup:
    member, copy = await _spare_member(client), random.getrandbits(62) + 1
    piece = await _piece(client, member, copy, 0)
    made_at = time.time()
    records = ((key, value) for _, key, value in decode_piece(piece.records))
    header = Header(
        cluster=charter.name,
        uuid=charter.uuid,
        settings=encode_settings(charter.settings).decode(),
        made_at=made_at,
        store_format=FORMAT,
        version=piece.version,
        revision=revision_in(records),
        index=piece.index,
        term=piece.term,
        time_us=piece.time_us,
    )
    writer.begin(header)
    gauge = None if progress is None else Gauge(client, progress)
    try:
        number = 0
        while True:
            if gauge is not None:
                gauge.copied(piece.records)
            await asyncio.to_thread(writer.add, piece.records)
            if piece.final:
                break
            number += 1
            piece = await _piece(client, member, copy, number)
        size_bytes = await asyncio.to_thread(writer.finish)
    finally:
        if gauge is not None:
            gauge.close()
    return Backup(
        cluster=charter.name,
        file=str(writer.file),
        revision=header.revision,
        made_at=made_at,
        size_bytes=size_bytes,
    )


class Gauge:
    """Reports how far a backup is. It counts the keys meanwhile, to estimate the size of all."""

    def __init__(self, client: AsyncClient, progress: Progress) -> None:
        self._progress = progress
        self._records = self._bytes = 0  # copied so far
        self._counting = asyncio.ensure_future(AsyncKv(client).range(limit=1, keys_only=True))

    def copied(self, piece: bytes) -> None:
        """Report another piece."""
        self._records += len(decode_piece(piece))
        self._bytes += len(piece)
        total_bytes = 0
        if self._counting.done() and self._counting.exception() is None:
            total = max(self._counting.result().count, self._records)
            total_bytes = self._bytes * total // self._records
        self._progress(self._bytes, total_bytes)

    def close(self) -> None:
        """Stop counting."""
        self._counting.cancel()


async def _spare_member(client: AsyncClient) -> int:
    """A follower that answers its leader, which has more to do; else the leader."""
    leader = await client.inspect(timeout_s=PIECE_S)
    progress_of: dict[str, Any] = leader.get("followers", {})
    followers = [int(id) for id, each in progress_of.items() if each["silent_s"] < 1]
    return random.choice(followers) if followers else int(leader["id"])


async def _piece(client: AsyncClient, member: int, copy: int, number: int) -> Copied:
    said = await client.inspect(member, copy=(copy, number), timeout_s=PIECE_S)
    if "records" not in said:
        raise Unsupported(f"member {member} runs an earlier release, which cannot be copied")
    piece = msgspec.convert(said, Copied)
    if not piece.records:
        raise Unavailable(f"member {member} restarted, or was away, while it was copied")
    return piece


async def restore(
    file: Path,
    name: str | None,
    chosen: dict[str, Any],
    *,
    machines: int,
    timeout_s: float,
    progress: Progress | None = None,
) -> AsyncCluster:
    """Create a cluster with the state in `file`. `chosen` are settings that replace the old ones.

    Raises BadArgument, StoreCorrupt or StoreFormatMismatch for the file, ClusterExists if the name
    is in use, and whatever a start raises.
    """
    import ray

    reader = BackupReader(file)
    try:
        header, size_bytes = reader.header, reader.size_bytes
        await asyncio.to_thread(reader.check)
    finally:
        reader.close()
    settings = restored(decode_settings(header.settings.encode()), chosen)
    base = LogBase(header.index, header.term, header.time_us)

    async def load() -> AsyncCluster:
        source = await asyncio.to_thread(_source_beside, file)
        beginning = asyncio.ensure_future(
            lifecycle.restore_cluster(
                name or header.cluster,
                settings,
                Seed(source, base),
                timeout_s=timeout_s,
                machines=machines,
            )
        )
        try:
            return await _watched(beginning, source, size_bytes, progress)
        finally:
            beginning.cancel()
            ray.kill(source)  # if this was interrupted, the supervisor removes what there is

    try:
        return await load()
    except ClusterError as error:
        if not lacks_raycons(error):
            raise
    await bring_raycons()
    return await load()


async def _watched(
    beginning: asyncio.Future[AsyncCluster],
    source: Any,
    size_bytes: int,
    progress: Progress | None,
) -> AsyncCluster:
    """The result of `beginning`; reports meanwhile how much of the file `source` has read."""
    import ray

    while not beginning.done():
        await asyncio.wait([beginning], timeout=LOOK_S)
        if progress is not None:
            with contextlib.suppress(ray.exceptions.RayError):  # `beginning` says what is wrong
                progress(await source.position.remote(), size_bytes)
    return beginning.result()


def _source_beside(file: Path) -> Any:
    """An actor on this node that reads the file, until this process ends or drops it."""
    import ray
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    here = NodeAffinitySchedulingStrategy(ray.get_runtime_context().get_node_id(), soft=False)
    actor = ray.remote(num_cpus=0)(BackupSource)
    return actor.options(scheduling_strategy=here, runtime_env=environment() or {}).remote(
        os.path.abspath(file)
    )
