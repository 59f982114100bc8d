"""Has the members read their stores and compare their states, for `raycons status --verify`.

    1. Each member reads its files.
    2. Those with an intact state get a log index that none of them has passed yet.
    3. Each computes the digest of its state at that index, while it keeps serving.

The check writes nothing to the log, so it works without a quorum and on full disks. But the index
must then be one that the cluster reaches by itself: the current one if it is idle, and one that is
a few round trips ahead under writes. It is found by trying.

The copies of a user's object are compared at a checkpoint, which does need an entry.
"""

import asyncio
import contextlib
import itertools
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any

import msgspec

from raycons.config import WITH_A_LOG
from raycons.consensus.configuration import Duty
from raycons.errors import RayconsError, Unavailable
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.connection import find_live_members, transport_to
from raycons.runtime.cluster.integrity import (
    ALONE,
    STORE_BY_STATE,
    IntegrityReport,
    MemberIntegrity,
    conclude,
    with_copies,
)
from raycons.runtime.cluster.joining import open_connection
from raycons.runtime.cluster.objects import ObjectStatus
from raycons.runtime.cluster.status import NO_MEMBER, ClusterStatus, newest_configuration
from raycons.runtime.cluster.troubles import rejections
from raycons.runtime.member.protocol import (
    CheckProgress,
    CheckStore,
    DigestAt,
    ReadLog,
    VerifyRequest,
)
from raycons.runtime.member.ray_support.rediscovery import addresses
from raycons.runtime.state_machines.kv.objects import Checkpoint
from raycons.runtime.transport.contract import PeerId

POLL_S = 0.1
REPLY_S = 10.0  # for a member to answer a request
REACH_S = 1.0  # for the first member to reach an announced index
CATCH_UP_S = 5.0  # for the others
MAX_ANNOUNCEMENTS = 30
LEAD = 4  # how far ahead the index is, in the entries that arrive during one announcement

Inspect = Callable[..., Awaitable[Mapping[str, Any]]]  # `AsyncClient.inspect`, for any member


async def check_integrity(status: ClusterStatus, timeout_s: float) -> IntegrityReport:
    """Check the members that serve according to `status`. Raises Unavailable if none does."""
    async with await open_connection(status.name) as connection:
        cluster_spec = connection.cluster_spec
    found = addresses(await find_live_members(cluster_spec))
    transport = await transport_to(cluster_spec, found)
    # One client for all would keep connections only to the members that serve clients.
    clients = {
        id: AsyncClient(transport, {id: at}, None, ClientSettings(only_member=id))
        for id, at in found.items()
    }

    async def inspect(id: PeerId, **asked: Any) -> Mapping[str, Any]:
        if id not in clients:
            raise Unavailable(f"member {id} did not answer")
        return await clients[id].inspect(id, **asked)

    try:
        report = await IntegrityCheck(status, inspect).run(timeout_s)
        if not cluster_spec.settings.state_machine:
            return report
        async with await open_connection(status.name) as connection:
            copies = await compare_copies(status, inspect, connection.client.submit, timeout_s)
        return with_copies(report, copies)
    finally:
        for client in clients.values():
            await client.close()  # this also ends the member's work


async def compare_copies(
    status: ClusterStatus, inspect: Inspect, submit: Callable[..., Awaitable[Any]], timeout_s: float
) -> dict[PeerId, ObjectStatus | None]:
    """Have the members compare their copies of the object now; None for those that have not."""
    known = {one.id: one.state_machine for one in status.replicas if one.state_machine}
    copies: dict[PeerId, ObjectStatus | None] = dict.fromkeys(known)
    patience_s = REPLY_S + 4 * max((each.snapshot_s for each in known.values()), default=0.0)
    with contextlib.suppress(TimeoutError, RayconsError):
        async with asyncio.timeout(min(timeout_s, 3 * patience_s)):
            first = (await submit(Checkpoint(-1), patience_s)).id
            for polls in itertools.count(1):
                for id in [id for id, copy in copies.items() if copy is None]:
                    with contextlib.suppress(RayconsError):
                        said = (await inspect(id, timeout_s=REPLY_S))["state_machine"]
                        copy = msgspec.convert(said, ObjectStatus)
                        is_done = copy.compared_through >= first or copy.divergence
                        copies[id] = copy if is_done else None
                if all(copies.values()):
                    break
                await asyncio.sleep(POLL_S)
                if not polls % round(patience_s / 3 / POLL_S):  # a busy member leaves one out
                    await submit(Checkpoint(-1), patience_s)
    # A member remembers an earlier finding even if it cannot compare now.
    return {id: copies[id] or (known[id] if known[id].divergence else None) for id in known}


class IntegrityCheck:
    """One run of the check."""

    def __init__(self, status: ClusterStatus, inspect: Inspect) -> None:
        self._status = status
        self._inspect = inspect
        self._replicas = {each.id: each for each in status.replicas if each.listed}
        self._members = {
            id: MemberIntegrity(id=id, duty=each.duty, hostname=each.hostname, pid=each.pid)
            for id, each in self._replicas.items()
        }
        # The members that still take part, with their last answers.
        self._active = dict.fromkeys(self._members, CheckProgress("running"))
        self._statuses: dict[PeerId, Mapping[str, Any]] = {}
        self._index: int | None = None
        self._diverged: list[PeerId] = []
        self._unfinished: list[PeerId] = []

    async def run(self, timeout_s: float) -> IntegrityReport:
        """The report; after `timeout_s`, it lists the members that have not finished."""
        for id, replica in self._replicas.items():
            if replica.state in STORE_BY_STATE:
                self._members[id].store = STORE_BY_STATE[replica.state]
            elif replica.state == "failed":  # its disk may be the cause
                self._unfinished.append(id)
            if replica.state != "serving":
                self._exclude(id, f"it is {replica.state}: {replica.reason}")
        if not self._active and all(each.store == "not read" for each in self._members.values()):
            raise Unavailable(f"no member of cluster {self._status.name!r} serves; see its status")
        try:
            async with asyncio.timeout(timeout_s):
                await asyncio.gather(*map(self._read_store, [*self._active]))
                self._exclude_other_releases()
                await self._compare()
        except TimeoutError:
            for id in [*self._active]:
                self._unfinished.append(id)
                self._exclude(id, f"it did not finish within the timeout of {timeout_s:g} s")
        return conclude(
            self._status,
            newest_configuration(self._statuses) or NO_MEMBER,
            [*self._members.values()],
            self._index,
            sorted(self._diverged),
            self._unfinished,
            {id: rejections(id, self._statuses).keys() for id in self._statuses},
        )

    async def _read_store(self, id: PeerId) -> None:
        member = self._members[id]
        if (said := await self._inspect_or_exclude(id)) is None:
            return
        self._statuses[id] = said
        await self._ask([id], CheckStore())
        await self._ask_while("running", CheckStore(), [id])
        if id not in self._active:
            return
        member.store = "intact" if member.folder else "in memory"
        # A CASPaxos member may lack any change for which the others had a quorum.
        if self._status.protocol not in WITH_A_LOG or not Duty[member.duty.upper()].applies:
            self._exclude(id, "")

    def _exclude_other_releases(self) -> None:
        """Only the same code must derive the same bytes from the same log."""
        releases = {
            id: [*map(int, re.findall(r"\d+", self._replicas[id].version))] for id in self._active
        }
        for id, release in releases.items():
            if release < max(releases.values()):
                self._exclude(id, f"it runs an older release, {self._replicas[id].version}")

    async def _compare(self) -> None:
        if len(self._active) > 1:
            self._index = await self._announce()
            request = DigestAt(self._index)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CATCH_UP_S):
                    await self._ask_while("waiting", request, self._active)
            behind = self._in_state("waiting", "missed")
            is_reached = bool(self._in_state("running", "done"))
            await asyncio.gather(*(self._explain(id, self._index, is_reached) for id in behind))
            await self._ask_while("running", request, self._active)
        for id, progress in [*self._active.items()]:
            self._members[id].digest = progress.detail
            self._exclude(id, "" if progress.detail else ALONE)

    async def _announce(self) -> int:
        """Announce an index that no member has passed, and wait until one has reached it."""
        lead = index = 0
        await self._ask(self._active, DigestAt(index))  # to learn where they are
        for _ in range(MAX_ANNOUNCEMENTS):
            before = self._max_applied()
            index = before + lead
            await self._ask(self._active, DigestAt(index))
            if self._in_state("missed"):
                lead = max(2 * lead, LEAD * (self._max_applied() - before))
                continue
            for _ in range(round(REACH_S / POLL_S)):
                if not self._active or self._in_state("running", "done"):
                    return index
                await asyncio.sleep(POLL_S)
                await self._ask(self._active, DigestAt(index))
            if self._in_state("running", "done"):
                break
            lead = 0  # the writes have paused
        return index

    async def _explain(self, id: PeerId, index: int, is_reached: bool) -> None:
        """Exclude a member that has no digest at `index`, and find out why.

        A linearizable read includes every entry that any member has applied before. If it ends
        below an index that others have reached, the cluster has lost entries that they still have.
        """
        applied = self._active[id].applied
        if self._active[id].check == "missed":
            self._exclude(id, f"it had passed index {index:,}, or skipped it with a snapshot")
            return
        self._exclude(id, f"it is behind: it has applied {applied:,} of {index:,} entries")
        with contextlib.suppress(RayconsError):
            tail = await self._inspect(id, archive=ReadLog(), timeout_s=CATCH_UP_S)
            if is_reached and tail["applied"] < index:
                self._diverged.append(id)
                self._members[id].reason = (
                    f"it is up to date at index {tail['applied']:,}, but others have applied "
                    f"{index:,}"
                )

    # --- requests ---------------------------------------------------------------------------------

    async def _ask_while(self, state: str, request: VerifyRequest, ids: Iterable[PeerId]) -> None:
        """Repeat the request until none of these members is in `state`."""
        while pending := [id for id in self._in_state(state) if id in ids]:
            await asyncio.sleep(POLL_S)
            await self._ask(pending, request)

    async def _ask(self, ids: Iterable[PeerId], request: VerifyRequest) -> None:
        await asyncio.gather(*(self._ask_one(id, request) for id in [*ids]))

    async def _ask_one(self, id: PeerId, request: VerifyRequest) -> None:
        """Record the member's progress, or exclude it."""
        if (said := await self._inspect_or_exclude(id, verify=request)) is None:
            return
        member = self._members[id]
        progress = self._active[id] = msgspec.convert(said, CheckProgress)
        member.folder = member.folder or progress.folder
        if progress.check == "damaged":
            member.store = "damaged"
            self._exclude(id, progress.detail)
        elif progress.check == "failed":
            self._unfinished.append(id)
            self._exclude(id, f"the check failed: {progress.detail}")

    async def _inspect_or_exclude(self, id: PeerId, **asked: Any) -> Mapping[str, Any] | None:
        try:
            return await self._inspect(id, timeout_s=REPLY_S, **asked)
        except RayconsError:  # it served when the check began, so its disk may be the cause
            self._unfinished.append(id)
            self._exclude(id, "it is not responding")
            return None

    def _exclude(self, id: PeerId, reason: str) -> None:
        del self._active[id]
        self._members[id].reason = reason

    def _in_state(self, *states: str) -> list[PeerId]:
        return [id for id, progress in self._active.items() if progress.check in states]

    def _max_applied(self) -> int:
        return max((progress.applied for progress in self._active.values()), default=0)
