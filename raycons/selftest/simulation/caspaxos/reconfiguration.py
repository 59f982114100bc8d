"""The reconfigurer of a group of registers, which has no leader to hand over."""

from collections.abc import Callable
from typing import Any

from raycons.consensus.configuration import Configuration
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.environment.network import Network
from raycons.lab.simulation.processes.clients import ClientProcess
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import Violation, World
from raycons.runtime.member.protocol import Action, MembershipChanged, ReserveId
from raycons.selftest.simulation.caspaxos.members import RegisterMember
from raycons.selftest.simulation.nemesis.reconfiguration import ENDPOINT, Reconfigurer

CONCURRENT_RESERVATION_SHARE = (
    0.3  # the share of reservations that two reconfigurers make at the same time
)


class RegisterReconfigurer(Reconfigurer[RegisterMember]):
    """Its orders refer to a configuration by its epoch."""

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
