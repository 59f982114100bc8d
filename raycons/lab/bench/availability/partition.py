"""CAP, measured: what each side of a partition gets at each level of consistency.

Clients on both sides write and read at a fixed rate, whether or not earlier requests were answered.
Each level has a client of its own, so that no session learns from the reads of another one. One
member is cut off for some seconds, by default the leader, and its side's clients reach only it.
On the majority's side, reads that any member may answer come from the host of one of its members.

The age of an answer is the time since the next write was acknowledged, or 0 if it is current. All
clients are in this process, so they share a clock.
"""

import asyncio
import contextlib
from bisect import bisect_right
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from raycons.aio import AsyncCluster
from raycons.errors import RayconsError
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.keys.loads import ReadFreshness
from raycons.lab.bench.measures import percentile_ms
from raycons.lab.bench.suite.runner import Measurement
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.connection import find_live_members, serving_members, transport_to
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.ray_support.rediscovery import addresses
from raycons.runtime.transport.contract import Address, ClientHandler, ClientTransport, PeerId

KEY = "bench/cap"
WRITES = "write"
SIDES = ("majority", "minority")
BEFORE_S = 1.0  # without a partition
AFTER_S = 2.0
TIMEOUT_S = 0.5  # the timeout of each request,
ATTEMPT_S = 0.2  # and of each attempt, so that there is time for another member

Send = Callable[[float], Awaitable[float]]  # takes the time, and returns the answer's age
Answers = npt.NDArray[np.float64]  # rows of (when it was asked, latency, age); NaN: no answer


class Line(NamedTuple):
    """The requests of one client."""

    side: str
    level: str
    answers: Answers


class Cut(NamedTuple):
    """The requests around a partition; times count from the start of the load."""

    began_s: float
    healed_s: float
    lines: list[Line]


class PartitionedClientTransport:
    """Implements `ClientTransport` on top of another one, and is the handler of that one.

    After a cut, connections stay open and silent, because neither side can tell a cut cable from a
    slow one. The members have a `gate` for the same purpose.
    """

    def __init__(
        self, make: Callable[[ClientHandler], ClientTransport], handler: ClientHandler
    ) -> None:
        self._handler = handler
        self._severed: Collection[PeerId] = ()
        self._inner = make(self)

    def partition(self, members: Collection[PeerId]) -> None:
        """Drop all messages to and from these members from now on, and only those."""
        self._severed = frozenset(members)

    # --- ClientTransport --------------------------------------------------------------------------

    def send(self, member: PeerId, message: Any) -> None:
        if member not in self._severed:
            self._inner.send(member, message)

    def why_unreachable(self, member: PeerId) -> str | None:
        return self._inner.why_unreachable(member)

    def flush(self) -> None:
        self._inner.flush()

    def update_addresses(self, addresses: Mapping[PeerId, Address]) -> None:
        self._inner.update_addresses(addresses)

    async def close(self) -> None:
        await self._inner.close()

    # --- ClientHandler ----------------------------------------------------------------------------

    def connected(self, member: PeerId) -> None:
        self._handler.connected(member)

    def lost(self, member: PeerId) -> None:
        self._handler.lost(member)

    def received(self, member: PeerId, message: Any) -> None:
        if member not in self._severed:
            self._handler.received(member, message)


class _AcknowledgedWrites:
    """The acknowledged writes, from which the age of each answer follows."""

    def __init__(self) -> None:
        self._revisions: list[int] = []
        self._times: list[float] = []

    def add(self, revision: int, now: float) -> None:
        place = bisect_right(self._revisions, revision)
        self._revisions.insert(place, revision)
        self._times.insert(place, now)

    def age(self, revision: int, now: float) -> float:
        """How long before `now` a write after `revision` was acknowledged; 0: not at all."""
        later = self._times[bisect_right(self._revisions, revision) :]
        return max(0.0, now - min(later, default=now))


def read_levels(max_lag_s: float) -> dict[str, ReadFreshness]:
    """The levels of the reads, by the names that a report shows."""
    chosen = (
        ReadFreshness(),
        ReadFreshness("session"),
        ReadFreshness("session", max_lag_s),
        ReadFreshness("stale"),
    )
    return {str(fresh): fresh for fresh in chosen}


async def run_partition(
    cluster: AsyncCluster, alone: int, *, seconds: float, rate: float, max_lag_s: float
) -> Cut:
    """Load the cluster from both sides, and cut off the member `alone` for some seconds."""
    writes = _AcknowledgedWrites()
    senders: list[tuple[str, str, Send]] = []
    sides: dict[str, list[PartitionedClientTransport]] = {side: [] for side in SIDES}
    members = await cluster.members()
    others = [id for id in members if id != alone]
    away = {"majority": (alone,), "minority": others}
    nearest = {("minority", level): alone for level in read_levels(max_lag_s)}
    near = min(id for id in cluster.client.members if id != alone)
    nearest |= {("majority", level): near for level in [*read_levels(max_lag_s)][1:]}
    async with contextlib.AsyncExitStack() as stack:
        for side in SIDES:
            for level in (WRITES, *read_levels(max_lag_s)):
                client, transport = await _client(
                    cluster.cluster_spec, nearest.get((side, level), 0)
                )
                handle = await stack.enter_async_context(AsyncCluster(cluster.cluster_spec, client))
                send = _make_request(handle, side, read_levels(max_lag_s).get(level), writes)
                await send(boottime())
                senders.append((side, level, send))
                sides[side].append(transport)
        stack.enter_context(collector_paused())
        begin = boottime()
        end = begin + BEFORE_S + seconds + AFTER_S
        async with asyncio.TaskGroup() as group:
            running = [group.create_task(_load(send, begin, end, rate)) for _, _, send in senders]
            await asyncio.sleep(BEFORE_S)
            await cluster.fault(alone, isolate=True, clients=False)
            for side, transports in sides.items():
                for transport in transports:
                    transport.partition(away[side])
            began = boottime()
            await asyncio.sleep(seconds)
            healed = boottime()
            for transport in (*sides["majority"], *sides["minority"]):
                transport.partition(())
            await cluster.fault(alone, isolate=False)
        lines = [
            Line(side, level, task.result())
            for (side, level, _), task in zip(senders, running, strict=True)
        ]
    return Cut(began - begin, healed - begin, lines)


async def _client(
    cluster_spec: ClusterSpec, only_member: PeerId
) -> tuple[AsyncClient, PartitionedClientTransport]:
    """A client, and its connections, which can be cut."""
    found = await find_live_members(cluster_spec)
    make = await transport_to(cluster_spec, addresses(found))
    made: list[PartitionedClientTransport] = []

    def transport(handler: ClientHandler) -> PartitionedClientTransport:
        made.append(PartitionedClientTransport(make, handler))
        return made[0]

    settings = ClientSettings(
        timeout_s=TIMEOUT_S, attempt_timeout_s=ATTEMPT_S, only_member=only_member
    )
    client = AsyncClient(
        transport, addresses(serving_members(found)), None, settings, cluster=cluster_spec.uuid
    )
    return client, made[0]


def _make_request(
    cluster: AsyncCluster, side: str, fresh: ReadFreshness | None, writes: _AcknowledgedWrites
) -> Send:
    """A client's request; a write if `fresh` is None."""
    kv = cluster.kv()

    async def write(now: float) -> float:
        # The minority writes another key: its writes may take effect after the partition.
        revision = await kv.put(KEY if side == "majority" else f"{KEY}/minority", b"x")
        if side == "majority":
            writes.add(revision, boottime())
        return 0.0

    async def read(now: float) -> float:
        assert fresh is not None
        entry = await kv.get_entry(KEY, level=fresh.level, max_lag=fresh.max_lag_s)
        return writes.age(entry.mod_revision if entry is not None else 0, now)

    return write if fresh is None else read


async def _load(send: Send, begin: float, end: float, rate: float) -> Answers:
    """Send requests at a fixed rate, and record how each ended."""
    answers: list[tuple[float, float, float]] = []

    async def request(asked: float) -> None:
        try:
            age = await send(asked)
        except RayconsError:
            answers.append((asked - begin, np.nan, np.nan))
        else:
            answers.append((asked - begin, boottime() - asked, age))

    async with asyncio.TaskGroup() as group:
        due = begin
        while due < end:
            await asyncio.sleep(max(0.0, due - boottime()))
            group.create_task(request(boottime()))
            due += 1 / rate
    return np.array(sorted(answers))


def side_measurement(line: Line, began_s: float, healed_s: float) -> Measurement:
    """What one client got between two moments, if it asked early enough to be answered by then.

    >>> answers = np.array([[1.0, 0.002, 0.0], [2.0, 0.004, 0.5], [3.0, np.nan, np.nan]])
    >>> figures = side_measurement(Line("minority", "stale", answers), 1.5, 4.0).figures
    >>> figures["unanswered_percent"], figures["p50_ms"], figures["oldest_ms"]
    (50.0, 4.0, 500.0)
    """
    asked_s = line.answers[:, 0]
    patience_s = min(TIMEOUT_S, (healed_s - began_s) / 2)
    during = line.answers[(began_s <= asked_s) & (asked_s < healed_s - patience_s)]
    answered = during[during[:, 0] + during[:, 1] <= healed_s]
    figures = {}
    if len(during):
        figures["unanswered_percent"] = round(100 * (1 - len(answered) / len(during)), 1)
    if len(answered):
        figures |= {f"p{at}_ms": round(percentile_ms(answered[:, 1], at), 2) for at in (50, 99)}
        if line.level != WRITES:
            figures["oldest_ms"] = round(1e3 * float(answered[:, 2].max()), 1)
    figures |= {"cut_at_s": round(began_s, 3), "healed_at_s": round(healed_s, 3)}
    return Measurement(figures, line.answers)
