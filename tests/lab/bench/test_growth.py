"""The measurements of a grown cluster, with a small one."""

import pytest
import uvloop

from raycons.lab.bench.suite.growth import growth_case, measure


@pytest.mark.long
@pytest.mark.usefixtures("ray_session")
def test_a_cluster_is_looked_at_after_it_has_grown() -> None:
    measured = uvloop.run(measure(growth_case("keys", keys=2_000, entries=2_000)))
    figures = measured.figures
    assert figures["resident_bytes"] > 30e6
    assert 0 < figures["idle_percent"] < 200
    assert 0 < figures["restart_s"] < 60
    assert 0 < figures["join_s"] < 60
    assert 0 < figures["p99_quiet_ms"] <= measured.samples.max() * 1e3
