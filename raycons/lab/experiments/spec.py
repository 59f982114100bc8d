"""Checks the arguments of an experiment."""

import math
import re
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from raycons.arguments import (
    check_choice,
    check_int,
    check_milliseconds,
    check_seconds,
    check_share,
)
from raycons.config import WITH_A_LOG, RaftSettings, Roles
from raycons.consensus.configuration import Duty, duties
from raycons.consensus.quorum import ReplicaId
from raycons.errors import BadArgument
from raycons.features.api.arguments import settings_of_start
from raycons.lab.experiments.calls import LEVELS
from raycons.lab.experiments.objects.workload import DrawCall, ObjectWorkload
from raycons.lab.experiments.workload import Workload
from raycons.lab.nodes.host import check_class, client_operations, is_node_class
from raycons.lab.nodes.inspection import announces
from raycons.lab.nodes.node import Node
from raycons.lab.variants.links import Link, Links, RoundTrips, Table, matching_labels, table_size
from raycons.lab.variants.places import (
    REMOTE,
    Locations,
    Places,
    connections_for,
    place_members,
    take_turns,
)
from raycons.lab.variants.replicas import replica_factory
from raycons.lab.variants.rules import Rules, check_variant
from raycons.runtime.cluster.settings import ClusterSettings, check_numbers
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.runtime.member.protocols import MakeReplica
from raycons.util.numeric import real_number, whole_number

MAX_RATE = 1_000_000
MAX_DEFAULT_CLIENTS = 64  # with weights
TIMEOUT_ROUND_TRIPS = 3
ROLE_ORDER = ("proposers", "acceptors", "replicas", "proxies")


class ExperimentSpec(NamedTuple):
    """The cluster of an experiment."""

    name: str  # of the protocol or variant
    settings: ClusterSettings
    make_replica: MakeReplica | None  # None: the protocol is unchanged
    places: Places
    uniform_delay_s: float | None  # of every link; None: the round trips are a table
    jitter_s: float
    sync_s: float | None  # None: as the disk has it
    has_leader: bool
    node: type[Node] | None = None  # a user's own protocol, for which `settings` only has the size

    @property
    def delays_s(self) -> dict[Link, float]:
        """The delay of each slow link."""
        return self.places.delays_s

    @property
    def labels(self) -> dict[ReplicaId, str]:
        """The place of each member, if the round trips have labels."""
        return {id: label for id, label in self.places.labels.items() if id < REMOTE}

    @property
    def links(self) -> Links:
        """The links without faults."""
        return Links(self.delays_s, jitter_s=self.jitter_s)

    @property
    def expected_s(self) -> float:
        """The latency of a write that takes the longest round trip."""
        one_way_s = max(self.delays_s.values(), default=0.0) + self.jitter_s
        return 2 * one_way_s + (self.sync_s or 0.0)

    @property
    def duties(self) -> dict[ReplicaId, Duty]:
        return dict(enumerate(duties(self.settings.roles, self.settings.replicas), 1))


def experiment_spec(
    protocol: str | type[Rules] | type[Node],
    *,
    rtt_ms: RoundTrips = 0,
    members: Sequence[str] | None = None,
    jitter_ms: float = 0,
    sync_ms: float | None = None,
    pre_vote: bool = True,
    election_timeout_ms: float | None = None,
    heartbeat_ms: float | None = None,
    raft: RaftSettings | None = None,
    **shape: Any,
) -> ExperimentSpec:
    """The cluster for these arguments; `shape` has those of `start`. Raises BadArgument."""
    size = len(members) if members else table_size(rtt_ms)
    if is_node_class(protocol):
        if shape.pop("state_machine", False):
            raise BadArgument(
                f"state_machine= needs the log of Raft or MultiPaxos, but {protocol.__name__} is a "
                "Node, which keeps its state in its own code"
            )
        replicas = shape.pop("replicas", None)
        unused = {"election_timeout_ms": election_timeout_ms, "heartbeat_ms": heartbeat_ms}
        _refuse_for(protocol, **unused, **shape, raft=raft, pre_vote=None if pre_vote else False)
        check_class(protocol)
        replicas = (size or protocol.replicas) if replicas is None else replicas
        network: dict[str, Any] = {"rtt_ms": rtt_ms, "members": members, "jitter_ms": jitter_ms}
        spec = experiment_spec("raft", replicas=replicas, sync_ms=sync_ms, **network)
        return spec._replace(name=protocol.__name__, node=protocol, has_leader=announces(protocol))
    variant = None if isinstance(protocol, str) else check_variant(protocol)
    shape["protocol"] = protocol if variant is None else variant.protocol
    if pre_vote not in (True, False):
        raise BadArgument(f"pre_vote={pre_vote!r}: expected True or False")
    if members and election_timeout_ms is None and shape["protocol"] in WITH_A_LOG:
        election_timeout_ms = wide_area_timeout_ms(raft, rtt_ms)
    timing = raft_timing(raft, election_timeout_ms, heartbeat_ms)
    if all(shape.get(name) is None for name in ("replicas", "roles", "quorums")):
        shape["replicas"] = size
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", UserWarning)  # its advice is for permanent clusters
        settings, _ = settings_of_start(raft=timing, **shape)
    if settings.protocol not in WITH_A_LOG and (timing != RaftSettings() or not pre_vote):
        raise BadArgument(
            "CASPaxos has no elections: leave out election_timeout_ms, heartbeat_ms, raft and "
            "pre_vote"
        )
    return ExperimentSpec(
        settings.protocol if variant is None else variant.__name__,
        settings,
        replica_factory(variant, settings, pre_vote=bool(pre_vote)),
        place_members(rtt_ms, settings.size, members),
        check_milliseconds("rtt_ms", rtt_ms) / 2e3 if size is None else None,
        check_milliseconds("jitter_ms", jitter_ms) / 1e3,
        None if sync_ms is None else check_milliseconds("sync_ms", sync_ms) / 1e3,
        settings.protocol in WITH_A_LOG,
    )


def _refuse_for(protocol: type[Node], **options: object) -> None:
    for name, value in options.items():
        if value is not None:
            raise BadArgument(
                f"{name}= only applies to the built-in protocols. {protocol.__name__} decides that "
                "in its own code"
            )


def experiment_workload(
    spec: ExperimentSpec,
    *,
    clients: object,
    locations: Locations = (),
    connections: object,
    rate: object,
    keys: object,
    conflicts: object,
    read_share: object,
    read_level: str,
    client_timeout: float,
    seed: int,
    state_machine: object = None,
    calls: DrawCall | None = None,
) -> Workload:
    """The clients for these arguments. Raises BadArgument."""
    weights = spec.places.weights(locations)
    homes = _spread(weights, clients) if weights else _homes(spec.places, clients)
    count = None if connections is None else check_int("connections", connections, 1)
    count = connections_for(len(weights), len(homes), count) if weights else count
    per_second = real_number(rate)
    if rate is not None and not (per_second and 0 < per_second <= MAX_RATE and homes):
        raise BadArgument(
            f"rate={rate!r}: expected operations per second, above 0 and up to {MAX_RATE:,}, and "
            "at least one client"
        )
    check_choice("read_level", read_level, LEVELS)
    if keys is not None and conflicts is not None:
        raise BadArgument("keys= and conflicts= both choose the clients' keys: pass only one")
    write = "cas" if rate is None and keys is None and conflicts is None else "put"
    if spec.node is not None:
        _refuse_for(spec.node, read_level=None if read_level == "linearizable" else read_level)
        operations = client_operations(spec.node)
        write = "put" if "put" in operations else "append"
        if not operations:
            if homes and any(it is not None for it in (clients, rate, keys, conflicts)):
                warnings.warn(
                    f"{spec.name} serves no requests, so the experiment has no clients, and "
                    "check() has no history to check. Define on_request, or pass clients=0",
                    stacklevel=3,
                )
            homes = []
        elif not {"get", write} <= {*operations}:
            read_share = float("get" in operations)
    make: Callable[..., Workload] = Workload
    if state_machine is not None or calls is not None:
        unused = {"keys": keys, "conflicts": conflicts, "read_share": read_share}
        draw = _check_calls(state_machine, calls, len(homes), **unused)
        make = partial(ObjectWorkload, state_machine, draw, spec.settings.member.max_value_bytes)
    if read_share is None:
        read_share = 0.0 if write == "cas" else 0.5
    return make(
        len(homes),
        seed,
        check_seconds("client_timeout", client_timeout),
        check_share("read_share", read_share),
        read_level,
        homes=homes,
        connections=count,
        rate=per_second,
        keys=None if keys is None else check_int("keys", keys, 1),
        conflicts=None if conflicts is None else check_share("conflicts", conflicts),
        write=write,
        has_sessions=spec.node is None,
    )


def _check_calls(
    state_machine: object, calls: DrawCall | None, clients: int, **unused: object
) -> DrawCall:
    if state_machine is None:
        raise BadArgument("calls= draws the calls of a class: pass it together with state_machine=")
    if calls is None or not callable(calls):
        raise BadArgument(
            f"calls={calls!r}: state_machine= needs a function that draws a call, such as "
            'calls=lambda random: ("deposit", "ann", random.randint(1, 9))'
        )
    if not clients:
        raise BadArgument("clients=0: state_machine= needs at least one client")
    for name, value in unused.items():
        if value is not None:
            raise BadArgument(f"{name}= does not apply with state_machine=, where calls= decides")
    return calls


def _homes(places: Places, clients: object) -> list[ReplicaId]:
    """The home of each client, or 0."""
    if not isinstance(clients, list):
        return [0] * check_int("clients", 1 if clients is None else clients)
    found = [places.find(each) for each in clients]
    if not all(found):
        names = dict.fromkeys(
            [*map(member_label, range(1, places.size + 1)), *places.labels.values()]
        )
        raise BadArgument(
            f"clients={clients!r}: expected a number, or a list of members such as "
            f"{', '.join(names)}"
        )
    return [ids[0] for ids in found]


def _spread(weights: Mapping[ReplicaId, float], clients: object) -> list[ReplicaId]:
    """The same for `locations`. By default, small whole weights are the numbers of clients."""
    homes, shares = [*weights], [*weights.values()]
    if clients is None:
        is_count = sum(shares) <= MAX_DEFAULT_CLIENTS and all(it % 1 == 0 for it in shares)
        clients = round(sum(shares)) if is_count else max(MAX_DEFAULT_CLIENTS, len(homes))
    elif isinstance(clients, list):
        raise BadArgument("locations= and a list of clients= both place the clients: pass only one")
    return [homes[turn] for turn in take_turns(shares, check_int("clients", clients))]


def member_name(member: object, labels: Mapping[ReplicaId, str]) -> str:
    """The name for a member's number, or for a label that only one member has.

    >>> [member_name(each, {2: "tokyo"}) for each in (1, "tokyo", "m3")]
    ['m1', 'm2', 'm3']
    """
    labeled = matching_labels(member, labels)
    is_label = len(labeled) == 1 and not re.fullmatch(r"m\d+", str(member))
    number = labeled[0] if is_label else whole_number(member)
    return str(member) if number is None else member_label(number)


def parse_roles(given: object) -> Roles:
    """The argument `roles` in any of its spellings. Raises BadArgument.

    >>> parse_roles("2,5,2,0") == parse_roles([2, 5, 2, 0])
    True
    """
    parts = [getattr(given, name) for name in ROLE_ORDER] if isinstance(given, Roles) else given
    if isinstance(parts, str):
        parts = [int(part) if part.strip().isdecimal() else None for part in parts.split(",")]
    numbers: list[Any] = [*map(whole_number, parts)] if isinstance(parts, Iterable) else []
    if None in numbers or len(numbers) not in (3, 4):
        raise BadArgument(
            f"roles={given!r}: expected Roles(...), or the numbers of proposers, acceptors, "
            'replicas and optionally proxies, such as "2,3,3"'
        )
    return Roles(**dict(zip(ROLE_ORDER, numbers, strict=False)))


def parse_raft(given: object) -> RaftSettings:
    """The argument `raft`: the settings, or a dictionary of their fields. Raises BadArgument."""
    if isinstance(given, Mapping):
        if unknown := [name for name in given if name not in RaftSettings.__struct_fields__]:
            raise BadArgument(f"raft={given!r}: RaftSettings has no field {unknown[0]!r}")
        given = RaftSettings(**given)
    return check_numbers("raft", given, RaftSettings)


def raft_timing(
    raft: RaftSettings | None, timeout_ms: object, heartbeat_ms: object
) -> RaftSettings:
    """The settings with these two times, if given. The heartbeat scales with the timeout."""
    raft = RaftSettings() if raft is None else check_numbers("raft", raft, RaftSettings)
    if timeout_ms is not None:
        timeout_s = check_milliseconds("election_timeout_ms", timeout_ms) / 1e3
        heartbeat_s = raft.heartbeat_interval_s * (timeout_s / raft.election_timeout_s)
        raft = replace(raft, election_timeout_s=timeout_s, heartbeat_interval_s=heartbeat_s)
    if heartbeat_ms is not None:
        heartbeat_s = check_milliseconds("heartbeat_ms", heartbeat_ms) / 1e3
        raft = replace(raft, heartbeat_interval_s=heartbeat_s)
    return raft


def wide_area_timeout_ms(raft: RaftSettings | None, rtt_ms: RoundTrips) -> float | None:
    """The default election timeout with `members`, at which any place can lead; None: `raft`'s.

    It depends on the whole table, so that all choices of members have the same.
    """
    usual_s = RaftSettings().election_timeout_s
    if table_size(rtt_ms) is None or (raft and raft.election_timeout_s != usual_s):
        return None
    timeout_ms = 100 * math.ceil(TIMEOUT_ROUND_TRIPS * max(map(max, Table.read(rtt_ms))) / 100)
    return timeout_ms if timeout_ms > 1e3 * usual_s else None
