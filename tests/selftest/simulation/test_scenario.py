"""What a seed draws."""

import pytest
from msgspec.structs import replace

from raycons.config import MemberSettings, RaftSettings, RegisterSettings
from raycons.lab.simulation.scenario import DEGRADATIONS, draw, draw_seed
from raycons.lab.simulation.world import World
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.cluster.settings import LEASE_S, WINDOW
from raycons.runtime.state_machines.kv.settings import KeyValueSettings
from raycons.selftest.simulation.protocols import GROUP_PROTOCOLS, simulator_for


def test_additions_to_scenarios_change_nothing_else_that_a_seed_draws() -> None:
    """Otherwise the seeds of past failures would no longer show them."""
    for seed in range(30):
        drawn = replace(draw_seed(seed), sharing=None, levels=None, long_share=0.0, part_work=5000)
        rates = {kind: rate for kind, rate in drawn.rates.items() if kind not in DEGRADATIONS}
        drawn = replace(drawn, rates=rates, linger_share=0.0, key_ttl_s=0.0)
        drawn = replace(drawn, cancel_share=0.0, rising_share=0.0)
        has_other_settings = drawn.rtt_s or drawn.production or drawn.byte_limits
        assert has_other_settings or drawn == draw(World(seed).random("scenario"))


def test_some_seeds_have_distant_members_and_timeouts_that_suit_them() -> None:
    far = [drawn for drawn in map(draw_seed, range(100)) if drawn.rtt_s]
    assert 10 < len(far) < 30
    assert {0.01, 0.3} < {drawn.rtt_s for drawn in far}
    assert all(drawn.raft.election_timeout_s >= 5 * drawn.rtt_s for drawn in far)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", GROUP_PROTOCOLS)
def test_a_quarter_of_the_seeds_have_production_settings(protocol: str) -> None:
    drawn = [one for one in map(simulator_for(protocol).draw, range(400)) if one.production]
    assert 80 < len(drawn) < 120
    for one in drawn:
        assert (one.member, one.key_value) == (MemberSettings(), KeyValueSettings())
        assert (one.registers, one.byte_limits, one.free_bytes) == (RegisterSettings(), {}, 0)
        assert one.window == (WINDOW if protocol.startswith("multipaxos") else 0)
        if not one.rtt_s:
            assert (one.raft, one.client) == (RaftSettings(), ClientSettings())
            assert one.lease_s in (0.0, LEASE_S)


@pytest.mark.parametrize("protocol", GROUP_PROTOCOLS)
def test_each_protocol_draws_every_workload_that_it_supports(protocol: str) -> None:
    drawn = [*map(simulator_for(protocol).draw, range(100))]
    with_a_log = () if protocol == "caspaxos" else ("sharing", "long_share", "lease_s")
    for workload in ("levels", "stale_share", "cancel_share", "rising_share", *with_a_log):
        assert any(getattr(one, workload) for one in drawn), workload
