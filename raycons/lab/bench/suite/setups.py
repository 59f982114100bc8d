"""The cluster of a case: how to start it, and how a report describes it."""

import warnings
import zlib
from collections.abc import Hashable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager

import msgspec

from raycons.aio import AsyncCluster
from raycons.config import WITH_A_LOG, Roles
from raycons.consensus.configuration import Duty, duties
from raycons.consensus.quorum import Majority
from raycons.consensus.shapes import Majorities, shape_of
from raycons.features.api.arguments import settings_of_start
from raycons.lab.bench.harness.arena import Shape, throwaway_cluster
from raycons.lab.bench.suite.plan import PlannedCase
from raycons.lab.bench.suite.records import Case, Family
from raycons.lab.variants.places import Places, place_members
from raycons.lab.variants.rules import Rules
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.user_code.fingerprint import fingerprint

PROTOCOL_NAMES = {"raft": "Raft", "multipaxos": "MultiPaxos", "caspaxos": "CASPaxos"}
MEMBER_START_S = 0.9  # on two cores, including its stop

RoundTrips = float | tuple[tuple[float, ...], ...]


class Setup(msgspec.Struct, frozen=True):
    """The settings of a cluster, the variant of its protocol, and the delays of its network."""

    shape: Shape
    variant: type[Rules] | None = None
    rtt_ms: RoundTrips = 0.0
    leader: int | None = None  # the member that must lead
    jitter_ms: float = 0.0
    sync_ms: float | None = None
    pre_vote: bool = True
    members: tuple[str, ...] | None = None  # their places in `rtt_ms`; None: one in each
    down: tuple[int, ...] = ()  # the members that are killed once the leader is in place

    def start(self, *, supervised: bool = True) -> AbstractAsyncContextManager[AsyncCluster]:
        """Start a new cluster, which is destroyed when the context ends."""
        shape = msgspec.structs.replace(self.shape, fault_injection=True)
        delays_s, ids = self.places.delays_s, range(1, self.settings.size + 1)
        return throwaway_cluster(
            shape,
            "suite",
            variant=self.variant,
            pre_vote=self.pre_vote,
            rtt_ms=[[2e3 * delays_s.get((a, b), 0.0) for b in ids] for a in ids],
            jitter_ms=self.jitter_ms,
            sync_ms=self.sync_ms,
            supervised=supervised,
        )

    def case(self, name: str, family: Family, parameters: Mapping[str, str | int | float]) -> Case:
        """The description of a measurement on this cluster."""
        return Case(
            name=name,
            family=family,
            subject=self.subject,
            parameters=parameters,
            durable=self.durable,
        )

    @property
    def settings(self) -> ClusterSettings:
        """The settings with all defaults. Raises BadArgument if they are invalid."""
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", UserWarning)  # its advice is for permanent clusters
            return settings_of_start(**msgspec.structs.asdict(self.shape))[0]

    @property
    def places(self) -> Places:
        """Where the members are. Raises BadArgument."""
        return place_members(self.rtt_ms, self.settings.size, self.members)

    @property
    def has_quorum(self) -> bool:
        """Whether the members that are not `down` can elect a leader and serve clients."""
        roles = dict(enumerate(duties(self.shape.roles, self.shape.replicas), 1))
        up = {id: duty for id, duty in roles.items() if id not in self.down}
        # A quorum system numbers the acceptors from 1.
        acceptors = dict(enumerate((id for id, duty in roles.items() if duty.accepts), 1))
        voters = {number for number, id in acceptors.items() if id in up}
        quorums = self.shape.quorums or Majority(acceptors)
        is_elected = self.shape.protocol in WITH_A_LOG and {*self.down}.isdisjoint(
            self.preferred_leaders[:1]
        )
        has_roles = {*up.values()} >= {*roles.values()} - {Duty.PROXY}
        return has_roles and quorums.chooses(voters) and (is_elected or quorums.prepares(voters))

    @property
    def election_timeout_ms(self) -> int:
        """The shortest election timeout."""
        return round(1e3 * (self.shape.raft or self.settings.raft).election_timeout_s)

    @property
    def possible_leaders(self) -> range:
        """The members whose role can lead. Proposers have the first ids."""
        shape = self.shape
        count = shape.roles.proposers if shape.roles else shape.replicas
        return range(1, count + 1) if shape.protocol in WITH_A_LOG else range(0)

    @property
    def preferred_leaders(self) -> Sequence[int]:
        """The members that should lead, the best first; empty if any will do."""
        if self.leader is not None:
            return [self.leader]
        return self.possible_leaders if isinstance(self.rtt_ms, tuple) else []

    @property
    def heartbeat(self) -> dict[str, float]:
        """The interval of the leader's heartbeats, as a setting. CASPaxos has none."""
        if self.shape.protocol not in WITH_A_LOG:
            return {}
        interval_s = (self.shape.raft or self.settings.raft).heartbeat_interval_s
        return {"heartbeat_ms": round(1e3 * interval_s, 3)}

    @property
    def code(self) -> dict[str, int]:
        """A digest of the variant, as a setting: an edited class must not resume old rounds."""
        if self.variant is None:
            return {}
        return {"variant_code_digest": zlib.crc32(fingerprint(self.variant).encode())}

    @property
    def start_s(self) -> float:
        """The approximate time to start and stop the cluster."""
        roles = self.shape.roles
        members: int = sum(msgspec.structs.astuple(roles)) if roles else self.shape.replicas
        return members * MEMBER_START_S

    @property
    def subject(self) -> str:
        """The system's name in a report."""
        name = self.variant.__name__ if self.variant else PROTOCOL_NAMES[self.shape.protocol]
        return f"raycons, {name}{' with separate roles' if self.shape.roles else ''}"

    @property
    def parameters(self) -> dict[str, str | int | float]:
        """The cluster's part of the parameters of a case."""
        shape = self.shape
        return {
            "replicas": shape.replicas,
            "protocol": self.variant.__name__ if self.variant else shape.protocol,
            "transport": shape.transport,
            "storage": shape.storage,
            **self._roles,
            **self._quorums,
            **({} if self.pre_vote else {"pre_vote": "off"}),
            **({"jitter_ms": self.jitter_ms} if self.jitter_ms else {}),
            **({} if self.sync_ms is None else {"sync_ms": self.sync_ms}),
        }

    @property
    def durable(self) -> str:
        """Where a write is when it is acknowledged."""
        voters, kind = self.shape.replicas, "replicas"
        if self.shape.roles is not None:
            voters, kind = self.shape.roles.acceptors, "acceptors"
        place = "synced to the disks" if self.shape.storage == "disk" else "in the memory"
        quorum = "a quorum" if self.variant or self._quorums else voters // 2 + 1
        return f"{place} of {quorum} of {voters} {kind}"

    @property
    def suffix(self) -> str:
        """The end of a case's name: the settings that differ from the default cluster."""
        parts = [
            f"{value}-replicas" if field == "replicas" else value
            for field in ("replicas", "storage", "protocol", "transport")
            if (value := getattr(self.shape, field)) != getattr(Shape(), field)
        ]
        parts += [f"{number}-{role}" for role, number in self._roles.items()]
        return "".join(f"-{part}" for part in parts)

    @property
    def _quorums(self) -> dict[str, str]:
        shape = shape_of(self.shape.quorums) if self.shape.quorums else Majorities()
        return {} if shape == Majorities() else {"quorums": str(shape)}

    @property
    def _roles(self) -> dict[str, int]:
        return msgspec.structs.asdict(self.shape.roles) if self.shape.roles else {}


class ClusterCase(PlannedCase, frozen=True, kw_only=True):
    """A case that runs on a cluster."""

    shape: Shape
    # A new cluster for each round, which serves all cases with this setup and then stops.
    dedicated: Setup | None = None

    @property
    def setup(self) -> Setup:
        return self.dedicated or Setup(self.shape)

    @property
    def wanted_nodes(self) -> int:
        """How many nodes the case can use."""
        return self.setup.settings.size

    @property
    def group(self) -> Hashable:
        return self.dedicated or self.case.name

    @property
    def group_start_s(self) -> float:
        return self.dedicated.start_s if self.dedicated else 0.0


def compared_shapes(*sizes: int) -> Iterator[Shape]:
    """The four forms of consensus in each size, except for the default cluster.

    With separate roles, the size is the number of acceptors.
    """
    for size in sizes:
        if size != Shape().replicas:
            yield Shape(replicas=size)
        yield Shape(replicas=size, protocol="multipaxos")
        yield Shape(protocol="multipaxos", roles=Roles(acceptors=size))
        yield Shape(replicas=size, protocol="caspaxos")
