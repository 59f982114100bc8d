"""Turns a grid into a plan of the suite's cases, and finds impossible combinations."""

from __future__ import annotations

import difflib
import hashlib
import itertools
import json
import re
import warnings
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from raycons.config import PROTOCOLS, WITH_A_LOG
from raycons.consensus.quorum import QuorumSystem
from raycons.errors import BadArgument
from raycons.lab.bench.harness.arena import Shape
from raycons.lab.bench.harness.hosts import check_hosts
from raycons.lab.bench.suite.elections.cases import ElectionCase
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.loads.ycsb import OperationMix
from raycons.lab.bench.suite.plan import Plan
from raycons.lab.bench.suite.records import (
    AUTO,
    GRID,
    PER_CLIENT,
    PER_PROCESS,
    SIMULATED_BACKEND,
    Case,
)
from raycons.lab.bench.suite.setups import Setup
from raycons.lab.chaos.kinds import unsupported_reason
from raycons.lab.grids.axes import AXES, LabeledTable, axis_values, checked, integer, one_of
from raycons.lab.grids.simulated import SimulatedCase
from raycons.lab.report.formatting import roles_text
from raycons.lab.variants.links import Links, one_way_delays, table_size
from raycons.lab.variants.replicas import replica_factory
from raycons.lab.variants.runner import with_runner
from raycons.runtime.cluster.settings import check_seconds
from raycons.runtime.member.monitoring.trace_recorder import member_label

OPTIONS = {
    "backend": "ray",
    "rounds": 3,
    "seconds": 2.0,
    "trials": 3,
    "hosts": 1,
    "skip_impossible": False,
}
# Why a simulation accepts only the default of these parameters.
NOT_SIMULATED = {
    "processes": "clients need no CPU time there",
    "max_p99_ms": "CPU time is free there, so there is no highest rate",
    "value_bytes": "the size of a value costs no time there",
    "transport": "it models only TCP",
    "storage": "it models only disks",
    "hosts": "it runs in this process",
}
WARM_UP_S = 0.5
WARM_UP_ROUND_TRIPS = 4
MAX_REASONS = 5  # in one message

Combination = Mapping[str, Any]  # one value of each axis


def plan_grid(grid: Mapping[str, Any]) -> Plan:
    """Plan one case per combination; `grid` has the arguments of `sweep`.

    Raises BadArgument for an invalid value or an impossible combination.
    """
    _check_names(grid)
    axes = {name: axis_values(name, grid.get(name, axis.default)) for name, axis in AXES.items()}
    _check_variants(axes["protocol"])
    options = {**OPTIONS, **grid}
    hosts = check_hosts(options["hosts"])
    backend = checked("backend", options["backend"], one_of("ray", SIMULATED_BACKEND))
    if backend == SIMULATED_BACKEND:
        _check_simulated(axes | {"hosts": [hosts]})
    if any(axes["max_p99_ms"]) and not (AUTO in axes["rate"] and None in axes["fault"]):
        raise BadArgument(
            f"max_p99_ms bounds the search for the highest rate, which needs rate={AUTO!r} and a"
            " combination without a fault"
        )
    rounds, trials = (checked(name, options[name], integer(1)) for name in ("rounds", "trials"))
    seconds = check_seconds("seconds", options["seconds"])
    cases: dict[str, LoadCase | ElectionCase] = {}
    impossible: dict[str, list[str]] = {}  # combinations by reason
    for values in itertools.product(*axes.values()):
        combination = dict(zip(axes, values, strict=True))
        try:
            planned = _plan_case(combination, seconds, trials)
        except BadArgument as error:
            impossible.setdefault(str(error), []).append(_describe(combination, axes))
        else:
            cases[planned.case.name] = replace(planned, most_rounds=rounds)
    if impossible:
        listing = _list_reasons(impossible)
        if not cases:
            raise BadArgument(f"no combination of the grid is possible:\n{listing}")
        if options["skip_impossible"] is not True:
            raise BadArgument(
                "some combinations are impossible; change the grid, or set skip_impossible to"
                f" measure the other {len(cases)}:\n{listing}"
            )
        warnings.warn(f"skipping impossible combinations:\n{listing}", stacklevel=3)
    if backend == SIMULATED_BACKEND:
        return Plan(profile=GRID, cases=tuple(map(_simulated, cases.values())), rounds=rounds)
    return Plan(
        profile=GRID,
        cases=tuple(cases.values()),
        rounds=rounds,
        hosts=hosts,
        max_nodes=max(planned.wanted_nodes for planned in cases.values()),
    )


def _plan_case(combination: Combination, seconds: float, trials: int) -> LoadCase | ElectionCase:
    setup, share, fault = _setup(combination), combination["read_share"], combination["fault"]
    _check_network(setup)
    # Raises if a rule could not take effect, or cannot be sent to the members.
    with_runner(setup.settings, replica_factory(setup.variant, setup.settings), Links({}))
    if fault and combination["rate"] == AUTO:  # there is no single rate to keep up during a fault
        combination = {**combination, "rate": None}
    if combination["rate"] != AUTO:
        combination = {**combination, "max_p99_ms": None}
    clients, rate = combination["clients"], combination["rate"]
    rate = None if rate == AUTO else rate
    if rate and fault is None and rate * seconds < 1:
        raise BadArgument(f"at rate={rate:g}, no operation is due within seconds={seconds:g}")
    processes = min(combination["processes"] or 0, clients)
    connections = max(min(combination["connections"] or clients, clients), processes)
    load = LoadCase(
        case=_case(combination, setup),
        shape=setup.shape,
        dedicated=setup,
        mix=OperationMix(read=share, update=1 - share, distribution="uniform"),
        value_bytes=combination["value_bytes"],
        clients=clients,
        connections=connections,
        processes=processes,
        operations_per_second=rate or 0,
        seconds=seconds,
        warm_up_s=_warm_up_s(setup),
        max_p99_ms=combination["max_p99_ms"],
    )
    if fault is None:
        return load
    _check_fault(setup, fault)
    return ElectionCase(
        case=load.case, shape=setup.shape, dedicated=setup, fault=fault, trials=trials, load=load
    )


def _simulated(planned: LoadCase | ElectionCase) -> SimulatedCase:
    """The same case in virtual time. It has another name, so no report confuses the two."""
    parameters = {"backend": SIMULATED_BACKEND, **planned.case.parameters}
    case = replace(planned.case, name=f"simulated-{planned.case.name}", parameters=parameters)
    if isinstance(planned, LoadCase):
        return SimulatedCase(case=case, most_rounds=planned.most_rounds, load=planned)
    assert planned.load is not None
    return SimulatedCase(
        case=case,
        most_rounds=planned.most_rounds,
        load=planned.load,
        fault=planned.fault,
        trials=planned.trials,
    )


def _setup(combination: Combination) -> Setup:
    protocol = combination["protocol"]
    variant = None if isinstance(protocol, str) else protocol
    listed = None if combination["roles"] else table_size(combination["rtt_ms"])
    shape = Shape(
        replicas=combination["replicas"] or listed or Shape().replicas,
        protocol=variant.protocol if variant else protocol,
        fault_injection=True,
        **{name: combination[name] for name in ("roles", "storage", "transport")},
    ).with_quorums(combination["quorums"])
    raft = Setup(shape).settings.raft
    if combination["election_timeout_ms"] is not None:
        timeout_s = combination["election_timeout_ms"] / 1e3
        heartbeat_s = raft.heartbeat_interval_s * (timeout_s / raft.election_timeout_s)
        raft = replace(raft, election_timeout_s=timeout_s, heartbeat_interval_s=heartbeat_s)
    setup = Setup(replace(shape, raft=raft), variant, combination["rtt_ms"])
    leader = combination["leader"]
    return setup if leader is None else replace(setup, leader=_leader_id(leader, setup))


def _leader_id(leader: int | str, setup: Setup) -> int:
    if not setup.possible_leaders:
        raise BadArgument("CASPaxos has no leader, so it needs leader=None")
    labels = setup.rtt_ms.labels if isinstance(setup.rtt_ms, LabeledTable) else {}
    for id in setup.possible_leaders:
        if leader in (id, member_label(id), labels.get(id)):
            return id
    choices = ", ".join(repr(labels.get(id, id)) for id in setup.possible_leaders)
    raise BadArgument(f"leader={leader!r}: expected a member that can lead, one of {choices}")


def _case(combination: Combination, setup: Setup) -> Case:
    share, fault, rtt_ms = combination["read_share"], combination["fault"], setup.rtt_ms
    rate = combination["rate"]
    parameters: dict[str, str | int | float] = {
        **setup.parameters,
        "operation": {0: "write", 1: "read"}.get(share, f"{100 * share:g} % reads"),
        "read_share": share,
        "clients": combination["clients"],
        "connections": _connections(combination),
        **({"processes": combination["processes"]} if combination["processes"] else {}),
        **({"offered_per_second": rate} if rate else {}),
        **({"max_p99_ms": combination["max_p99_ms"]} if combination["max_p99_ms"] else {}),
        "value_bytes": combination["value_bytes"],
        "rtt_ms": json.dumps(rtt_ms) if isinstance(rtt_ms, tuple) else rtt_ms,
        **({"leader": setup.leader} if setup.leader else {}),
        "election_timeout_ms": setup.election_timeout_ms,
        **({"fault": fault} if fault else {}),
    }
    digest = hashlib.sha256(json.dumps(parameters, sort_keys=True).encode()).hexdigest()[:8]
    roles = roles_text(parameters)
    size = f"roles-{roles}" if roles else f"{parameters['replicas']}-replicas"
    words = f"{parameters['protocol']:.40}-{size}-{parameters['clients']}-clients"
    return Case(
        name=re.sub("[^a-z0-9]+", "-", f"{fault or 'load'}-{words}-{digest}".lower()),
        family="election" if fault else "rate" if rate else "throughput",
        subject=setup.subject,
        parameters=parameters,
        durable=setup.durable,
    )


def _connections(combination: Combination) -> str | int:
    """The parameter `connections`. Each process needs one."""
    connections, processes = combination["connections"], combination["processes"]
    if connections is None:
        return PER_CLIENT
    return PER_PROCESS if processes and connections == 1 else int(max(connections, processes or 1))


def _warm_up_s(setup: Setup) -> float:
    """Long enough for the slowest first answers, or a distant cluster would seem slower."""
    delay_s = max(one_way_delays(setup.rtt_ms, setup.settings.size).values(), default=0.0)
    return max(WARM_UP_S, WARM_UP_ROUND_TRIPS * 2 * delay_s)


def _check_network(setup: Setup) -> None:
    size = setup.settings.size
    delays_s = one_way_delays(setup.rtt_ms, size)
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


def _check_simulated(values: Mapping[str, Sequence[Any]]) -> None:
    defaults = {name: axis.default for name, axis in AXES.items()} | OPTIONS
    refused = [("rate", AUTO, NOT_SIMULATED["max_p99_ms"])] * (AUTO in values["rate"])
    for name, reason in NOT_SIMULATED.items():
        refused += [(name, value, reason) for value in values[name] if value != defaults[name]]
    if refused:
        name, value, reason = refused[0]
        raise BadArgument(
            f"{name}={value!r} cannot be measured in a simulation, because {reason}: leave it out,"
            ' or use backend="ray"'
        )


def _check_names(grid: Mapping[str, Any]) -> None:
    known = [*AXES, *OPTIONS]
    for name in grid:
        if name not in known:
            close = difflib.get_close_matches(name, known, n=1)
            hint = f"did you mean {close[0]!r}?" if close else f"it has {', '.join(known)}"
            raise BadArgument(f"a grid has no parameter {name!r}; {hint}")


def _check_variants(protocols: Sequence[Any]) -> None:
    names = [*PROTOCOLS, *(one.__name__ for one in protocols if isinstance(one, type))]
    for name in names:
        if names.count(name) > 1:
            raise BadArgument(f"two protocols are called {name!r}: give each class its own name")


def _describe(combination: Combination, axes: Mapping[str, Sequence[Any]]) -> str:
    """The values that distinguish a combination from the others."""
    varied = [name for name, values in axes.items() if len(values) > 1] or ["protocol"]
    values = {name: getattr(one, "__name__", one) for name, one in combination.items()}
    return ", ".join(f"{name}={values[name]!r}" for name in varied)


def _list_reasons(impossible: Mapping[str, Sequence[str]]) -> str:
    lines = [
        f"- {first}{f' (and {len(others)} more)' if others else ''}: {reason}"
        for reason, (first, *others) in impossible.items()
    ]
    if len(lines) > MAX_REASONS:
        lines[MAX_REASONS:] = ["- and others"]
    return "\n".join(lines)
