"""The archiver as a client of the members: it reads their log, and reports to each of them."""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable
from typing import Any

import msgspec

from raycons.consensus.quorum import Index
from raycons.errors import RayconsError
from raycons.features.archive.running.tasks import Tasks
from raycons.features.backups.saving import fetch_piece, members_to_copy
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.member_actors import MemberActors
from raycons.runtime.member.protocol import (
    LONG_POLL_S,
    ArchiveReport,
    AwaitSync,
    BackupChunk,
    LogTail,
    ReadLog,
)
from raycons.runtime.member.serving.archiving import Link
from raycons.runtime.store.directory import FORMAT
from raycons.runtime.transport.contract import PeerId
from raycons.util.tasks import ignore_outcome, wait_for_event

REPORT_S = 1.5  # the longest time between two reports; a writer has news once a second
ANSWER_S = 2.0  # for a member to confirm a report
READ_S = 10.0  # for entries, or a piece of a copy
PAUSE_S = 0.2  # after a member has not answered
PIECES_AHEAD = 16  # of a copy, which a member sends while the writer waits for the bucket


class ClusterSource:
    """The `Source` of a writer."""

    store_format = FORMAT

    def __init__(self, actors: MemberActors, client: AsyncClient, tasks: Tasks) -> None:
        self.actors = actors
        self.client = client
        self.link: Link | None = None  # of the run, for members that lack it
        self.wanted: Index = 0
        self._tasks = tasks
        self._is_wanted = asyncio.Event()
        self._news: dict[PeerId, asyncio.Event] = {}
        self._copied_from: PeerId = 0
        self._ahead: deque[asyncio.Task[BackupChunk]] = deque()  # the next pieces, in order

    async def tail(self, after: Index, max_bytes: int) -> LogTail:
        said = await self.client.inspect(archive=ReadLog(after, max_bytes), timeout_s=READ_S)
        return msgspec.convert(said, LogTail)

    async def piece(self, copy: int, number: int) -> BackupChunk:
        """See Source: from a follower if there is one, because the leader has more to do.

        Ask for the pieces of a copy in order: the following ones are read meanwhile.
        """
        ahead = self._ahead
        if not number:
            while ahead:  # of a copy that has failed
                ahead.pop().cancel()
            self._copied_from = (await members_to_copy(self.client, READ_S))[0]
        while len(ahead) <= PIECES_AHEAD:
            reading = self._read_piece(copy, number + len(ahead), ahead[-1] if ahead else None)
            ahead.append(asyncio.create_task(reading))
            ignore_outcome(ahead[-1])
        piece = await ahead.popleft()
        if piece.final:
            ahead.clear()
        return piece

    async def _read_piece(
        self, copy: int, number: int, previous: asyncio.Task[BackupChunk] | None
    ) -> BackupChunk:
        """Ask for a piece when the previous one has arrived: a member sends them only in order."""
        if previous is not None and (await previous).final:
            return previous.result()
        member = self._copied_from
        return await fetch_piece(self.client, member, (copy, number), READ_S, history=True)

    async def wait(self, seconds: float, beyond: Index) -> None:
        if self.wanted <= beyond:
            self._is_wanted.clear()
            await wait_for_event(self._is_wanted, seconds)

    def hurry(self) -> None:
        """End the writer's present wait."""
        self._is_wanted.set()

    def progressed(self) -> None:
        for news in self._news.values():
            news.set()

    # --- reports ----------------------------------------------------------------------------------

    async def report_once(self, report: Callable[[], ArchiveReport]) -> None:
        """Report to all members, and wait for the answers of those that give one."""
        await asyncio.gather(*(self._report(id, report()) for id in self.client.members))

    def keep_reporting(self, report: Callable[[], ArchiveReport]) -> None:
        """Report to each present and future member, and listen for its callers of `sync`."""
        self._tasks.spawn(self._follow_members(report))

    async def _follow_members(self, report: Callable[[], ArchiveReport]) -> None:
        while not self.client.closed:
            for id in self.client.members.keys() - self._news.keys():
                self._news[id] = asyncio.Event()
                self._tasks.spawn(self._serve(id, report))
            await asyncio.sleep(REPORT_S)

    async def _serve(self, id: PeerId, report: Callable[[], ArchiveReport]) -> None:
        listening = asyncio.create_task(self._listen(id))
        try:
            while id in self.client.members and not self.client.closed:
                self._news[id].clear()
                is_known = await self._report(id, report())
                await wait_for_event(self._news[id], REPORT_S if is_known else PAUSE_S)
        finally:
            listening.cancel()
            del self._news[id]

    async def _report(self, id: PeerId, report: ArchiveReport) -> bool:
        """Returns whether the member has taken the report."""
        with contextlib.suppress(RayconsError):
            said = await self.client.inspect(id, archive=report, timeout_s=ANSWER_S)
            if self.link is None or said.get("archive") == msgspec.to_builtins(self.link):
                return True
            await self.actors.look_up([id])  # it is new, or was away
            await self.actors.keep_link(id, self.link)
        return False

    async def _listen(self, id: PeerId) -> None:
        while True:
            said: dict[str, Any] = {}
            with contextlib.suppress(RayconsError):
                asked = AwaitSync(self.wanted)
                said = await self.client.inspect(id, archive=asked, timeout_s=LONG_POLL_S)
            if "wanted" in said:
                self.wanted = max(self.wanted, said["wanted"])
                self._is_wanted.set()
            else:
                await asyncio.sleep(PAUSE_S)
