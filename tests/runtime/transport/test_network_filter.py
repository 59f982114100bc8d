"""Which frames a gate drops, without a network."""

from random import Random

import pytest

from raycons.runtime.transport.network_filter import CLIENTS, FilterDirection, NetworkFilter

PEER = 2
FRAMES = 10_000


def dropped(gate: NetworkFilter, peer: int = PEER) -> tuple[float, float]:
    """The shares of frames that vanish on the way out, and on the way in."""
    out = sum(gate.drops_to(peer) for _ in range(FRAMES))
    into = sum(gate.drops_from(peer) for _ in range(FRAMES))
    return round(out / FRAMES, 2), round(into / FRAMES, 2)


@pytest.mark.parametrize("who", [PEER, CLIENTS])
def test_a_share_of_the_frames_is_lost_each_way(who: int) -> None:
    gate = NetworkFilter(Random(1))
    gate.drop_messages(outward=0.25, inward=0.5)
    assert gate.closed
    assert dropped(gate, who) == pytest.approx((0.25, 0.5), abs=0.02)
    assert not gate.separates(who)


def test_what_loses_everything_one_way_lets_no_handshake_through() -> None:
    gate = NetworkFilter(Random(1))
    gate.drop_messages(outward=1.0)
    assert dropped(gate) == (1.0, 0.0)
    assert gate.separates(PEER)


def test_loss_adds_to_a_cut_and_ends_without_it() -> None:
    gate = NetworkFilter(Random(1))
    gate.isolate({PEER}, direction=FilterDirection.IN)
    gate.drop_messages(outward=1.0)
    gate.isolate(set())  # cuts off nobody, and must not end the loss
    assert gate.closed
    assert dropped(gate) == (1.0, 1.0)
    gate.drop_messages()
    assert gate.closed
    assert dropped(gate) == (0.0, 1.0)


def test_talking_again_ends_the_loss() -> None:
    gate = NetworkFilter(Random(1))
    gate.drop_messages(outward=1.0, inward=1.0)
    gate.heal()
    assert not gate.closed
    assert dropped(gate) == (0.0, 0.0)
