"""A few seeds of each simulation, for `make test`. The campaigns run many more."""

import pytest

from raycons.selftest.simulation.campaign import simulate
from raycons.selftest.simulation.protocols import SIMULATORS


@pytest.mark.parametrize("seed", [0, 1, 4, 5])  # 2 and 3 draw a heavy load
@pytest.mark.parametrize("protocol", SIMULATORS)
def test_a_seed_violates_no_invariant(protocol: str, seed: int) -> None:
    campaign = simulate(protocol, 1, first_seed=seed, seconds=2.0)
    assert campaign.events > 100
    assert [(each.invariant, each.message, each.replay) for each in campaign.violations] == []
