"""Turns one combination of a grid into a case of the suite."""

import dataclasses
import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import product
from typing import Any

from msgspec.structs import replace

from raycons.config import WITH_A_LOG, Roles
from raycons.consensus.quorum import QuorumSystem
from raycons.errors import BadArgument
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.suite.elections.cases import ElectionCase
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.loads.ycsb import OperationMix
from raycons.lab.bench.suite.records import AUTO, PER_PROCESS, Case, case_digest
from raycons.lab.bench.suite.setups import Setup
from raycons.lab.bench.suite.statistics import MIN_SAMPLES
from raycons.lab.chaos.kinds import unsupported_reason
from raycons.lab.experiments.spec import raft_timing, wide_area_timeout_ms
from raycons.lab.grids.axes import AXES, EACH, Combination, Form, Parameters
from raycons.lab.grids.nodes import NodeSetup, can_lead
from raycons.lab.nodes.host import is_node_class
from raycons.lab.report.elements.formatting import roles_text
from raycons.lab.variants.links import Links, Table, table_size
from raycons.lab.variants.places import REMOTE, Locations, connections_for
from raycons.lab.variants.replicas import replica_factory
from raycons.lab.variants.runner import with_runner

DEFAULT_SECONDS = 2.0
WARM_UP_S = 0.5
WARM_UP_ROUND_TRIPS = 4


def inapplicable_axes(protocol: Any, roles: Roles | None) -> tuple[str, ...]:
    """The axes that a protocol does not have, given the value of `roles`."""
    if is_node_class(protocol):
        form = Form.NODE_WITH_LEADER if can_lead(protocol) else Form.LEADERLESS_NODE
    else:
        form = Form[getattr(protocol, "protocol", protocol).upper()]
    if form is Form.MULTIPAXOS and roles:
        form = Form.SEPARATE_ROLES
    return tuple(name for name, axis in AXES.items() if form not in axis.applies_to)


def expand(combination: Combination) -> Iterator[Combination]:
    """Replace "each" by every member that can lead, and by every place of a member.

    Raises BadArgument if the cluster is impossible.
    """
    leaders: Sequence[int | str | None] = [combination.leader]
    lost: Sequence[int | str | None] = [combination.down]
    if EACH in (combination.leader, combination.down):
        setup = _setup(combination)
        if combination.leader == EACH:
            leaders = setup.possible_leaders or leaders
        if combination.down == EACH:
            lost = [*dict.fromkeys(map(setup.places.name, range(1, setup.settings.size + 1)))]
    for leader, down in product(leaders, lost):
        yield dataclasses.replace(combination, leader=leader, down=down)


def plan_case(
    combination: Combination, locations: Locations, seconds: float | None, trials: int
) -> LoadCase | ElectionCase:
    """The case of a combination without "each". Raises BadArgument if that is impossible."""
    setup = _setup(combination)
    places, down = setup.places, None
    if combination.leader is not None:
        setup = replace(setup, leader=places.leader(combination.leader, setup.possible_leaders))
    if combination.down is not None and combination.fault is None:
        down = places.name(places.home("down", combination.down))
        lost = (id for id in range(1, places.size + 1) if places.name(id) == down)
        setup = replace(setup, down=tuple(lost))
    weights = places.weights(locations)
    combination = _in_effect(dataclasses.replace(combination, down=down), setup, len(weights))
    min_samples, seconds = (0, seconds) if seconds else (MIN_SAMPLES["p99_ms"], DEFAULT_SECONDS)
    clients, share, fault = combination.clients, combination.read_share, combination.fault
    rate = None if combination.rate == AUTO else combination.rate
    if rate and fault is None and rate * seconds < 1:
        raise BadArgument(f"at rate={rate:g}, no operation is due within seconds={seconds:g}")
    processes = min(combination.processes or 0, clients)
    load = LoadCase(
        case=_case(combination, setup, weights),
        shape=setup.shape,
        dedicated=setup,
        mix=OperationMix(read=share, update=1 - share, distribution="uniform"),
        value_bytes=combination.value_bytes,
        clients=clients,
        connections=max(min(combination.connections or clients, clients), processes),
        processes=processes,
        operations_per_second=rate or 0,
        seconds=seconds,
        warm_up_s=_warm_up_s(setup),
        max_p99_ms=combination.max_p99_ms if combination.rate == AUTO else None,
        locations=tuple(weights),
        read_level=combination.read_level,
        min_samples=min_samples,
        conflicts=combination.conflicts,
    )
    if fault is None:
        return load
    if not isinstance(setup, NodeSetup):  # only a run can show what a `Node` survives
        _check_fault(setup, fault)
    return ElectionCase(
        case=load.case, shape=setup.shape, dedicated=setup, fault=fault, trials=trials, load=load
    )


def _in_effect(given: Combination, setup: Setup, places: int) -> Combination:
    """The values as they are measured, so that equal cases have equal parameters."""
    # There is no single rate to keep up during a fault.
    rate = None if given.fault and given.rate == AUTO else given.rate
    connections = given.connections
    if connections and (connections > 1 or places):
        connections = max(connections, given.processes or 1)
    timeout_ms = round(1e3 * setup.settings.raft.election_timeout_s, 6)
    timeout_ms = int(timeout_ms) if timeout_ms % 1 == 0 else timeout_ms
    return dataclasses.replace(
        given,
        rate=rate,
        members=given.members and tuple(map(setup.places.name, range(1, len(given.members) + 1))),
        connections=connections_for(places, given.clients, connections) if places else connections,
        leader=setup.leader,
        election_timeout_ms=None if isinstance(setup, NodeSetup) else timeout_ms,
    )


def _setup(combination: Combination) -> Setup:
    return (_node_setup if is_node_class(combination.protocol) else _built_in_setup)(combination)


def _listed_members(combination: Combination) -> int | None:
    return len(combination.members) if combination.members else table_size(combination.rtt_ms)


def _node_setup(combination: Combination) -> Setup:
    node = combination.protocol
    _refuse(combination, inapplicable_axes(node, None), node.__name__)
    replicas = combination.replicas or _listed_members(combination) or node.replicas
    shape = Shape(replicas=replicas or Shape().replicas)
    return NodeSetup(shape, node=node, **_conditions(combination))


def _built_in_setup(combination: Combination) -> Setup:
    protocol = combination.protocol
    variant = None if isinstance(protocol, str) else protocol
    listed = None if combination.roles else _listed_members(combination)
    shape = Shape(
        replicas=combination.replicas or listed or Shape().replicas,
        protocol=variant.protocol if variant else protocol,
        fault_injection=True,
        roles=combination.roles,
        storage=combination.storage,
        transport=combination.transport,
    ).with_quorums(combination.quorums)
    if shape.protocol not in WITH_A_LOG:
        for_logs = (name for name, axis in AXES.items() if axis.applies_to is Form.WITH_A_LOG)
        _refuse(combination, for_logs, "CASPaxos")
    raft = combination.raft or Setup(shape).settings.raft
    timeout_ms = combination.election_timeout_ms
    if combination.members and timeout_ms is None:  # also CASPaxos, or labels would state it
        timeout_ms = wide_area_timeout_ms(raft, combination.rtt_ms)
    raft = raft_timing(raft, timeout_ms, combination.heartbeat_ms)
    shape = replace(shape, raft=raft)
    setup = Setup(shape, variant, pre_vote=combination.pre_vote, **_conditions(combination))
    _check_network(setup)
    # Raises if a rule could not take effect, or cannot be sent to the members.
    with_runner(setup.settings, replica_factory(variant, setup.settings), Links({}))
    return setup


def _conditions(combination: Combination) -> dict[str, Any]:
    names = "rtt_ms", "members", "jitter_ms", "sync_ms"
    return {name: getattr(combination, name) for name in names}


def _refuse(combination: Combination, axes: Iterable[str], protocol: str) -> None:
    for name in axes:
        if getattr(combination, name) != AXES[name].default:
            raise BadArgument(f"{name}= does not apply to {protocol}: leave it out")


def _case(combination: Combination, setup: Setup, weights: Mapping[int, float]) -> Case:
    share, fault, places = combination.read_share, combination.fault, setup.places
    locations = tuple(map(places.name, weights))
    uneven = tuple(weights.values()) if len({*weights.values()}) > 1 else ()
    spread = [f"{name}: {it:.12g}" for name, it in zip(locations, uneven, strict=False)]
    parameters: Parameters = {
        **setup.parameters,
        "operation": {0.0: "write", 1.0: "read"}.get(share, f"{100 * share:g} % reads"),
        **combination.parameters,
        **({"locations": ", ".join(spread or locations)} if locations else {}),
    }
    if combination.members:  # two of them can be in one place, so the diagonal counts
        parameters["rtt_ms"] = json.dumps(Table.read(setup.rtt_ms).rows)
    # Outside of a search, the bound changes no measurement, and so is no part of the case's name.
    budget = None if combination.rate == AUTO else parameters.pop("max_p99_ms", None)
    if combination.processes and combination.connections == 1:
        parameters["connections"] = PER_PROCESS
    roles = roles_text(parameters)
    size = f"roles-{roles}" if roles else f"{parameters['replicas']}-replicas"
    words = f"{parameters['protocol']:.40}-{size}-{parameters['clients']}-clients"
    return Case(
        name=re.sub(
            "[^a-z0-9]+", "-", f"{fault or 'load'}-{words}-{case_digest(parameters)}".lower()
        ),
        family="election" if fault else "rate" if combination.rate else "throughput",
        subject=setup.subject,
        parameters=parameters,
        durable=setup.durable,
        labels=tuple(map(places.name, range(1, places.size + 1))) if places.labels else (),
        is_node=isinstance(setup, NodeSetup),
        locations=locations,
        weights=uneven,
        places=tuple(map(places.name, places.homes)) if combination.members else (),
        max_p99_ms=None if budget is None else float(budget),
        setting_names=tuple(combination.settings),
    )


def _warm_up_s(setup: Setup) -> float:
    """Long enough for the slowest first answers, or a distant cluster would seem slower."""
    delay_s = max(setup.places.delays_s.values(), default=0.0)
    return max(WARM_UP_S, WARM_UP_ROUND_TRIPS * 2 * delay_s)


def _check_network(setup: Setup) -> None:
    size = setup.settings.size
    delays_s = {link: s for link, s in setup.places.delays_s.items() if max(link) < REMOTE}
    if len(delays_s) < size * (size - 1):
        return
    rtt_ms = 2e3 * min(delays_s.values(), default=0.0)
    if setup.shape.protocol in WITH_A_LOG and rtt_ms >= 2 * setup.election_timeout_ms:
        raise BadArgument(
            f"with rtt_ms={rtt_ms:g}, every election times out before a vote arrives; raise"
            f" election_timeout_ms from {setup.election_timeout_ms}"
        )


def _check_fault(setup: Setup, fault: str) -> None:
    # A member in memory can be killed, too: a new one replaces it.
    reason = unsupported_reason(fault, replace(setup.settings, storage="disk"))
    roles = setup.shape.roles
    if roles is not None and roles.proposers < 2:
        reason = "a failover needs a second proposer"
    elif roles is None and fault != "transfer" and setup.shape.replicas < 3:
        reason = "a cluster needs at least 3 replicas to survive the loss of one"
    elif roles is None and fault != "transfer" and not _survives_any_loss(setup.shape.quorums):
        reason = "the quorums must survive the loss of any one member"
    elif fault == "kill" and setup.shape.storage == "memory" and setup.rtt_ms:
        reason = "a killed member in memory is replaced by a new one, which rtt_ms does not cover"
    elif fault == "kill" and setup.shape.storage == "memory" and setup.leader:
        reason = "a killed member in memory is replaced by a new one, so it cannot lead again"
    if reason:
        raise BadArgument(f"fault={fault!r} cannot be measured: {reason}")


def _survives_any_loss(quorums: QuorumSystem | None) -> bool:
    if quorums is None:
        return True
    others = (quorums.acceptors - {lost} for lost in quorums.acceptors)
    return all(quorums.prepares(rest) and quorums.chooses(rest) for rest in others)
