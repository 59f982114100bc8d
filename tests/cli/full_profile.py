"""Runs `raycons bench suite --profile full` with one brief round of each kind of case."""

import sys
from collections.abc import Hashable
from unittest import mock

from msgspec.structs import replace

from raycons.cli import main
from raycons.lab.bench.suite import profiles
from raycons.lab.bench.suite.plan import Plan, PlannedCase

# Cases that differ only in other parameters, such as sizes, run the same code.
CHOICES = ("operation", "fault", "transport", "storage")
LIMITS = {"seconds": 1.0, "warm_up_s": 0.3, "trials": 1, "changes": 5}


def kind_of(planned: PlannedCase) -> Hashable:
    case, given = planned.case, planned.case.parameters
    return (
        (type(planned), case.family, case.subject, *given, *map(given.get, CHOICES)),
        getattr(planned, "searches_rate", False),
        given.get("connections") == 1,
        bool(given.get("unit_ms")),
        hasattr(planned, "shape") and planned.shape.raft is not None,
    )


def one_of_each_kind() -> Plan:
    full, kinds = profiles.plan_of("full"), {}
    for planned in full.cases:  # the smallest come first
        brief = {name: limit for name, limit in LIMITS.items() if hasattr(planned, name)}
        kinds.setdefault(kind_of(planned), replace(planned, **brief))
    return replace(full, cases=tuple(kinds.values()), rounds=1)


if __name__ == "__main__":
    with mock.patch.object(profiles, "plan_of", return_value=one_of_each_kind()):
        sys.exit(main.run(["bench", "suite", "--profile", "full", *sys.argv[1:]]))
