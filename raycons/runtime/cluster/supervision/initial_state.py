"""Gives the members of a new cluster the state of a backup or an archive, before it serves."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from itertools import count
from typing import TYPE_CHECKING, Any, NamedTuple

from raycons.errors import ClusterError
from raycons.runtime.member.storage.layout import LogBase

if TYPE_CHECKING:
    from raycons.runtime.cluster.member_actors import MemberActors
    from raycons.runtime.member.serving.archiving import Link
    from raycons.runtime.transport.contract import PeerId


class InitialState(NamedTuple):
    """The first state of a cluster."""

    source: Any  # an actor with `next_piece()`, such as `features.backups.source.BackupSource`
    base: LogBase  # the last log entry that the state includes
    link: Link | None = None  # to the cluster's archive; with it, `source` may be None
    # Whether it has an object from before format 10. That may need another Python, and so the
    # release that has stored it, so the group begins with format 9.
    has_older_object: bool = False

    def __reduce__(self) -> tuple[Any, ...]:
        return InitialState, self[: 4 if self.has_older_object else 3]  # 0.10.0 has three fields


async def load_backup(actors: MemberActors, ids: Iterable[PeerId], seed: InitialState) -> None:
    """Load the state into these members. Raises ClusterError."""
    import ray

    ids = [*ids]
    if seed.link is not None:  # before they begin, so that they serve nobody yet
        await asyncio.gather(*(actors.keep_link(id, seed.link) for id in ids))
    if seed.source is None:
        return
    next_piece = seed.source.next_piece.options(num_returns=2)
    try:
        piece, more = next_piece.remote()  # goes to the members, not through this process
        for number in count():
            following = next_piece.remote() if await more else None  # read while this one is loaded
            await asyncio.gather(*(actors.load_chunk(id, number, piece) for id in ids))
            if following is None:
                return
            piece, more = following
    except ray.exceptions.RayError as error:
        raise ClusterError(f"the initial state could not be read completely: {error}") from error
