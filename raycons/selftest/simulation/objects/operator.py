"""An operator who gets a group past deadly calls: with `skip-call`, or by fixing the hosts."""

from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from typing import NamedTuple

from raycons.consensus.configuration import Configuration
from raycons.lab.simulation.processes.member_process import MemberProcess
from raycons.lab.simulation.world import World
from raycons.runtime.member.process.object_upkeep import ObjectUpkeep
from raycons.runtime.objects.machine import ObjectMachine
from raycons.runtime.objects.process.host import FINISHED
from raycons.selftest.simulation.objects import hazards
from raycons.selftest.simulation.objects.hosts import SimulatedHost

LOOK_S = 0.1
PATIENCE_S = 2.5  # for a moment at which it may drop the call


class Copy(NamedTuple):
    """The parts of one process that run the object."""

    member: MemberProcess
    machine: ObjectMachine
    host: SimulatedHost
    upkeep: ObjectUpkeep


class Operator:
    """`copies` are those of the latest processes, by member.

    Attributes:
        forgiven: the members whose next process follows a clean stop.
    """

    def __init__(
        self,
        world: World,
        copies: Mapping[int, Copy],
        configurations: Callable[[], list[Configuration]],
        counts: Counter[str],
    ) -> None:
        self.forgiven: set[int] = set()
        self._world, self._random = world, world.random("skips")
        self._copies, self._configurations, self._counts = copies, configurations, counts
        self._stuck_since: dict[int, float] = {}
        self._decided: set[int] = set()
        world.after(LOOK_S, self._look)

    def _look(self, _: None) -> None:
        self._world.after(LOOK_S, self._look)
        alive = [copy for copy in self._copies.values() if copy.host.is_alive]
        if new := hazards.dropped - self._decided:
            self._decided |= new
            self._counts["calls dropped"] += len(new)
            if alive and self._random.random() < 0.3:
                self._restart([self._random.choice(alive)])
        ids = {each.id for copy in alive if (each := copy.host.stopped)} - hazards.dropped
        if not ids:
            return
        id = min(ids)
        if self._world.now > self._stuck_since.setdefault(id, self._world.now) + PATIENCE_S:
            self.fix_hosts()
        elif self._may_skip(id):
            for copy in alive:
                copy.member.run(partial(self._propose, copy, id))

    def _may_skip(self, id: int) -> bool:
        """As `features.state_machine.skipping.check_skippable`."""
        listed = {each for it in self._configurations() for each in it.ids} & self._copies.keys()
        return all(
            host.is_alive
            and (stopped := host.stopped) is not None
            and stopped.id == id > max(machine.copy.changed, host.progress[FINISHED])
            for _, machine, host, _ in map(self._copies.__getitem__, listed)
        )

    def _propose(self, copy: Copy, id: int, now: float) -> None:
        assert copy.member.engine is not None
        copy.upkeep.propose_skip(copy.member.engine, id, now)

    def fix_hosts(self) -> None:
        """Install what was missing, and stop and start the cluster."""
        self._counts["hosts fixed"] += 1
        self._stuck_since.clear()
        hazards.deadly.clear()
        self._restart([*self._copies.values()])

    def _restart(self, copies: list[Copy]) -> None:
        for member, *_ in copies:
            self.forgiven.add(member.id)
            member.crash()
            self._world.after(self._random.uniform(0.01, 0.2), member.restart)
