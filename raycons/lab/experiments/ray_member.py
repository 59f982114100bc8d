"""The driver's view of one member on Ray: its process, and everything that it has reported."""

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import Sequence
from signal import SIGCONT, SIGKILL, SIGSTOP, Signals
from typing import Any, cast

import ray
from msgspec.structs import replace
from ray.actor import ActorHandle

from raycons.charts.events import Event, Kind
from raycons.consensus.quorum import ReplicaId
from raycons.errors import ClusterError
from raycons.lab.bench.harness.clocks import ClockOffset
from raycons.lab.chaos.agents import CALL_TIMEOUT_S, pinned_to
from raycons.lab.experiments.actor import Observation
from raycons.lab.experiments.contract import NODE_DIED, RAY_KILLED, MemberLog, Placement
from raycons.lab.experiments.ray_node import WatchedAgent, is_ray_kill
from raycons.lab.variants.runner import MessageCounts
from raycons.runtime.cluster.ray_connection.connecting import unwrap_ray_error
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.runtime.member.ray_support.naming import NAMESPACE
from raycons.runtime.member.ray_support.portable import remote_class

log = logging.getLogger(__name__)

POLL_S = 0.02
CAUSE_S = 10.0  # for Ray to report why an actor has died


class RayMember:
    """A member, through all its restarts. All methods raise ClusterError."""

    def __init__(self, id: ReplicaId, home: Placement, agent: WatchedAgent) -> None:
        self.id, self.name, self.home = id, member_label(id), home
        self._agent: WatchedAgent | None = agent
        self._actor: Any = None
        self._pid = 0
        self._clock = ClockOffset()
        self.offset_s = 0.0  # what to add to its times
        self._reported: list[Event] = []  # on the member's clock
        self._noted: list[Event] = []  # on the driver's
        self._watcher: asyncio.Task[None] | None = None
        self._alive_s = 0.0  # the start of the last call that it has answered
        self._ray_kills: list[tuple[float, float]] = []  # the earliest and latest time of each
        self._outage = ""
        self.is_down = False
        self.is_paused = False
        self.is_lost = False  # its node has died
        self.disk_delay_s = 0.0
        self.led_term = 0
        self.commit = 0
        self.sent: MessageCounts = Counter()
        self.log: MemberLog | None = None
        agent.death.add_done_callback(self._on_node_death)

    def _on_node_death(self, death: asyncio.Future[float]) -> None:
        self.is_lost = True
        if self._actor is not None and ray.is_initialized():
            log.warning("%s has crashed: its Ray node on %s has died", self.name, self.home.host)
            last_s = [event.at_s for event in self.history()[-1:]]
            self.note_crash(max([death.result(), *last_s]), NODE_DIED)

    async def _watch(self, actor: Any, agent: WatchedAgent, pid: int) -> None:
        """Keep a call open, so that `ray.kill` is noticed at once, even during a pause."""
        while self._actor is actor and ray.is_initialized():
            try:
                await actor.wait_forever.remote()
            except ray.exceptions.ActorUnavailableError:  # Ray does not know the cause yet
                await asyncio.sleep(POLL_S)
            except ray.exceptions.RayError as error:
                if is_ray_kill(error):
                    self._ray_kills.append((self._alive_s, boottime()))
                    was_paused = self.is_paused
                    self._forget_process()
                    if was_paused:  # it must not send anything more
                        with contextlib.suppress(ProcessLookupError, ClusterError):
                            await agent.signal(pid, SIGKILL)
                    await _await_exit(agent, pid)
                return

    async def _await_watcher(self) -> None:
        if self._watcher:
            await asyncio.wait([self._watcher], timeout=CAUSE_S)

    @property
    def actor(self) -> ActorHandle[Any] | None:
        """None while the member is down."""
        return cast("ActorHandle[Any] | None", self._actor)

    @property
    def is_running(self) -> bool:
        """Whether it can answer."""
        return not (self.is_down or self.is_paused)

    async def call(self, method: str, *arguments: Any) -> Any:
        if self._agent is None or self._actor is None:
            raise ClusterError(f"{self.name} is down")
        sent_s = boottime()
        try:
            async with asyncio.timeout(CALL_TIMEOUT_S):
                result = await self._agent.unless_dead(
                    getattr(self._actor, method).remote(*arguments)
                )
        except (ray.exceptions.RayError, TimeoutError) as error:
            if isinstance(error, ray.exceptions.RayActorError):
                await self._await_watcher()
            reason = str(unwrap_ray_error(error)) or "it is not responding"
            raise ClusterError(f"{self.name} failed: {reason}") from error
        self._alive_s = sent_s
        return result

    async def call_unless_crashed(self, method: str, *arguments: Any) -> Any:
        """Like `call`, but returns None after the death of the node or `ray.kill`."""
        try:
            return await self.call(method, *arguments)
        except ClusterError:
            if self.is_lost or self.is_down:
                return None
            raise

    async def spawn(self, kind: type, name: str, spec: object) -> Any:
        """Start an actor of this class, and return the result of its `introduce`."""
        await self._await_watcher()  # the last process may still lock the store
        remote = remote_class(kind)
        actor = remote.options(name=name, namespace=NAMESPACE, **pinned_to(self.home.node))
        deadline = boottime() + CALL_TIMEOUT_S
        while self._actor is None:
            try:
                self._actor = actor.remote(spec)
            except ValueError as error:  # Ray has not released the name of the last process yet
                if boottime() > deadline:
                    raise ClusterError(f"{self.name} did not start: {error}") from error
                await asyncio.sleep(POLL_S)
        info = await self.call("introduce")
        self._pid, self.is_down = info.pid, False
        assert self._agent is not None
        self._watcher = asyncio.create_task(self._watch(self._actor, self._agent, info.pid))
        return info

    async def observe(self, *, with_log: bool = False) -> Observation:
        sent_s = boottime()
        seen: Observation = await self.call("observe", with_log)
        self.offset_s = self._clock.add(sent_s, seen.at_s, boottime())
        self._reported += seen.events
        self.led_term, self.commit = seen.led_term, max(self.commit, seen.commit)
        self.sent += seen.sent
        self.log = seen.log or self.log
        return seen

    async def configure(self, method: str, value: object) -> None:
        """Pass a setting to the process, if any; a paused one gets it as soon as it resumes."""
        if self.is_running:
            await self.call_unless_crashed(method, value)
        elif self.is_paused:
            getattr(self._actor, method).remote(value)

    async def signal(self, number: Signals) -> float:
        """Send a signal, and wait for its effect; returns the time at which it was sent."""
        assert self._agent is not None
        at_s, pid = boottime(), self._pid
        if not pid:
            return at_s
        with contextlib.suppress(ProcessLookupError):
            await self._agent.signal(pid, number)
        await self._agent.await_effect(pid, number, self.name)
        self.is_paused = number == SIGSTOP and not self.is_down
        if number == SIGKILL:
            self.note_crash(at_s)
        return at_s

    def note_crash(self, at_s: float, text: str = "") -> None:
        if not self.is_down:
            self.note(at_s, Kind.CRASHED, text)
            if self._watcher:
                self._watcher.cancel()
        self._forget_process()

    def _forget_process(self) -> None:
        if self._actor is not None and ray.is_initialized():
            # Otherwise any handle keeps the name taken, and a silent node could come back.
            ray.kill(self._actor)
        self._actor, self._pid, self._outage = None, 0, ""
        self.is_down, self.is_paused = True, False

    def note(self, at_s: float, kind: Kind, text: str = "") -> None:
        """Record an event that the member cannot report itself."""
        self._noted.append(Event(at_s, self.name, kind, text))

    def note_outage(self, at_s: float, reason: str) -> None:
        """Record why the member is silent although it has a process; "": it is not."""
        if reason != self._outage and not self.is_down:
            self._outage = reason
            self.note(at_s, Kind.CUT if reason else Kind.HEALED, reason or "is back")

    def lost_connections(self) -> list[Event]:
        """When peers have closed their connections, on the driver's clock."""
        return self._shifted([it for it in self._reported if it.kind is Kind.NOTE and it.peer])

    def history(self, losses: Sequence[Event] = ()) -> list[Event]:
        """All events on the driver's clock; `losses` are the peers' `lost_connections`."""
        events = self._shifted(self._reported) + self._noted
        for alive_s, dead_s in self._ray_kills:
            # The peers can elect a new leader before Ray has informed the driver.
            noticed_s = [it.at_s for it in losses if it.peer == self.name and it.at_s > alive_s]
            events.append(Event(min([dead_s, *noticed_s]), self.name, Kind.CRASHED, RAY_KILLED))
        return sorted(events, key=lambda event: event.at_s)

    def _shifted(self, reported: list[Event]) -> list[Event]:
        """One offset for all events keeps their distances exact."""
        return [replace(each, at_s=each.at_s + self.offset_s) for each in reported]

    async def close(self) -> None:
        """Kill the process, even a paused one, but keep the member's last state for the results."""
        actor, agent, self._actor, self._agent = self._actor, self._agent, None, None
        if actor is not None and self._watcher:
            self._watcher.cancel()
        if actor is not None and ray.is_initialized():
            ray.kill(actor)
        if agent is not None and self._pid:
            await _await_exit(agent, self._pid)
        await self._await_watcher()


async def _await_exit(agent: WatchedAgent, pid: int) -> None:
    """Wait until `ray.kill` has taken effect, for which a paused process must resume."""
    with contextlib.suppress(ProcessLookupError, ClusterError):
        await agent.signal(pid, SIGCONT)
        await agent.await_effect(pid, SIGKILL)
