"""The phases of one seed, under any protocol: faults, then a healed quorum, then everything healed.

In a group, faults are injected first. Then a quorum is healed, and every client must complete a new
write. Then everything is healed: every client must complete another, and every member must catch up
while the clients keep writing. Each of the two recoveries has a limit in virtual time.
"""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec

from raycons.consensus.configuration import Configuration, Duty, Peer, Role, duties
from raycons.consensus.quorum import ReplicaId
from raycons.consensus.shapes import renumbered
from raycons.lab.simulation.byte_limits import lowered_limits
from raycons.lab.simulation.processes.clients import WorkloadClient
from raycons.lab.simulation.quorums import draw_shape
from raycons.lab.simulation.scenario import SHARE_OF_FAULTS, Scenario, draw
from raycons.lab.simulation.world import Violation, World, rare_garbage_collections
from raycons.selftest.simulation.group import Group, GroupMember
from raycons.selftest.simulation.nemesis.faults import Nemesis
from raycons.selftest.simulation.nemesis.healed_quorum import choose_quorum_to_heal
from raycons.selftest.simulation.nemesis.reconfiguration import Reconfigurer

RECOVERY_S = 10.0  # the limit for new progress, and again for members to become equal


class ViolationRecord(msgspec.Struct, frozen=True):
    """A violated invariant, and when that was found."""

    step: int
    time_s: float  # virtual
    invariant: str
    message: str


class SeedResult(msgspec.Struct, frozen=True):
    """The result of one seed. `violation` is None if all invariants held."""

    seed: int
    events: int
    trace: int  # equal for equal runs
    time_s: float  # virtual
    violation: ViolationRecord | None
    coverage: dict[str, int]  # how often each event happened, to show idle runs
    story: list[str]  # the last events, if an invariant was violated


class SeedRun(ABC):
    """The run of one seed, whose world the subclass builds."""

    def __init__(self, seed: int, scenario: Scenario) -> None:
        self.world = World(seed)
        self.scenario = scenario
        self.events: Counter[str] = Counter()

    @rare_garbage_collections()
    def execute(self, seconds: float) -> SeedResult:
        """Run `seconds` with faults, then the recovery."""
        violation: ViolationRecord | None = None
        try:
            with (
                lowered_limits(self.scenario.byte_limits, self.events),
                self.world.catch_violations(),
            ):
                self._run_with_faults(seconds)
        except Violation as broken:
            violation = ViolationRecord(
                broken.step, round(broken.time, 6), broken.invariant, broken.message
            )
        coverage = self._coverage()
        return SeedResult(
            seed=self.world.seed,
            events=self.world.step,
            trace=hash((self.world.trace, *self._fingerprint(coverage))),
            time_s=self.world.now,
            violation=violation,
            coverage=coverage,
            story=self.world.event_log() if violation else [],
        )

    def _await(
        self,
        invariant: str,
        holds: Callable[[], bool],
        describe: Callable[[], str],
        patience_s: float = RECOVERY_S,
    ) -> None:
        patience_s *= self.scenario.slowdown
        self.world.run(self.world.now + patience_s, holds)
        if not holds():
            late = (
                f"{patience_s:.1f} s after the faults ended: {describe()}; {self._describe_state()}"
            )
            raise self.world.timestamp(Violation(invariant, late))

    @abstractmethod
    def _run_with_faults(self, seconds: float) -> None: ...

    @abstractmethod
    def _describe_state(self) -> str:
        """The state of all members, in words, for the message about missing progress."""

    def _coverage(self) -> dict[str, int]:
        """How often each event happened."""
        return dict(sorted(self.events.items()))

    def _fingerprint(self, coverage: dict[str, int]) -> tuple[int, ...]:
        """Numbers that must be equal for equal runs, in addition to the order of events."""
        return tuple(coverage.values())


class GroupRun[M: GroupMember](SeedRun):
    """Takes a group through the phases of one seed."""

    callers: Sequence[WorkloadClient]
    operator: Reconfigurer[M]
    nemesis: Nemesis

    def __init__(self, seed: int, scenario: Scenario) -> None:
        super().__init__(seed, scenario)
        self.group = Group(self.world, scenario, self.events)
        self.network = self.group.network
        self.members: dict[ReplicaId, M] = self.group.members

    @abstractmethod
    def _build(self, id: ReplicaId, duty: Duty) -> M:
        """A member without a store."""

    def _create_founders(self, **settings: Any) -> None:
        """Create the first members, which all know each other; `settings` of the configuration."""
        voters, size = self.scenario.voters, self.scenario.voters + self.scenario.learners
        peers = []
        for id, duty in enumerate(duties(self.scenario.roles, size), 1):
            member = self.members[id] = self._build(id, duty)
            is_voter = duty == Duty.ACCEPTOR or (duty == Duty.ALL and id <= voters)
            role = Role.VOTER if is_voter else Role.LEARNER
            peers.append(Peer(id, member.nonce, role, host=f"host-{id}", duty=duty))
        ids = [peer.id for peer in peers if peer.role == Role.VOTER]
        shape = draw_shape(self.world.random("quorums"), self.scenario.quorums, len(ids))
        first = Configuration(
            tuple(peers), next_id=len(peers) + 1, shape=renumbered(shape, ids), **settings
        )
        for member in self.members.values():
            member.create(first)

    def _build_joiner(self, id: ReplicaId, duty: Duty = Duty.ALL) -> M:
        """Create the store of a replica with a reserved id; it learns the configuration later."""
        member = self.members[id] = self._build(id, duty)
        member.create(Configuration((), 1))
        return member

    def _run_with_faults(self, seconds: float) -> None:
        for member in self.members.values():
            member.start()
        for caller in self.callers:
            caller.start()
        self.operator.start()
        self.nemesis.begin()
        self.world.run(seconds)
        self._recover_quorum()
        self._recover()

    def _recover_quorum(self) -> None:
        """Heal a quorum and leave the others as they are: the group must make progress."""
        self.operator.suspend()
        # An order in progress may change the quorums, so the faults go on until it has ended.
        patience_s = 2 * self.operator.order_timeout_s
        self.world.run(self.world.now + patience_s, lambda: not self.operator.busy)
        sound = [id for id, member in self.members.items() if member.is_healthy]
        core = choose_quorum_to_heal(self.world.random("core"), self._configurations(), sound)
        if core is None or self.operator.busy:
            self.events["core skipped"] += 1
            return
        self.events["core healed"] += 1
        self.nemesis.heal_only(core)
        self._await_new_writes()

    def _await_new_writes(self) -> None:
        """Wait until every client has completed a write that began after this call."""
        began = self.world.now
        self._await(
            "progress",
            lambda: all(caller.last_write_began > began for caller in self.callers),
            lambda: (
                f"no new write of {[c.id for c in self.callers if c.last_write_began <= began]}"
            ),
        )

    def _recover(self) -> None:
        """End all faults: the group must make progress."""
        self.nemesis.stop_faults()
        self._await_new_writes()
        self._await_catch_up()
        for caller in self.callers:
            caller.stopping = True
        self._await(
            "progress",
            lambda: not any(caller.busy for caller in self.callers),
            lambda: f"{[caller.id for caller in self.callers if caller.busy]} still wait",
        )

    def _await_catch_up(self) -> None:
        """Wait until all members have what they missed; without a log, they need nothing."""

    @abstractmethod
    def _configurations(self) -> list[Configuration]:
        """All configurations that may be in force."""

    def _common_coverage(self, outcomes: Counter[str]) -> Counter[str]:
        """The members' events, the faults, and the `outcomes` of the clients' operations."""
        counts = Counter(self.events)
        counts.update(prefixed("fault", self.nemesis.counts))
        counts.update(prefixed("order", self.operator.counts))
        counts.update(prefixed("impostor", self.nemesis.impostors.counts))
        counts.update(prefixed("result", outcomes))
        return counts


def prefixed(prefix: str, counts: Mapping[str, int]) -> dict[str, int]:
    """The counts, with a word before each name."""
    return {f"{prefix} {name}": count for name, count in counts.items()}


def draw_own_faults(seed: int, purpose: str, faults: dict[str, float], decades: float) -> Scenario:
    """The scenario of a run without a group, to which most of its fields don't apply.

    It has some of the `faults`, each at a rate up to `decades` below the given one.
    """
    world = World(seed)
    random = world.random(purpose)
    rates = {
        kind: highest * 10 ** random.uniform(-decades, 0.0)
        for kind, highest in faults.items()
        if random.random() < SHARE_OF_FAULTS
    }
    return msgspec.structs.replace(draw(world.random("scenario")), rates=rates, bends={})
