"""Campaigns with limits in bytes that even the simulator's small values reach."""

from __future__ import annotations

import pytest

from raycons.consensus.paxos.caspaxos import acceptor, proposer, rounds, window
from raycons.lab.simulation.campaign import simulate
from raycons.lab.simulation.protocols import GROUP_PROTOCOLS
from raycons.member.serving import command_pacing, pacing


def lower_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pacing, "TURN_BYTES", 1)
    monkeypatch.setattr(command_pacing, "HEAVY_BYTES", -100)
    monkeypatch.setattr(command_pacing, "COMMAND_BYTES", 1)
    monkeypatch.setattr(acceptor, "LISTED_BYTES", 100)
    monkeypatch.setattr(window, "WINDOW_BYTES", 300)
    for module in (acceptor, proposer, rounds):
        monkeypatch.setattr(module, "SMALL_BYTES", 50)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", GROUP_PROTOCOLS)
def test_delayed_answers_and_short_pages_violate_no_invariant(
    monkeypatch: pytest.MonkeyPatch, protocol: str
) -> None:
    lower_limits(monkeypatch)
    assert not simulate(protocol, 3, seconds=5.0, jobs=1).violations
