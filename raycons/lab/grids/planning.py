"""Turns a grid into a plan of the suite's cases, and finds impossible combinations."""

import difflib
import itertools
import warnings
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from raycons.arguments import check_int, check_seconds
from raycons.config import PROTOCOLS
from raycons.errors import BadArgument
from raycons.lab.bench.suite.elections.cases import ElectionCase
from raycons.lab.bench.suite.loads.cases import LoadCase
from raycons.lab.bench.suite.plan import Plan
from raycons.lab.bench.suite.records import (
    AUTO,
    GRID,
    SIMULATED_BACKEND,
    Case,
)
from raycons.lab.grids.axes import AXES, Combination, axis_values, one_of
from raycons.lab.grids.cases import expand, inapplicable_axes, plan_case
from raycons.lab.grids.experiments import ExperimentCase
from raycons.lab.grids.nodes import NodeSetup
from raycons.lab.grids.settings import Settings, configured, parse_settings
from raycons.lab.variants.places import parse_locations
from raycons.lab.variants.runner import pickle_with_class

OPTIONS: dict[str, Any] = {
    "locations": None,
    "settings": None,
    "backend": "ray",
    "rounds": 3,
    "seconds": None,
    "trials": 3,
    "hosts": 1,
    "skip_impossible": False,
}
MAX_REASONS = 5  # in one message


def plan_grid(grid: Mapping[str, Any]) -> Plan:
    """Plan one case per combination; `grid` has the arguments of `sweep`.

    Raises BadArgument for an invalid value or an impossible combination.
    """
    _check_names(grid)
    axes = {name: axis_values(name, grid.get(name, axis.default)) for name, axis in AXES.items()}
    _check_classes(axes["protocol"])
    options = {**OPTIONS, **grid}
    locations = parse_locations(options["locations"])
    settings = parse_settings(options["settings"], axes["protocol"], reserved=OPTIONS)
    hosts = check_int("hosts", options["hosts"], 1, hint="it is the number of hosts to wait for")
    backend = one_of("ray", SIMULATED_BACKEND)("backend", options["backend"])
    if backend == SIMULATED_BACKEND:
        _check_simulated(axes, hosts)
    if len(axes["max_p99_ms"]) > 1 and not (AUTO in axes["rate"] and None in axes["fault"]):
        raise BadArgument(
            f"several values of max_p99_ms need a search for the highest rate: rate={AUTO!r} and a"
            " combination without a fault. Otherwise, pass one budget"
        )
    if None not in axes["fault"] and axes["down"] != [None]:
        raise BadArgument("down= measures a load without a fault: add None to fault=")
    rounds, trials = (check_int(name, options[name], 1) for name in ("rounds", "trials"))
    seconds = None if options["seconds"] is None else check_seconds("seconds", options["seconds"])
    cases: dict[str, LoadCase | ElectionCase] = {}
    impossible: dict[str, list[str]] = {}  # combinations by reason
    for combination, inapplicable in _combinations(axes, settings):
        try:
            own = [plan_case(each, locations, seconds, trials) for each in expand(combination)]
        except BadArgument as error:
            impossible.setdefault(str(error), []).append(_describe(combination, axes))
            continue
        for planned in own:
            case = replace(planned.case, inapplicable=inapplicable)
            if len(axes["max_p99_ms"]) > 1:  # they are bounds of the searches, and no budget
                case = replace(case, max_p99_ms=None)
            cases[case.name] = replace(planned, case=case, most_rounds=rounds)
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
        cases=tuple(map(_on_ray, cases.values())),
        rounds=rounds,
        hosts=hosts,
        max_nodes=max(planned.wanted_nodes for planned in cases.values()),
    )


def _combinations(
    axes: Mapping[str, Sequence[Any]], settings: Settings
) -> Iterator[tuple[Combination, tuple[str, ...]]]:
    """Each combination, and the given axes that it ignores because its protocol lacks them.

    An axis that no protocol has is a mistake, so it stays for the planning to refuse.
    """
    forms = itertools.product(axes["protocol"], axes["roles"])
    lacking = {form: inapplicable_axes(*form) for form in forms}
    optional = [
        name
        for name, values in axes.items()
        if values != [AXES[name].default] and any(name not in each for each in lacking.values())
    ]
    classes = {protocol: [*configured(protocol, settings)] for protocol in axes["protocol"]}
    for values in itertools.product(*axes.values()):
        combination = dict(zip(axes, values, strict=True))
        form = combination["protocol"], combination["roles"]
        ignored = {name: AXES[name].default for name in optional if name in lacking[form]}
        # Separate roles have replicas too, and state their number.
        inapplicable = [name for name in ignored if name != "replicas"]
        for protocol, own in classes[combination["protocol"]]:
            chosen: dict[str, Any] = combination | ignored | {"protocol": protocol, "settings": own}
            yield Combination(**chosen), (*inapplicable, *(it for it in settings if it not in own))


def _on_ray(planned: LoadCase | ElectionCase) -> LoadCase | ElectionCase | ExperimentCase:
    if not isinstance(planned.setup, NodeSetup):
        return planned
    pickle_with_class(planned.setup.node, planned.setup.node)  # raises if members cannot get it
    return _as_experiments(planned, planned.case)


def _simulated(planned: LoadCase | ElectionCase) -> ExperimentCase:
    """The same case in virtual time. It has another name, so no report confuses the two."""
    parameters = {"backend": SIMULATED_BACKEND, **planned.case.parameters}
    case = replace(planned.case, name=f"simulated-{planned.case.name}", parameters=parameters)
    return _as_experiments(planned, case)


def _as_experiments(planned: LoadCase | ElectionCase, case: Case) -> ExperimentCase:
    make = partial(ExperimentCase, case=case, most_rounds=planned.most_rounds)
    if isinstance(planned, LoadCase):
        return make(load=planned)
    assert planned.load is not None
    return make(load=planned.load, fault=planned.fault, trials=planned.trials)


def _check_simulated(axes: Mapping[str, Sequence[Any]], hosts: int) -> None:
    refused: list[tuple[str, object, str]] = []
    if AUTO in axes["rate"]:
        refused.append(("rate", AUTO, "CPU time is free there, so there is no highest rate"))
    for name, axis in AXES.items():
        if axis.not_simulated:
            refused += [(name, it, axis.not_simulated) for it in axes[name] if it != axis.default]
    if hosts != OPTIONS["hosts"]:
        refused.append(("hosts", hosts, "its members are not on Ray's nodes"))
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


def _check_classes(protocols: Sequence[Any]) -> None:
    names = [*PROTOCOLS, *(one.__name__ for one in protocols if isinstance(one, type))]
    for name in names:
        if names.count(name) > 1:
            raise BadArgument(f"two protocols are called {name!r}: give each class its own name")


def _describe(combination: Combination, axes: Mapping[str, Sequence[Any]]) -> str:
    """The values that distinguish a combination from the others."""
    varied = [name for name, values in axes.items() if len(values) > 1] or ["protocol"]
    values = {name: getattr(combination, name) for name in varied} | combination.settings
    return ", ".join(f"{name}={getattr(it, '__name__', it)!r}" for name, it in values.items())


def _list_reasons(impossible: Mapping[str, Sequence[str]]) -> str:
    lines = [
        f"- {first}{f' (and {len(others)} more)' if others else ''}: {reason}"
        for reason, (first, *others) in impossible.items()
    ]
    if len(lines) > MAX_REASONS:
        lines[MAX_REASONS:] = ["- and others"]
    return "\n".join(lines)
