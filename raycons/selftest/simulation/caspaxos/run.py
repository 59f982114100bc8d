"""One seed: a group of registers, its clients and its faults.

As with the other protocols, faults come first. Then a quorum is healed, and every client completes
a new write; then everything is healed, and every client completes another. In the end all
tombstones must be gone, whatever disturbed their collection.
"""

from collections.abc import Callable
from typing import Any

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.paxos.caspaxos.collection_pacing import COLLECTION_RTTS
from raycons.consensus.paxos.caspaxos.messages import Key
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.environment.network import EndpointId
from raycons.lab.simulation.processes.clients import ClientProcess, KvClient
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import Violation
from raycons.runtime.member.caspaxos.register_storage import RegisterStorage
from raycons.runtime.member.caspaxos.tombstones import MAX_BACKOFF
from raycons.runtime.member.protocol import Action, MembershipChanged, ReserveId
from raycons.selftest.simulation.caspaxos.history import RegisterHistoryChecker
from raycons.selftest.simulation.caspaxos.invariants import RegisterInvariants
from raycons.selftest.simulation.caspaxos.members import RegisterMember, RegisterProcess
from raycons.selftest.simulation.caspaxos.scenario import draw_register_scenario
from raycons.selftest.simulation.group import Group
from raycons.selftest.simulation.nemesis.faults import Nemesis
from raycons.selftest.simulation.nemesis.reconfiguration import ENDPOINT, Reconfigurer
from raycons.selftest.simulation.phases import RECOVERY_S, GroupRun, prefixed

# The longest time that a collection needs to find leftovers, wait for other collectors, and try
# again; in multiples of `collect_after_s`, or of the duration of a collection if that is longer.
COLLECTION_STEPS = 4 * MAX_BACKOFF
SLOW_RTT_S = 1.0  # a member may have scheduled its next attempt while its links were clogged
CONCURRENT_RESERVATION_SHARE = 0.3  # of the reservations, those that two reconfigurers make at once


class RegisterReconfigurer(Reconfigurer[RegisterMember]):
    """A group of registers has no leader to hand over. Orders name a configuration by its epoch."""

    order_timeout_s = 4.0  # a change copies every register to the new voters

    def __init__(self, group: Group, build: Callable[[ReplicaId], RegisterMember]) -> None:
        super().__init__(group, build)
        # In production, a disconnected reconfigurer may be replaced while it still runs.
        self._double = ClientProcess(ENDPOINT - 1, *group.for_clients)
        self._ids: set[ReplicaId] = set()  # that either reconfigurer has reserved

    def start(self) -> None:
        super().start()
        self._double.start()

    def _send_request(self, action: Action, based_on: int, then: Callable[[Any], None]) -> None:
        begins = self.running and not (self.busy or self._resting)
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
        known = max((member.known for member in self._members.values()), key=lambda at: at.epoch)
        return known.epoch, known.configuration

    def _may_change(self, index: int, configuration: Configuration) -> bool:
        return not configuration.joint

    def _base_configuration(self, reserved: MembershipChanged, index: int) -> int:
        return index

    def _is_still_member(self, id: ReplicaId) -> bool:
        return any(
            id in other.known.configuration.ids
            for other in self._members.values()
            if other.running and other.id != id
        )


class RegisterRun(GroupRun[RegisterMember]):
    """Everything in one seed. `scenario`, if given, replaces the one that the seed draws."""

    def __init__(self, seed: int, scenario: Scenario | None = None) -> None:
        super().__init__(seed, scenario or draw_register_scenario(seed))
        self.invariants = RegisterInvariants(self.scenario.key_value.max_value_bytes)
        self.history = RegisterHistoryChecker(self.invariants)
        self._create_founders()
        self.callers = [
            KvClient(-number, *self.group.for_clients, self.history, self.history.floor)
            for number in range(1, self.scenario.clients + 1)
        ]
        self.operator = RegisterReconfigurer(self.group, self._build_joiner)
        self.nemesis = Nemesis(self.group, self.callers, self.operator, self._make_impostor)

    def _build(self, id: ReplicaId, duty: Duty) -> RegisterMember:
        return RegisterMember(id, self.group, self.invariants)

    def _make_impostor(self, id: ReplicaId, address: EndpointId) -> RegisterProcess:
        return RegisterProcess(id, self.group, address=address)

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
        known = [member.known for member in self.members.values() if not member.destroyed]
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

    def _coverage(self) -> dict[str, int]:
        counts = self._common_coverage(self.history.outcomes)
        for member in self.members.values():
            member.add_counters()
            counts.update(prefixed("sent", member.sent_by_name))
            counts.update(member.rare)
        counts["chosen"] = self.invariants.chosen
        counts["erased"] = self.invariants.erased
        counts["messages"] = self.network.delivered
        return dict(counts)
