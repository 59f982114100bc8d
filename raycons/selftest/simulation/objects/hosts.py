"""The host of an object in a simulated member."""

import math
from collections.abc import Callable

from raycons.lab.simulation.processes.member_process import MemberProcess
from raycons.lab.simulation.world import Violation, World
from raycons.runtime.objects.process.deaths import DeathRecord
from raycons.runtime.objects.process.host import Host
from raycons.selftest.simulation.objects.hazards import Died

DELAYS_S = 0.0, 0.0, 0.0, 0.002, 0.002, 0.05, 0.05, 0.3, 0.3, 1.0


class SimulatedHost(Host):
    """Does a snapshot, a restore or an upgrade at once, or later, as a member's thread does."""

    interrupts = (KeyboardInterrupt, Died, Violation)

    def __init__(self, world: World, member: MemberProcess, deaths: DeathRecord) -> None:
        super().__init__()
        self._world, self._member, self._incarnation = world, member, member.incarnation
        self._random = world.random(f"host {member.id} {member.incarnation}")
        self._pending: list[Callable[[], None]] = []
        self._deaths = deaths
        self.progress, self.stops = deaths.words, deaths.stops()
        self.step_bytes = self._random.choice([1000, 4000, self.step_bytes])

    @property
    def is_alive(self) -> bool:
        """Whether its process still runs."""
        return self._member.running and self._member.incarnation == self._incarnation

    def resume(self, id: int) -> None:
        self._deaths.resume(self.stops.pop(id))

    def stamp(self) -> bytes:
        return self._member.stamp()

    def start(self, work: Callable[[], None]) -> None:
        self._pending.append(work)
        if delay_s := self._random.choice(DELAYS_S):
            self._world.after(delay_s, self._finish)
        else:
            self._finish(None)

    def wait(self, is_done: Callable[[], bool], at_most_s: float = math.inf) -> None:
        if at_most_s == math.inf:
            self._finish(None)

    def _finish(self, _: None) -> None:
        while self._pending and self.is_alive:
            self._pending.pop(0)()
