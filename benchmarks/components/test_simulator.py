"""The simulator: how fast virtual groups live, with faults, clients and all invariants on."""

import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from raycons.selftest.simulation.campaign import PROTOCOLS, simulate


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_1_seed_of_5_virtual_seconds(benchmark: BenchmarkFixture, protocol: str) -> None:
    """The saved run has the number of events, which a change of the protocol changes, too."""
    campaign = benchmark(simulate, protocol, seeds=1, seconds=5.0)
    benchmark.extra_info["events"] = campaign.events
    assert campaign.violations == []
    assert campaign.events > 1_000
