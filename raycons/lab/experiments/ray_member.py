"""The driver's view of one member on Ray: its process, and everything that it has reported."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import Counter
from signal import SIGCONT, SIGKILL, SIGSTOP, Signals
from typing import Any

import psutil
import ray
from msgspec.structs import replace

from raycons.charts.events import Event, Kind
from raycons.cluster.runtime.connecting import unwrap_ray_error
from raycons.consensus.quorum import ReplicaId
from raycons.errors import ClusterError
from raycons.lab.bench.harness.clocks import ClockOffset
from raycons.lab.chaos.agents import CALL_TIMEOUT_S, pinned_to
from raycons.lab.experiments.actor import Observation
from raycons.lab.experiments.contract import NODE_DIED, MemberLog, Placement
from raycons.lab.experiments.ray_node import WatchedAgent
from raycons.lab.variants.runner import MessageCounts
from raycons.member.clock import boottime
from raycons.member.monitoring.trace_recorder import member_label
from raycons.member.runtime.naming import NAMESPACE
from raycons.member.runtime.portable import remote_class
from raycons.system import processes

log = logging.getLogger(__name__)

POLL_S = 0.002


class RayMember:
    """A member, through all its restarts. All methods raise ClusterError."""

    def __init__(self, id: ReplicaId, home: Placement, agent: WatchedAgent) -> None:
        self.id, self.name, self.home = id, member_label(id), home
        self._agent: WatchedAgent | None = agent
        self._actor: Any = None
        self._pid = 0
        self._clock = ClockOffset()
        self._offset_s = 0.0
        self._reported: list[Event] = []  # on the member's clock
        self._noted: list[Event] = []  # on the driver's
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
            ray.kill(self._actor)  # in case the node comes back
            last_s = [event.at_s for event in self.history()[-1:]]
            self.note_crash(max([death.result(), *last_s]), NODE_DIED)

    @property
    def is_running(self) -> bool:
        """Whether it can answer."""
        return not (self.is_down or self.is_paused)

    async def call(self, method: str, *arguments: Any) -> Any:
        """Call a method of the actor."""
        if self._agent is None or self._actor is None:
            raise ClusterError(f"{self.name} is down")
        try:
            async with asyncio.timeout(CALL_TIMEOUT_S):
                return await self._agent.unless_dead(
                    getattr(self._actor, method).remote(*arguments)
                )
        except (ray.exceptions.RayError, TimeoutError) as error:
            reason = str(unwrap_ray_error(error)) or "it is not responding"
            raise ClusterError(f"{self.name} failed: {reason}") from error

    async def spawn(self, kind: type, name: str, spec: object) -> Any:
        """Start an actor of this class, and return the result of its `introduce`."""
        remote = remote_class(kind)
        actor = remote.options(name=name, namespace=NAMESPACE, **pinned_to(self.home.node))
        deadline = boottime() + CALL_TIMEOUT_S
        while self._actor is None:
            try:
                self._actor = actor.remote(spec)
            except ValueError as error:  # Ray has not released the name of the last process yet
                if boottime() > deadline:
                    raise ClusterError(f"{self.name} did not start: {error}") from error
                await asyncio.sleep(10 * POLL_S)
        info = await self.call("introduce")
        self._pid, self.is_down = info.pid, False
        return info

    async def observe(self, *, with_log: bool = False) -> Observation:
        """Fetch the member's news."""
        sent_s = boottime()
        seen: Observation = await self.call("observe", with_log)
        self._offset_s = self._clock.add(sent_s, seen.at_s, boottime())
        self._reported += seen.events
        self.led_term, self.commit = seen.led_term, max(self.commit, seen.commit)
        self.sent += seen.sent
        self.log = seen.log or self.log
        return seen

    async def configure(self, method: str, value: object) -> None:
        """Pass a setting to the process, if any; a paused one gets it as soon as it resumes."""
        if self.is_running:
            try:
                await self.call(method, value)
            except ClusterError:
                if not self.is_lost:
                    raise
        elif self.is_paused:
            getattr(self._actor, method).remote(value)

    async def signal(self, number: Signals) -> float:
        """Send a signal, and wait for its effect; returns the time at which it was sent."""
        assert self._agent is not None
        at_s = boottime()
        with contextlib.suppress(ProcessLookupError):
            await self._agent.signal(self._pid, number)
        while not await self._agent.call(_has_effect, self._pid, number):
            if boottime() > at_s + CALL_TIMEOUT_S:
                raise ClusterError(f"{self.name} does not react to {number.name}")
            await asyncio.sleep(POLL_S)
        self.is_paused = number == SIGSTOP
        if number == SIGKILL:
            self.note_crash(at_s)
        return at_s

    def note_crash(self, at_s: float, text: str = "") -> None:
        """Record that the process is gone."""
        if not self.is_down:
            self.note(at_s, Kind.CRASHED, text)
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

    def history(self) -> list[Event]:
        """All events on the driver's clock. One offset for all keeps their distances exact."""
        reported = [replace(each, at_s=each.at_s + self._offset_s) for each in self._reported]
        return sorted(reported + self._noted, key=lambda event: event.at_s)

    async def close(self) -> None:
        """Kill the process, even a paused one, but keep the member's last state for the results."""
        actor, agent, self._actor, self._agent = self._actor, self._agent, None, None
        if actor is not None and ray.is_initialized():
            ray.kill(actor)
        if agent is not None and self._pid:
            with contextlib.suppress(ProcessLookupError, ClusterError, TimeoutError):
                await agent.signal(self._pid, SIGCONT)
                async with asyncio.timeout(CALL_TIMEOUT_S):
                    while not await agent.call(_has_effect, self._pid, SIGKILL):  # noqa: ASYNC110
                        await asyncio.sleep(POLL_S)


def _has_effect(pid: int, number: Signals) -> bool:
    if processes.start_time(pid) is None:
        return True
    if number == SIGKILL:
        return False
    is_stopped: bool = psutil.Process(pid).status() == psutil.STATUS_STOPPED
    return is_stopped == (number == SIGSTOP)
