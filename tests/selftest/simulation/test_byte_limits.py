"""Campaigns with limits in bytes that even the simulator's small values reach."""

from collections import Counter
from contextlib import suppress

import pytest

from raycons.consensus.paxos.caspaxos import acceptor, proposer, rounds, window
from raycons.lab.simulation.byte_limits import LIMITS, lowered_limits
from raycons.lab.simulation.scenario import Scenario
from raycons.runtime.member.serving import command_pacing, pacing
from raycons.selftest.simulation import rare_events
from raycons.selftest.simulation.campaign import simulate
from raycons.selftest.simulation.caspaxos import scenario as registers
from raycons.selftest.simulation.protocols import GROUP_PROTOCOLS, simulator_for


def lower_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pacing, "TURN_BYTES", 1)
    monkeypatch.setattr(command_pacing, "HEAVY_BYTES", -100)
    monkeypatch.setattr(command_pacing, "COMMAND_BYTES", 1)
    monkeypatch.setattr(acceptor, "LISTED_BYTES", 100)
    monkeypatch.setattr(window, "WINDOW_BYTES", 300)
    for module in (acceptor, proposer, rounds):
        monkeypatch.setattr(module, "SMALL_BYTES", 50)


@pytest.mark.sampled(1)
@pytest.mark.slow
@pytest.mark.parametrize("protocol", GROUP_PROTOCOLS)
def test_delayed_answers_and_short_pages_violate_no_invariant(
    monkeypatch: pytest.MonkeyPatch, protocol: str
) -> None:
    lower_limits(monkeypatch)
    assert not simulate(protocol, 3, seconds=5.0, jobs=1).violations


def favors(scenario: Scenario, event: str) -> bool:
    """Whether a seed is likely to reach the event, which saves running most others."""
    if scenario.rtt_s or (scenario.sharing is not None) != (event == "polls queued"):
        return False
    if event.startswith("snapshot"):
        return (
            scenario.free_bytes > 0
            and scenario.member.snapshot_chunk_bytes < 2000
            and scenario.member.log_limit_bytes <= 10_000
            and scenario.rates.get("membership", 0.0) > 0.1
            and (scenario.roles is None or scenario.roles.replicas > 2)
        )
    has_long_frames = scenario.gather_s > 0 and scenario.client.max_frame_operations > 2
    return has_long_frames and scenario.value_bytes >= 400


@pytest.mark.sampled(1)
@pytest.mark.slow
@pytest.mark.timeout(240)
@pytest.mark.parametrize("protocol", GROUP_PROTOCOLS)
def test_a_campaign_reaches_every_kind_of_backpressure(protocol: str) -> None:
    simulator = simulator_for(protocol)
    missing = [*(registers if protocol == "caspaxos" else rare_events).BACKPRESSURE_EVENTS]
    assert set(missing) <= set(simulator.listed)
    for seed in range(4000):
        if missing and favors(simulator.draw(seed), missing[0]):
            result = simulator.run(seed, 20.0 if missing[0].startswith("snapshot") else 5.0)
            assert result.violation is None, f"seed {seed}"
            missing = rare_events.never_reached(result.coverage, missing)
    assert missing == []


def test_the_limits_are_restored_after_an_interrupted_run() -> None:
    owners = [pacing.AnswerPacer, *(each for limit in LIMITS.values() for each in limit.modules)]
    before = [dict(vars(owner)) for owner in owners]
    with suppress(KeyboardInterrupt), lowered_limits(dict.fromkeys(LIMITS, 1), Counter()):
        assert pacing.TURN_BYTES == 1
        raise KeyboardInterrupt
    assert [dict(vars(owner)) for owner in owners] == before
