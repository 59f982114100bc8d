"""The profiles of a suite: what `raycons bench suite --profile` measures, and for how long."""

import itertools
from collections.abc import Iterable

from raycons.errors import BadArgument
from raycons.lab.bench.suite import growth, maps, watches
from raycons.lab.bench.suite.blocking import cases as blocking
from raycons.lab.bench.suite.elections import cases as elections
from raycons.lab.bench.suite.loads import cases as loads
from raycons.lab.bench.suite.peers import cases as peers
from raycons.lab.bench.suite.plan import Plan, PlannedCase


def plan_of(profile: str) -> Plan:
    """The plan of a profile. Raises BadArgument for an unknown name."""
    kinds: list[Iterable[PlannedCase]]
    match profile:
        case "smoke":
            rounds, kinds = 1, [loads.smoke()]
        case "quick":
            modules = loads, elections, watches, maps, peers, blocking
            rounds, kinds = 3, [module.quick() for module in modules]
        case "full":
            all_modules = loads, elections, growth, watches, maps, peers, blocking
            rounds, kinds = 5, [module.full() for module in all_modules]
        case _:
            raise BadArgument(
                f"no profile {profile!r}; choose from smoke (seconds, to see whether everything "
                "works), quick (minutes) and full (hours)"
            )
    cases = tuple(itertools.chain(*kinds))
    set_up_s = sum(kind.setup_time_s(cases) for kind in (loads, elections, peers, blocking))
    return Plan(profile=profile, cases=cases, rounds=rounds, set_up_s=set_up_s)
