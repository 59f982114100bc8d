"""The simulated protocols: how to draw and run a seed of each."""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from raycons.errors import BadArgument
from raycons.lab.simulation.scenario import Scenario, draw_seed, draw_seed_with_separate_roles
from raycons.selftest.simulation import rare_events
from raycons.selftest.simulation.archive.run import EXPECTED_EVENTS as ARCHIVE_EVENTS
from raycons.selftest.simulation.archive.run import ArchiveRun, draw_archive_scenario
from raycons.selftest.simulation.caspaxos.run import RegisterRun
from raycons.selftest.simulation.caspaxos.scenario import EXPECTED_EVENTS as REGISTER_EVENTS
from raycons.selftest.simulation.caspaxos.scenario import draw_register_scenario
from raycons.selftest.simulation.objects.run import EXPECTED_EVENTS as OBJECT_EVENTS
from raycons.selftest.simulation.objects.run import ObjectRun, draw_object_scenario
from raycons.selftest.simulation.phases import SeedResult, SeedRun
from raycons.selftest.simulation.run import LogRun
from raycons.selftest.simulation.transactions.run import EXPECTED_EVENTS as TRANSACTION_EVENTS
from raycons.selftest.simulation.transactions.run import TransactionRun, draw_transaction_scenario


class ProtocolSimulator(NamedTuple):
    """How to simulate one protocol."""

    draw: Callable[[int], Scenario]  # draws a seed's scenario
    begin: Callable[[int, Scenario], SeedRun]
    listed: tuple[str, ...]  # the rare events that a campaign should reach

    def run(self, seed: int, seconds: float) -> SeedResult:
        return self.begin(seed, self.draw(seed)).execute(seconds)


SIMULATORS = {
    "raft": ProtocolSimulator(partial(draw_seed, protocol="raft"), LogRun, rare_events.RAFT_EVENTS),
    "multipaxos": ProtocolSimulator(
        partial(draw_seed, protocol="multipaxos"), LogRun, rare_events.MULTIPAXOS_EVENTS
    ),
    "multipaxos-apart": ProtocolSimulator(
        draw_seed_with_separate_roles, LogRun, rare_events.SEPARATE_ROLES_EVENTS
    ),
    "caspaxos": ProtocolSimulator(draw_register_scenario, RegisterRun, REGISTER_EVENTS),
    "transactions": ProtocolSimulator(
        draw_transaction_scenario, TransactionRun, TRANSACTION_EVENTS
    ),
    "archive": ProtocolSimulator(draw_archive_scenario, ArchiveRun, ARCHIVE_EVENTS),
    "state-machine": ProtocolSimulator(draw_object_scenario, ObjectRun, OBJECT_EVENTS),
}
GROUP_PROTOCOLS = ("raft", "multipaxos", "multipaxos-apart", "caspaxos")


def simulator_for(protocol: str) -> ProtocolSimulator:
    """The protocol of that name. Raises BadArgument if there is none."""
    if protocol not in SIMULATORS:
        known = ", ".join(SIMULATORS)
        raise BadArgument(f"there is no simulation of protocol {protocol!r}; choose from: {known}")
    return SIMULATORS[protocol]
