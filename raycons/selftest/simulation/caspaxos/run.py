"""One seed: a group of registers, its clients and its faults.

As with the other protocols, faults come first. Then a quorum is healed, and every client completes
a new write; then everything is healed, and every client completes another. In the end all
tombstones must be gone, whatever disturbed their collection.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any

from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.consensus.paxos.caspaxos.collection_pacing import COLLECTION_RTTS
from raycons.consensus.paxos.caspaxos.messages import Key
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.environment.network import EndpointId, Network
from raycons.lab.simulation.processes.clients import ClientProcess, KvClient
from raycons.lab.simulation.quorums import draw_shape
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import Violation, World
from raycons.runtime.member.caspaxos.register_storage import KnownConfiguration, RegisterStorage
from raycons.runtime.member.caspaxos.tombstones import MAX_BACKOFF
from raycons.runtime.member.protocol import Action, MembershipChanged, ReserveId
from raycons.selftest.simulation.caspaxos.history import RegisterHistoryChecker
from raycons.selftest.simulation.caspaxos.invariants import RegisterInvariants
from raycons.selftest.simulation.caspaxos.members import RegisterMember, RegisterProcess
from raycons.selftest.simulation.caspaxos.scenario import draw_register_scenario
from raycons.selftest.simulation.nemesis.faults import Nemesis
from raycons.selftest.simulation.nemesis.impostors import ImpostorInjector
from raycons.selftest.simulation.nemesis.reconfiguration import ENDPOINT, Reconfigurer
from raycons.selftest.simulation.phases import RECOVERY_S, PhasedRun

# The longest time that a collection needs to find leftovers, wait for other collectors, and try
# again; in multiples of `collect_after_s`, or of the duration of a collection if that is longer.
COLLECTION_STEPS = 4 * MAX_BACKOFF
SLOW_RTT_S = 1.0  # a member may have scheduled its next attempt while its links were clogged
CONCURRENT_RESERVATION_SHARE = (
    0.3  # the share of reservations that two reconfigurers make at the same time
)


class RegisterReconfigurer(Reconfigurer[RegisterMember]):
    """A group of registers has no leader to hand over. Orders name a configuration by its epoch."""

    order_timeout_s = 4.0  # a change copies every register to the new voters

    def __init__(
        self,
        world: World,
        network: Network,
        scenario: Scenario,
        members: dict[ReplicaId, RegisterMember],
        build: Callable[[ReplicaId], RegisterMember],
    ) -> None:
        super().__init__(world, network, scenario, members, build)
        # In production, a disconnected reconfigurer may be replaced while it still runs.
        self._double = ClientProcess(ENDPOINT - 1, world, network, scenario, members)
        self._ids: set[ReplicaId] = set()  # that either reconfigurer has reserved

    def start(self) -> None:
        """Start both reconfigurers."""
        super().start()
        self._double.start()

    def _send_request(self, action: Action, based_on: int, then: Callable[[Any], None]) -> None:
        begins = self.running and not (self._busy or self._resting)
        if (
            begins
            and isinstance(action, ReserveId)
            and self.random.random() < CONCURRENT_RESERVATION_SHARE
        ):
            deadline = self._double.now + self.order_timeout_s
            self._double.core.change_members(action, based_on, deadline, self._check_reserved_id)
            self._double.end_turn()
        super()._send_request(action, based_on, then)

    def _on_reserved(self, result: Any) -> None:
        self._check_reserved_id(result)
        super()._on_reserved(result)

    def _check_reserved_id(self, result: Any) -> None:
        if isinstance(result, MembershipChanged):
            if result.value in self._ids:
                raise Violation("ids-once", f"replica id {result.value} was assigned twice")
            self._ids.add(result.value)

    def latest_configuration(self) -> tuple[int, Configuration]:
        """The epoch of the newest configuration that any member has used, and the configuration."""
        known = max(
            (member.known_configuration for member in self._members.values()),
            key=lambda at: at.epoch,
        )
        return known.epoch, known.configuration

    def _may_change(self, index: int, configuration: Configuration) -> bool:
        return not configuration.joint

    def _base_configuration(self, reserved: MembershipChanged, index: int) -> int:
        return index

    def _is_still_member(self, id: ReplicaId) -> bool:
        return any(
            id in other.configuration.ids
            for other in self._members.values()
            if other.running and other.id != id
        )

    def transfer(self) -> None:
        """Do nothing: registers have no leader."""

    def lose_synced_writes(self) -> None:
        """Do nothing: the group could not notice that an acceptor has forgotten something."""


class RegisterRun(PhasedRun):
    """Everything in one seed. `scenario`, if given, replaces the one that the seed draws."""

    def __init__(self, seed: int, scenario: Scenario | None = None) -> None:
        self.world = World(seed)
        self.scenario = scenario or draw_register_scenario(seed)
        self.network = Network(
            self.world, self.world.random("network"), self.scenario.weather, self.scenario.rtt_s
        )
        self.invariants = RegisterInvariants(self.scenario.key_value.max_value_bytes)
        self.history = RegisterHistoryChecker(self.invariants)
        self.members: dict[ReplicaId, RegisterMember] = {}
        self.events: Counter[str] = Counter()
        self._create_founders()
        self.callers = [
            KvClient(
                -number,
                self.world,
                self.network,
                self.scenario,
                self.members,
                self.history,
                self.history.floor,
            )
            for number in range(1, self.scenario.clients + 1)
        ]
        self.operator = RegisterReconfigurer(
            self.world, self.network, self.scenario, self.members, self._build_joiner
        )
        self.impostors = ImpostorInjector(self.world, self.network, self._make_impostor)
        self.nemesis = Nemesis(
            self.world,
            self.network,
            self.scenario,
            self.members,
            self.callers,
            self.operator,
            self.impostors,
        )

    # --- building ---------------------------------------------------------------------------------

    def _create_founders(self) -> None:
        """Create the first members, which all know each other."""
        voters, size = self.scenario.voters, self.scenario.voters + self.scenario.learners
        for id in range(1, size + 1):
            self._build(id)
        peers = tuple(
            Peer(
                member.id,
                member.nonce,
                Role.VOTER if member.id <= voters else Role.LEARNER,
                host=f"host-{member.id}",
            )
            for member in self.members.values()
        )
        shape = draw_shape(self.world.random("quorums"), self.scenario.quorums, voters)
        for member in self.members.values():
            member.create(Configuration(peers, next_id=size + 1, shape=shape))

    def _build_joiner(self, id: ReplicaId) -> RegisterMember:
        """Create the store of a replica with a reserved id; it learns the configuration later."""
        member = self._build(id)
        member.create(Configuration((), 1))
        return member

    def _build(self, id: ReplicaId) -> RegisterMember:
        member = RegisterMember(
            id, self.world, self.network, self.invariants, self.scenario, self._count_event
        )
        self.members[id] = member
        return member

    def _make_impostor(self, id: ReplicaId, address: EndpointId) -> RegisterProcess:
        return RegisterProcess(id, self.world, self.network, self.scenario, _ignore_event, address)

    def _count_event(self, name: str, fields: dict[str, Any]) -> None:
        self.events[name] += 1

    # --- running ----------------------------------------------------------------------------------

    def _recover(self) -> None:
        super()._recover()
        configuration = self.invariants.configuration
        members = [self.members[id] for id in configuration.ids]
        if configuration.joint or not all(member.is_healthy for member in members):
            self.events["collection skipped"] += 1  # it needs all acceptors
            return
        step_s = max(self.scenario.registers.collect_after_s, COLLECTION_RTTS * SLOW_RTT_S)
        patience_s = COLLECTION_STEPS * step_s + RECOVERY_S
        self.world.run(self.world.now + patience_s, lambda: not self._tombstoned_keys())
        if keys := self._tombstoned_keys():
            late = f"{patience_s} s after the faults ended: {keys}; {self._describe_state()}"
            raise self.world.timestamp(Violation("nothing-deleted-stays", late))

    def _tombstoned_keys(self) -> dict[ReplicaId, list[Key]]:
        """The keys for which members hold a tombstone, or a promise without a value."""
        held: dict[ReplicaId, list[Key]] = {}
        for id in self.invariants.configuration.electors:
            engine = self.members[id].engine
            if engine is not None:
                storage = engine.acceptor.registers
                assert isinstance(storage, RegisterStorage)
                held[id] = [*storage.tombstones(b"")]
        return {id: keys for id, keys in held.items() if keys}

    def _configurations(self) -> list[Configuration]:
        """All configurations that a member may use. A change can outlive its order."""
        known: list[KnownConfiguration] = [
            member.known_configuration for member in self.members.values() if not member.destroyed
        ]
        engines = [member.engine for member in self.members.values() if member.engine is not None]
        pending = [each for engine in engines for each in engine.config_manager.pending]
        return [one.configuration for one in known if one.epoch] + pending

    def _describe_state(self) -> str:
        return "; ".join(
            f"{member.id}: epoch {member.engine.config_manager.epoch}, "
            f"{member.engine.proposer.waiting} waiting"
            for member in self.members.values()
            if member.engine is not None
        )

    # --- the end ----------------------------------------------------------------------------------

    def _fingerprint(self, coverage: dict[str, int]) -> tuple[int, ...]:
        return tuple(coverage.values())

    def _coverage(self) -> dict[str, int]:
        counts = Counter(self.events)
        counts.update({f"fault {kind}": count for kind, count in self.nemesis.counts.items()})
        counts.update({f"order {name}": count for name, count in self.operator.counts.items()})
        counts.update({f"impostor {kind}": n for kind, n in self.impostors.counts.items()})
        counts.update({f"result {name}": count for name, count in self.history.outcomes.items()})
        for member in self.members.values():
            member.add_counters()
            counts.update({f"sent {kind}": n for kind, n in member.sent_by_name.items()})
            counts.update(member.rare)
        counts["chosen"] = self.invariants.chosen
        counts["erased"] = self.invariants.erased
        counts["messages"] = self.network.delivered
        return dict(counts)


def _ignore_event(name: str, fields: dict[str, Any]) -> None:
    """Coverage counts members only, not impostors."""
