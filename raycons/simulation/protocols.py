"""The simulated protocols: how to draw and run a seed of each."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import NamedTuple, Protocol, runtime_checkable

from raycons.consensus.quorum import ReplicaId
from raycons.errors import BadArgument
from raycons.simulation import rare_events
from raycons.simulation.caspaxos import rare_events as rare_registers
from raycons.simulation.caspaxos.run import RegisterRun
from raycons.simulation.caspaxos.scenario import draw_registers
from raycons.simulation.environment.network import Network
from raycons.simulation.phases import Outcome
from raycons.simulation.processes.member_process import Process
from raycons.simulation.run import Run
from raycons.simulation.scenario import Scenario, draw_apart, draw_seed
from raycons.simulation.transactions.run import LISTED as LISTED_OF_TRANSACTIONS
from raycons.simulation.transactions.run import TransactionRun
from raycons.simulation.transactions.scenario import draw_transactions
from raycons.simulation.world import World


class Life(Protocol):
    """The run of one seed."""

    def execute(self, seconds: float) -> Outcome:
        """Run `seconds` with faults, then the recovery."""


@runtime_checkable
class GroupLife(Life, Protocol):
    """The run of a group, of which a chart can be drawn."""

    scenario: Scenario
    world: World
    network: Network

    @property
    def members(self) -> Mapping[ReplicaId, Process]:
        """All members that ever existed."""


class Simulated(NamedTuple):
    """How to simulate one protocol."""

    draw: Callable[[int], Scenario]  # draws a seed's scenario
    begin: Callable[[int, Scenario], Life]
    listed: tuple[str, ...]  # the rare events that a campaign should reach

    def run(self, seed: int, seconds: float) -> Outcome:
        """Run one seed, with the scenario that it draws."""
        return self.begin(seed, self.draw(seed)).execute(seconds)


def _draw_apart(seed: int) -> Scenario:
    return draw_apart(World(seed).random("scenario"))


SIMULATED = {
    "raft": Simulated(partial(draw_seed, protocol="raft"), Run, rare_events.LISTED),
    "multipaxos": Simulated(
        partial(draw_seed, protocol="multipaxos"), Run, rare_events.LISTED_OF_SLOTS
    ),
    "multipaxos-apart": Simulated(_draw_apart, Run, rare_events.LISTED_APART),
    "caspaxos": Simulated(draw_registers, RegisterRun, rare_registers.LISTED),
    "transactions": Simulated(draw_transactions, TransactionRun, LISTED_OF_TRANSACTIONS),
}
GROUPS = tuple(name for name in SIMULATED if name != "transactions")


def simulated(protocol: str) -> Simulated:
    """The protocol of that name. Raises BadArgument if there is none."""
    if protocol not in SIMULATED:
        known = ", ".join(SIMULATED)
        raise BadArgument(f"there is no simulation of protocol {protocol!r}; choose from: {known}")
    return SIMULATED[protocol]
