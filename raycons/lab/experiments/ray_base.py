"""What all back ends on Ray share: actors with real disks and sockets, and signals as faults.

The cluster has no supervisor, because that would repair the faults. The clients run on this
process's background loop, so one clock times all operations and all steps.
"""

import asyncio
import contextlib
import math
import os
import shutil
import tempfile
import time
import warnings
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from itertools import cycle
from signal import SIGCONT, SIGKILL, SIGSTOP, Signals
from typing import Any

import ray
from ray.actor import ActorHandle

from raycons.charts.events import Event, Kind
from raycons.consensus.quorum import Index, ReplicaId
from raycons.errors import ClusterError, Unsupported
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.hosts import HostReservation
from raycons.lab.bench.harness.reaper import Cancel, remove_after_driver
from raycons.lab.bench.harness.scratch import store_root
from raycons.lab.experiments.actor import Observation
from raycons.lab.experiments.calls import Call, Period
from raycons.lab.experiments.contract import (
    ImpossibleStep,
    Leadership,
    MemberLog,
    Placement,
    SafetyViolation,
    failed_assertion,
    without_messages,
)
from raycons.lab.experiments.explanations.recorder import CauseLog, Identify, Recording
from raycons.lab.experiments.explanations.sampling import Sampler
from raycons.lab.experiments.ray_clients import LoopScheduler
from raycons.lab.experiments.ray_member import RayMember
from raycons.lab.experiments.ray_node import WatchedAgent
from raycons.lab.experiments.simulated_base import client_address
from raycons.lab.experiments.spec import ExperimentSpec
from raycons.lab.experiments.workload import Connection, Workload
from raycons.lab.simulation.tracing import PAUSED, describe_cut
from raycons.lab.variants.links import Links
from raycons.lab.variants.located import LocatedTransport
from raycons.lab.variants.runner import MessageCounts
from raycons.runtime.client.background import background
from raycons.runtime.cluster.lifecycle import with_raycons
from raycons.runtime.cluster.ray_connection.connecting import join_or_start_ray
from raycons.runtime.cluster.ray_connection.nodes import ray_nodes
from raycons.runtime.cluster.ray_connection.ray_client import uses_ray_client
from raycons.runtime.exit_hooks import before_ray_ends
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.ray_support.lookup import call_in_thread
from raycons.runtime.transport.contract import (
    Address,
    ClientHandler,
    ClientTransport,
    MakeTransport,
)
from raycons.trace.pairing import merge_histories

POLL_S = 0.01  # between two tests of a condition
OBSERVE_S = 1.0  # between two observations, which also find members that have failed
PATIENCE_S = 2.0  # a slower observation continues in the background
# Clients stop this long after the last step, so that a notebook left open records nothing more.
LINGER_S = 1.0

_open: set[RayBase] = set()
os.register_at_fork(after_in_child=_open.clear)  # only the parent closes them


class RayBase(ABC):
    """The part of `contract.Backend` for any protocol, in the running Ray or else a local one."""

    def __init__(self, spec: ExperimentSpec, workload: Workload, hosts: int) -> None:
        self.violations: list[SafetyViolation] = []
        self.spec = spec
        self._workload = workload
        self._hosts = hosts
        self._links = spec.links
        self._members: dict[ReplicaId, RayMember] = {}
        self._addresses: dict[ReplicaId, Address] = {}
        self._folders: dict[str, tuple[WatchedAgent, str]] = {}  # by node
        self._cancel_reaping: dict[str, Cancel] = {}
        self._connections: list[Connection] = []
        self._logs: list[CauseLog] = []  # theirs
        self._sampler = Sampler()
        self._located: list[LocatedTransport] = []
        self._resources = contextlib.AsyncExitStack()  # released before the members
        self._reservation = self._resources.enter_context(HostReservation())
        self._observer: asyncio.Task[None] | None = None
        self._observations: dict[RayMember, asyncio.Task[None]] = {}  # the latest of each
        self._is_dropped = False
        self._closed_at: float | None = None
        self._error: ClusterError | None = None  # from the background; the next step raises it
        self._lock = asyncio.Lock()  # one step or observation at a time
        _warn_of_others()
        join_or_start_ray()
        _open.add(self)
        before_ray_ends(_close_all)
        try:
            background().run(self._start())
        except BaseException:
            self.close()
            raise

    # --- the protocol's part ----------------------------------------------------------------------

    @abstractmethod
    async def _spawn(self, member: RayMember, folder: str) -> None:
        """Start a member's process with its data in `folder`, and record its address, if any."""

    @abstractmethod
    async def _bootstrap(self) -> None:
        """Let the first processes form a cluster."""

    @abstractmethod
    async def _connect(self, homes: Iterable[ReplicaId]) -> list[Connection]:
        """Open the clients' connections, each through `_locate`."""

    def _observed(self, member: RayMember, seen: Observation) -> None:  # noqa: B027
        """Handle the news that only this kind of protocol has."""

    # --- start and end ----------------------------------------------------------------------------

    async def _start(self) -> None:
        async with self._lock:
            await with_raycons(self._spawn_founders)
            await self._bootstrap()
            await self._announce(self._members.values())
            self._connections = await self._connect(self._workload.locations)
            self._workload.start(LoopScheduler(), self._connections, collector_paused)
            self._observer = asyncio.create_task(self._keep_observing())

    async def _spawn_founders(self) -> None:
        await self._destroy_members()  # of an attempt on workers that lacked raycons
        self._members.clear()
        await self._spawn_members(self.spec.duties, self._hosts)

    async def _spawn_members(self, ids: Collection[ReplicaId], hosts: int = 1) -> None:
        """Start each on the node with the fewest members, and last on that of the clients."""
        nodes = await self._reservation.acquire(hosts, len(self._members) + len(ids) + 1)
        here = "" if uses_ray_client() else ray.get_runtime_context().get_node_id()
        addresses = {
            it["NodeID"]: it["NodeManagerAddress"] for it in await call_in_thread(ray_nodes)
        }
        used = Counter(each.home.node for each in self._members.values() if not each.is_down)
        nodes = sorted(nodes, key=lambda node: (used[node], node == here, node))
        dead = {self._members[id].home.node for id in self.lost}  # Ray may not know it yet
        homes = dict(zip(ids, cycle([node for node in nodes if node not in dead] or nodes)))

        async def make_folder(node: str) -> None:
            agent = WatchedAgent(None if node == here else node)
            self._folders[node] = agent, await agent.call(_make_folder)
            self._cancel_reaping[node] = await remove_after_driver(self._folders[node][1])

        await gather_all(map(make_folder, set(homes.values()) - self._folders.keys()))
        for id, node in homes.items():
            member = RayMember(id, Placement(addresses[node], node), self._folders[node][0])
            member.disk_delay_s = self.spec.sync_s or 0.0
            self._members[id] = member
        await gather_all(self._spawn(self._members[id], self._folders[homes[id]][1]) for id in ids)

    async def _announce(self, started: Collection[RayMember]) -> None:
        """Begin to observe new processes, and connect them with the others."""
        slow = [each for each in started if each.disk_delay_s]
        await gather_all(each.configure("slow_disk", each.disk_delay_s) for each in slow)
        await gather_all(self._observe_member(each, with_log=False) for each in started)
        await gather_all(it.configure("locate", self._addresses) for it in self._members.values())

    def _new_log(self, identify: Identify) -> CauseLog | None:
        """The log of the next connection, if the workload's operations are explained."""
        if not self._workload.is_explained:
            return None
        self._logs.append(CauseLog(boottime, identify))
        return self._logs[-1]

    def _locate(
        self, home: ReplicaId, make: MakeTransport, handler: ClientHandler
    ) -> ClientTransport:
        """The transport of a client next to the member `home`, unless that is 0."""
        if not home:
            return make(handler)
        self._located.append(LocatedTransport(make, handler, home, self._links))
        return self._located[-1]

    def close(self) -> None:
        background().run_uninterruptible(self._close())

    def close_soon(self) -> None:
        """Close without waiting, as the garbage collector must."""
        if self in _open:
            self._is_dropped = True
            loop = background()
            loop.loop.call_soon_threadsafe(loop.spawn, self._close())

    async def _close(self) -> None:
        async with self._lock:
            if self._closed_at is not None:
                return
            self._closed_at = boottime()
            self._workload.stop(self._closed_at)
            if self._observer:
                self._observer.cancel()
            try:
                if self._observer and ray.is_initialized():
                    with contextlib.suppress(ClusterError):
                        await self._observe(with_logs=True)
            finally:
                await self._resources.aclose()
                await self._destroy_members()
                _open.discard(self)

    async def _destroy_members(self) -> None:
        await gather_all(member.close() for member in self._members.values())
        while self._folders:
            node, (agent, folder) = self._folders.popitem()
            with contextlib.suppress(ClusterError):  # then the reaper tries again later
                await agent.call(shutil.rmtree, folder, True)
                if cancel := self._cancel_reaping.pop(node, None):
                    cancel()
            agent.close()

    # --- in the background ------------------------------------------------------------------------

    async def _keep_observing(self) -> None:
        while True:
            await asyncio.sleep(OBSERVE_S)
            if not ray.is_initialized():  # a call would start another Ray
                return self.close_soon()
            async with self._lock:
                await self._poll()
                self._collect_logs()
                self._sampler.thin(self._workload.calls, boottime())

    def _collect_logs(self) -> None:
        for number, log in enumerate(self._logs):
            self._sampler.add(client_address(number), log.take())

    def _running(self) -> list[RayMember]:
        return [member for member in self._members.values() if member.is_running]

    async def _poll(self) -> None:
        """Observe the members, but wait only briefly for one that is overloaded or gone."""
        earlier = self._observations
        ready = [it for it in self._running() if it not in earlier or earlier[it].done()]
        if tasks := {it: asyncio.create_task(self._fetch_news(it, False)) for it in ready}:
            self._observations |= tasks
            done, _ = await asyncio.wait(tasks.values(), timeout=PATIENCE_S)
            await gather_all(done)

    async def _observe(self, *, with_logs: bool = False) -> None:
        await gather_all(self._observe_member(member, with_logs) for member in self._running())

    async def _observe_member(self, member: RayMember, with_log: bool) -> None:
        if member in self._observations:
            await self._observations.pop(member)
        if member.is_running:
            await self._fetch_news(member, with_log)

    async def _fetch_news(self, member: RayMember, with_log: bool) -> None:
        """The next step raises any failure except a broken protocol, a dead node and `ray.kill`."""
        try:
            seen = await member.observe(with_log=with_log)
        except ClusterError as error:
            if member.is_lost or member.is_down:
                return
            self._error = error
        else:
            self._sampler.add(member.id, seen.causes, member.offset_s)
            self._observed(member, seen)
            if not (failure := seen.failure):
                return
            if self.violations or failure.startswith(AssertionError.__name__):
                self.violations.append(failed_assertion(boottime(), member.name, failure))
            else:
                self._error = ClusterError(f"{member.name} failed: {failure}")
        with contextlib.suppress(ClusterError):  # its node is gone
            await member.signal(SIGKILL)
        member.note_crash(boottime())

    # --- steps ------------------------------------------------------------------------------------

    def _wait[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Run this on the loop, and finish it even after Ctrl-C, so that no state is lost."""

        async def alone() -> T:
            async with self._lock:
                return await work()

        return background().run_uninterruptible(alone())

    @contextlib.contextmanager
    def _under_load(self) -> Iterator[None]:
        if self._closed_at is not None or not ray.is_initialized():
            raise ClusterError("this experiment's Ray instance was shut down")
        self._raise_error()
        self._workload.idle_from_s = math.inf
        try:
            yield
        finally:
            self._workload.idle_from_s = boottime() + LINGER_S

    def _raise_error(self) -> None:
        error, self._error = self._error, None
        if error is not None:
            raise error
        if self._workload.failure:
            raise self._workload.failure

    def _inject(self, fault: Callable[[], Awaitable[float]]) -> float:
        with self._under_load():
            at_s = self._wait(fault)
        cut = self._links.cut
        for id, member in self._members.items():
            apart = [other for other in self._members if {(id, other), (other, id)} & cut]
            reason = PAUSED if member.is_paused else describe_cut(apart, len(self._members))
            member.note_outage(at_s, reason)
        return at_s

    @property
    def now(self) -> float:
        return self._closed_at or boottime()

    @property
    def dropped(self) -> int:
        return self._workload.dropped

    @property
    def lost(self) -> set[ReplicaId]:
        return {id for id, member in self._members.items() if member.is_lost}

    @property
    def down(self) -> set[ReplicaId]:
        return {id for id, member in self._members.items() if member.is_down}

    @property
    def paused(self) -> set[ReplicaId]:
        return {id for id, member in self._members.items() if member.is_paused}

    def run(self, seconds: float, until: Callable[[], bool] | None = None) -> bool:
        """See Backend. Raises ClusterError if a member fails by itself."""
        end_s = boottime() + seconds
        with self._under_load():
            while not (until and until()):
                self._raise_error()
                if (left_s := end_s - boottime()) <= 0:
                    return False
                time.sleep(min(left_s, POLL_S if until else OBSERVE_S))
        return True

    def actor(self, id: ReplicaId) -> ActorHandle[Any]:
        """A member's actor. The caller may kill it, so it reports first, and the clients resume."""
        member = self._members[id]
        with self._under_load():
            self._wait(lambda: self._observe_member(member, with_log=True))
        if (actor := member.actor) is None:
            raise ImpossibleStep(f"cannot get the actor of {member.name}: it is down")
        return actor

    def kill(self, id: ReplicaId, lose_writes: int = 0) -> float:
        if lose_writes:
            raise Unsupported('lose_writes needs a simulated disk: use backend="simulated"')
        return self._inject(lambda: self._stop(self._members[id], SIGKILL))

    def pause(self, id: ReplicaId) -> float:
        return self._inject(lambda: self._stop(self._members[id], SIGSTOP))

    async def _stop(self, member: RayMember, number: Signals) -> float:
        await self._observe_member(member, with_log=True)  # its last chance to report
        return boottime() if member.is_down else await member.signal(number)

    def resume(self, id: ReplicaId) -> float:
        return self._inject(lambda: self._members[id].signal(SIGCONT))

    def restart(self, id: ReplicaId) -> float:
        return self._inject(lambda: self._restart(self._members[id]))

    async def _restart(self, member: RayMember) -> float:
        await self._spawn(member, self._folders[member.home.node][1])
        at_s = boottime()
        member.note(at_s, Kind.RESTARTED)
        await self._announce([member])
        return at_s

    def slow_disk(self, id: ReplicaId, delay_s: float) -> float:

        async def send() -> float:
            at_s, member = boottime(), self._members[id]
            member.disk_delay_s = (self.spec.sync_s or 0.0) + delay_s
            await member.configure("slow_disk", member.disk_delay_s)
            return at_s

        return self._inject(send)

    def set_links(self, links: Links) -> float:

        async def send() -> float:
            at_s, self._links = boottime(), links
            for transport in self._located:
                transport.set_links(links)
            await gather_all(
                member.configure("set_links", links) for member in self._members.values()
            )
            return at_s

        return self._inject(send)

    # --- results ----------------------------------------------------------------------------------

    def _refresh(self, observe: Callable[[], Awaitable[None]]) -> None:
        if self._closed_at is None and ray.is_initialized():
            self._wait(observe)

    def leadership(self) -> Leadership:
        if not self.spec.has_leader:
            return Leadership(0, self._connections[0].leader if self._connections else 0)
        self._refresh(self._poll)
        leaders = (Leadership(each.led_term, each.id) for each in self._running() if each.led_term)
        return max(leaders, default=Leadership())

    def commit_index(self) -> Index:
        self._refresh(self._poll)
        return max(member.commit for member in self._members.values())

    def events(self, *, messages: bool) -> list[Event]:
        self._refresh(self._observe)
        losses = [event for member in self._members.values() for event in member.lost_connections()]
        histories = [member.history(losses) for member in self._members.values()]
        return merge_histories(
            histories if messages else without_messages(histories), complete=False
        )

    def recording(self) -> Recording:

        async def collect() -> Recording:
            self._collect_logs()
            return self._sampler.recording()

        self._refresh(self._observe)
        return self._wait(collect)

    def calls(self, now: float) -> list[Call]:
        return self._workload.snapshot(now)

    def idle(self, now: float) -> list[Period]:
        return self._workload.idle(now)

    def placement(self) -> dict[ReplicaId, Placement]:
        return {id: member.home for id, member in self._members.items()}

    def messages(self) -> MessageCounts:
        self._refresh(self._observe)
        return sum((member.sent.copy() for member in self._members.values()), Counter())

    def logs(self) -> dict[ReplicaId, MemberLog]:
        self._refresh(lambda: self._observe(with_logs=True))
        return {id: member.log for id, member in self._members.items() if member.log}


async def gather_all[T](calls: Iterable[Awaitable[T]]) -> list[T]:
    """The results of concurrent calls. An exception is raised only once all have ended."""
    tasks = [asyncio.ensure_future(call) for call in calls]
    await asyncio.gather(*tasks, return_exceptions=True)
    return [task.result() for task in tasks]


def _make_folder() -> str:
    return tempfile.mkdtemp(prefix="raycons-experiment-", dir=store_root())


def _warn_of_others() -> None:
    running = [each for each in list(_open) if not (each._is_dropped or each._closed_at)]
    if running and ray.is_initialized():
        warnings.warn(
            f"an earlier experiment with {running[0].spec.name} is still running on Ray, and its "
            "members can distort this one's timing. End each experiment with close(), or use it "
            "in a with block",
            stacklevel=5,
        )


def _close_all() -> None:
    for backend in list(_open):
        backend.close()
