"""What all back ends in virtual time share: the clock, the network, the disks and the faults.

Computing takes no virtual time. So a simulation predicts what round trips and timeouts cost, but
not the throughput at which a processor saturates.
"""

import math
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, Protocol

from raycons.consensus.quorum import ReplicaId
from raycons.errors import Closed, ClusterError
from raycons.lab.experiments.calls import Call, Period
from raycons.lab.experiments.contract import (
    ImpossibleStep,
    Leadership,
    Placement,
    SafetyViolation,
)
from raycons.lab.experiments.explanations.recorder import CauseLog, Identify, Recording, identify
from raycons.lab.experiments.spec import ExperimentSpec
from raycons.lab.experiments.workload import Connection, Workload
from raycons.lab.simulation.environment.disk import Disk
from raycons.lab.simulation.environment.network import BlockMode, Link, Network, NetworkConditions
from raycons.lab.simulation.world import Violation, World, rare_garbage_collections
from raycons.lab.variants.links import Links
from raycons.lab.variants.runner import MessageCounts

LAN = NetworkConditions(delay_s=0.0001, jitter_s=0.0001)
SYNC_S = 0.0005
THINK_S = 0.00002  # the mean time between two operations of a client
WAIT_S = 0.001  # between two tries of a client that waits for the start
SLICE_S = 0.01  # the world's limit on events applies to each slice
TRACED_MESSAGES = 2000  # of each member, from the start of each `run`
CONNECT_S = 0.05  # the longest time that the network takes to open a connection
MAX_LOST_WRITES = 10_000


class Process(Protocol):
    """A simulated member."""

    running: bool
    paused: bool
    disk: Disk

    def start(self) -> None:
        """Start from the disk."""

    def crash(self) -> None:
        """Stop at once."""

    def pause(self) -> None:
        """Freeze."""

    def resume(self) -> None:
        """Unfreeze."""


class SimulatedBase[P: Process](ABC):
    """Implements `workload.Scheduler`, and the part of `contract.Backend` for any protocol."""

    poll_s = WAIT_S
    lost = ()

    def __init__(
        self, spec: ExperimentSpec, workload: Workload, seed: int, network: NetworkConditions = LAN
    ) -> None:
        self.spec = spec
        self.world = World(seed)
        self.at, self.after = self.world.at, self.world.after
        self.network = _WideAreaNetwork(self.world, network, workload.locations)
        self.members: dict[ReplicaId, P] = {}
        self.violations: list[SafetyViolation] = []
        self.sent: MessageCounts = Counter()
        self._workload = workload
        self._connections: Sequence[Connection] = ()
        self._disk_delays_s: dict[ReplicaId, float] = {}
        self._logs: dict[int, CauseLog] = {}
        self._chunks: dict[int, list[bytes]] = {}
        self._is_running = False  # stays set if an exception interrupts an event

    def _start_clients(self, connections: Sequence[Connection]) -> None:
        self._connections = connections
        if any(self._workload.locations):  # or they would begin with a distant member
            self.after(CONNECT_S, partial(self._workload.start, self), connections)
        else:
            self._workload.start(self, connections)

    def new_log(self, address: int, identify: Identify = identify) -> CauseLog | None:
        """The log of a member or a connection, if the workload's operations are explained."""
        if not self._workload.is_explained:
            return None
        clock = partial(getattr, self.world, "now")
        self._logs[address] = CauseLog(clock, identify, is_lazy=True)
        return self._logs[address]

    def recording(self) -> Recording:
        for address, log in self._logs.items():
            self._chunks.setdefault(address, []).extend(chunk.records for chunk in log.take())
        return Recording({address: [*chunks] for address, chunks in self._chunks.items()})

    def configure_disk(self, id: ReplicaId, disk: Disk) -> None:
        """Give a member's disk the experiment's timing."""
        if self.spec.sync_s is not None:
            disk.slowness = 0.0
        disk.lateness_s = lambda: (self.spec.sync_s or 0.0) + self._disk_delays_s.get(id, 0.0)
        disk.drop_syncs(4 * MAX_LOST_WRITES)  # a sync can cover several batches

    @property
    def now(self) -> float:
        return self.world.now

    @property
    def down(self) -> set[ReplicaId]:
        return {id for id, member in self.members.items() if not member.running}

    @property
    def paused(self) -> set[ReplicaId]:
        return {id for id, member in self.members.items() if member.paused}

    @rare_garbage_collections()
    def run(self, seconds: float, until: Callable[[], bool] | None = None) -> bool:
        """See Backend. Raises the exception of the user's code."""
        if self._is_running:
            raise Closed("the simulation was interrupted and cannot continue; start a new one")
        self._is_running = True
        end_s = self.now + seconds
        try:
            while not (is_met := bool(until and until())) and self.now < end_s:
                next_s = self.world.next_event_s + (0.0 if until else SLICE_S)
                self.world.run(min(end_s, math.nextafter(next_s, math.inf)))
                if self._workload.failure:
                    raise self._workload.failure
        except Violation as violation:
            raise violation.__cause__ or ClusterError(str(violation)) from None
        self._is_running = False
        return is_met

    def kill(self, id: ReplicaId, lose_writes: int = 0) -> float:
        """See Backend. The disk loses what it had not synced."""
        if lose_writes > MAX_LOST_WRITES:
            raise ImpossibleStep(f"lose_writes={lose_writes}: expected at most {MAX_LOST_WRITES:,}")
        self.members[id].crash()
        if lose_writes:
            self.members[id].disk.lose_syncs(lose_writes)
        return self.now

    def restart(self, id: ReplicaId) -> float:
        self.members[id].start()
        return self.now

    def pause(self, id: ReplicaId) -> float:
        self.members[id].pause()
        return self.now

    def resume(self, id: ReplicaId) -> float:
        self.members[id].resume()
        return self.now

    def slow_disk(self, id: ReplicaId, delay_s: float) -> float:
        self._disk_delays_s[id] = delay_s
        self.members[id].disk.restart_sync()
        return self.now

    def set_links(self, links: Links) -> float:
        self.network.set_links(links)
        return self.now

    def leadership(self) -> Leadership:
        if not self.spec.has_leader:
            return Leadership(0, self._connections[0].leader if self._connections else 0)
        return max(self._leaders(), default=Leadership())

    @abstractmethod
    def _leaders(self) -> Iterable[Leadership]:
        """The running members that consider themselves leaders."""

    def calls(self, now: float) -> list[Call]:
        return self._workload.snapshot(now)

    @property
    def dropped(self) -> int:
        return self._workload.dropped

    def idle(self, now: float) -> list[Period]:
        """See Backend: no time passes between steps."""
        return []

    def placement(self) -> dict[ReplicaId, Placement]:
        return {}

    def messages(self) -> MessageCounts:
        return self.sent.copy()

    def close(self) -> None:  # noqa: B027 - only some have something to close
        """See Backend: there is nothing to release."""


def client_address(connection: int) -> int:
    """The address of a client's connection in the network."""
    return -1 - connection


class _WideAreaNetwork(Network):
    """A link's delay also applies to the end of a connection, and a cut to messages in flight."""

    def __init__(
        self, world: World, conditions: NetworkConditions, locations: Sequence[ReplicaId]
    ) -> None:
        super().__init__(world, world.random("network"), conditions)
        self._links = Links({})
        self.locate_clients(locations)

    def locate_clients(self, locations: Sequence[ReplicaId]) -> None:
        """Put each connection next to a member, from the next `set_links` on."""
        self._clients: dict[ReplicaId, list[int]] = {}  # next to each member
        for number, home in enumerate(locations):
            self._clients.setdefault(home, []).append(client_address(number))

    def set_links(self, links: Links) -> None:
        self._clogs.clear()
        for link, delay_s in links.delays_s.items():
            self.add_delay(self._with_clients([link]), delay_s)
        self.block(self._with_clients(links.cut), BlockMode.CUT)
        self.unblock(self._with_clients(self._links.cut - links.cut))
        self._links = links

    def _with_clients(self, links: Iterable[Link]) -> list[Link]:
        found = []
        for sender, receiver in sorted(links):
            found.append((sender, receiver))
            found += [(client, receiver) for client in self._clients.get(sender, ())]
            found += [(sender, client) for client in self._clients.get(receiver, ())]
        return found

    def _deliver_later(self, link: Link, incarnation: int, message: Any) -> None:
        links = self._links
        if links.jitter_s and min(link) > 0:
            self._clogs[link] = links.draw_delay_s(link, self._random)
        if not links.draw_loss(link, self._random):
            super()._deliver_later(link, incarnation, message)

    def _on_peer_crash(self, argument: tuple[Link, int]) -> None:
        self._world.after(self._clogs.get(argument[0], 0.0), super()._on_peer_crash, argument)

    def _deliver(self, delivery: tuple[Link, int, Any]) -> None:
        if self._blocked.get(delivery[0]) is not BlockMode.CUT:
            super()._deliver(delivery)
