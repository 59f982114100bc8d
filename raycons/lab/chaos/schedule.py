"""The schedule of faults, which is determined by a seed.

A round injects one or two faults, heals them after a while, and then pauses. Kinds are drawn like
cards from a deck, so each one occurs before any is repeated.
"""

from collections.abc import Iterator, Sequence
from random import Random

import msgspec

SHARE_OF_PAIRS = 0.25
SHARE_AT_LEADER = 0.6
FAULT_DURATION_S = (0.5, 4.0)  # the range of a fault's duration
REST_S = (0.5, 2.0)


class PlannedFault(msgspec.Struct, frozen=True):
    """One fault of a round."""

    kind: str
    at_leader: bool
    draw: float  # a random number from 0 to 1, for the fault's own choices


class Round(msgspec.Struct, frozen=True):
    """The faults of a round, with its timing."""

    faults: tuple[PlannedFault, ...]
    hold_s: float
    rest_s: float


def rounds(seed: int, kinds: Sequence[str], alone: frozenset[str] = frozenset()) -> Iterator[Round]:
    """An endless sequence of rounds.

    Args:
        seed: determines the rounds.
        kinds: the kinds of faults to use.
        alone: the kinds that are never combined with another.
    """
    rng = Random(seed)
    cards = _shuffled_cycle(rng, kinds)
    postponed: list[str] = []
    while True:
        chosen = [postponed.pop() if postponed else next(cards)]
        if len(kinds) > 1 and rng.random() < SHARE_OF_PAIRS and chosen[0] not in alone:
            second = next(cards)
            fits = second not in alone and second != chosen[0]
            (chosen if fits else postponed).append(second)
        yield Round(
            tuple(_plan_fault(rng, kind) for kind in chosen),
            round(rng.uniform(*FAULT_DURATION_S), 2),
            round(rng.uniform(*REST_S), 2),
        )


def _shuffled_cycle(rng: Random, kinds: Sequence[str]) -> Iterator[str]:
    while True:
        deck = list(kinds)
        rng.shuffle(deck)
        yield from deck


def _plan_fault(rng: Random, kind: str) -> PlannedFault:
    return PlannedFault(kind, rng.random() < SHARE_AT_LEADER, round(rng.random(), 6))
