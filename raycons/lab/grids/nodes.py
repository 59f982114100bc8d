"""Measures a user's `Node`, about which raycons knows only what it announces and answers.

Nothing can hand a node the leadership. So to put its leader in a region, the member that leads
swaps its round trips with the member of that region. Clients stay in their places.

Without a leader, clients that have no location use the first member, and a fault hits that one.
"""

import zlib
from typing import Any, cast

import ray

from raycons.errors import ClusterError, Unavailable
from raycons.lab.bench.availability.failover import Trial
from raycons.lab.bench.availability.faults import FaultKind
from raycons.lab.bench.suite.elections.clusters import PROBE_S
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.loads.lost_places import check_quorum
from raycons.lab.bench.suite.nodes import node_use, probe_actors
from raycons.lab.bench.suite.plan import NoResult
from raycons.lab.bench.suite.probes import Probe as HostProbe
from raycons.lab.bench.suite.records import ALL_FIGURES, NO_LEADER, NO_PROGRESS, NO_SUCH_OPERATION
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.bench.suite.setups import PROTOCOL_NAMES, Setup
from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.experiment import PLACEMENT_ATTEMPTS
from raycons.lab.experiments.node_backends.contract import NodeBackend
from raycons.lab.experiments.verdict import INCONCLUSIVE, Verdict
from raycons.lab.experiments.workload import HOT_KEY, Workload
from raycons.lab.grids.measuring import DRAIN_S, BackendName, MeasuredExperiment
from raycons.lab.grids.probe import Probe
from raycons.lab.nodes.host import client_operations
from raycons.lab.nodes.inspection import announces, mentions, names_class
from raycons.lab.nodes.node import Node
from raycons.lab.variants.places import nearest_member
from raycons.runtime.cluster.ray_connection.ray_client import uses_ray_client
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.runtime.user_code.fingerprint import fingerprint

LEADER_WAIT_S = 5.0  # for an announcement, after the clients have had answers
AUDITS = 3
CONNECT_S = 1.0  # for the clients' remaining connections


class NodeSetup(Setup, frozen=True, kw_only=True):
    """The cluster of a `Node`, for which `shape` only has the size."""

    node: type[Node]

    @property
    def heartbeat(self) -> dict[str, float]:
        """None that raycons knows of."""
        return {}

    @property
    def code(self) -> dict[str, int]:
        """A digest of the class, as a setting: an edited class must not resume old rounds."""
        return {"node_code_digest": zlib.crc32(fingerprint(self.node).encode())}

    @property
    def subject(self) -> str:
        """The class's name, which must not pass for that of a built-in protocol."""
        name = self.node.__name__
        return f"raycons, {name}{' (Node)' if name in PROTOCOL_NAMES.values() else ''}"

    @property
    def parameters(self) -> dict[str, str | int | float]:
        """Those of `Setup` that apply."""
        parameters = super().parameters | {"protocol": self.node.__name__}
        del parameters["transport"], parameters["storage"]
        return parameters

    @property
    def durable(self) -> str:
        """Unknown: its own code decides."""
        return ""


def can_lead(node: type[Node]) -> bool:
    """Whether the code seems to announce a leader."""
    return announces(node) and (mentions(node, "leader") or names_class(node, "leader"))


def check_operations(load: LoadCase, fault: FaultKind | None) -> None:
    """Raise NoResult unless the node has everything that the case would ask of it."""
    node = cast(NodeSetup, load.setup).node
    operations = client_operations(node)
    if not operations:
        lacking = "serves no requests: define on_request"
    elif load.mix.read and "get" not in operations:
        lacking = "has no get, so it needs read_share=0"
    elif (load.mix.update or fault) and {"put", "append"}.isdisjoint(operations):
        lacking = "has no put or append, so it needs read_share=1 and fault=None"
    elif fault == "transfer":
        lacking = "is a Node, so only its own handlers can transfer the leadership"
    else:
        return
    raise NoResult(NO_SUCH_OPERATION, f"{node.__name__} {lacking}")


class MeasuredNodes(MeasuredExperiment):
    """An experiment with the `Node` of a case. Raises NoResult if its clients get no answers."""

    def __init__(self, load: LoadCase, backend: BackendName, seed: int) -> None:
        self._node = cast(NodeSetup, load.setup).node
        try:
            super().__init__(load, backend, seed)
        except Unavailable as error:
            if not hasattr(error, "experiment"):
                raise
            raise NoResult(NO_PROGRESS, str(error)) from error
        self._nodes = cast(NodeBackend, self._backend)
        operations = client_operations(self._node)
        self._probe = Probe(self._nodes, operations, load.clients, self._probe_connection)
        if backend == "ray":
            self._workload.value_bytes = load.value_bytes

    def _prepare(self, workload: Workload) -> None:
        """As with the built-in protocols, the extra client has no added delay."""
        super()._prepare(workload)
        self._probe_connection = workload.add_connection() if self._load.locations else 0

    def _protocol_arguments(self) -> dict[str, Any]:
        return {"protocol": self._node}

    async def place_leader(self) -> int | None:
        """Move the leader to the preferred row of `rtt_ms`; returns its row."""
        setup = self._load.setup
        await self._pass(CONNECT_S, self._turn_to_first_choice)
        if setup.leader is None and not (setup.preferred_leaders and self._leader_id()):
            return self._leader_id()
        wanted = setup.preferred_leaders[0]
        for _ in range(PLACEMENT_ATTEMPTS):
            await self._await_leader()
            if (row := self._leader_id()) == wanted:
                return row
            self._swap_places(row or wanted, wanted)
            await self._pass(self._load.warm_up_s)
        if self._leader_id() != wanted and setup.leader is not None:
            raise ClusterError(
                f"leader={setup.leader}: each leader of {self._node.__name__} was replaced after it"
                " moved there; if that member is far from the others, lengthen the timeouts"
            )
        return self._leader_id()

    def _turn_to_first_choice(self) -> bool:
        """Clients begin with whichever member connects first. Returns whether all have theirs."""
        connected: list[bool] = []
        choices = (
            it.prefer(nearest_member(it.home, it.delays_s) or 1) for it in self._nodes.clients
        )
        self._nodes.with_clients(lambda _: connected.extend(choices))
        return all(connected)

    def _not_recovered(self) -> NoResult:
        """Only the run has shown that the node needs a majority."""
        check_quorum(self._load)
        return super()._not_recovered()

    def _leader_id(self) -> int | None:
        leader = self._backend.leadership().leader
        self._has_leader = self._nodes.spec.has_leader  # which that call may have found out
        return self._moved.get(leader) if self._has_leader else None

    async def _victim(self) -> str | None:
        if self._leader_id() is None and not can_lead(self._node):
            return member_label(self._probe.member)
        return await self._await_leader()

    async def _await_leader(self) -> str:
        if self._leader_id() is None and self._has_leader:
            await self._pass(LEADER_WAIT_S, lambda: self._leader_id() is not None)
        if self._has_leader and (leader := self.leader):
            return leader
        raise NoResult(
            NO_LEADER, f'no member of {self._node.__name__} has called announce("leader", term)'
        )

    async def measure_load(self) -> Measurement:
        """Also record the hosts."""
        before = await self._probe_hosts()
        measured = await super().measure_load()
        self.node_use = node_use(before, await self._probe_hosts())
        self._note_corrected_clients()
        return measured

    async def measure_failover(self, fault: FaultKind) -> Trial:
        """Also record the hosts, while all members still run."""
        if before := await self._probe_hosts():
            await self._pass(PROBE_S)
            self.node_use = node_use(before, await self._probe_hosts())
        trial = await super().measure_failover(fault)
        self._note_corrected_clients()
        return trial

    def _note_corrected_clients(self) -> None:
        """Until 0.9.0, the seed chose a leaderless node's member, and all replies were free."""
        if any(it.has_delayed_replies for it in self._nodes.clients) or not self._has_leader:
            self.corrected.add(ALL_FIGURES)

    async def _probe_hosts(self) -> list[HostProbe]:
        """Probe the members on Ray, and this process if it runs on one of Ray's nodes."""
        if not self._backend.placement():
            return []
        actors = [self.actor(id) for id in self._running()]
        try:
            return await probe_actors(actors, here=not uses_ray_client())
        except ray.exceptions.RayError, TimeoutError:  # the measurement shows what became of it
            return []

    def _stalled(self, details: str) -> Exception:
        return NoResult(NO_PROGRESS, details)

    def _write(self, key: str) -> Call:
        return self._probe.write_until_acknowledged(key)

    async def audit(self) -> None:
        """Read at all members right after a write: a history of writes is always linearizable.

        The reads also cover a key of the load, and the last write that a fault could have lost.
        """
        keys = ["audit", "key0", "first", *([HOT_KEY] if self._load.conflicts else [])]
        for _ in range(AUDITS):
            write = self._probe.write_and_read(keys, self._running())
            if not await self._pass(DRAIN_S, lambda: write.end_s is not None):  # noqa: B023
                break
        await self._pass(self._load.warm_up_s, self._probe.has_all_reads)

    def verdicts(self) -> list[Verdict | None]:
        """Without a pass that means nothing, because the node has answered no read."""
        return [it for it in super().verdicts() if it is None or it.invariant != INCONCLUSIVE]

    def _history(self) -> list[Call]:
        return [*super()._history(), *self._probe.calls]
