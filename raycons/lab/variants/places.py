"""The argument `locations`: the places of the clients, and how many are in each."""

from collections.abc import Sequence


def take_turns(weights: Sequence[float], count: int) -> list[int]:
    """Assign `count` clients to locations with these weights; returns the index of each one's.

    Each location first gets one. Further ones follow the Sainte-Lague method.

    >>> take_turns([1, 1, 1], 5), take_turns([3, 1], 8)
    ([0, 1, 2, 0, 1], [0, 1, 0, 0, 0, 1, 0, 0])
    """
    turns, counts = [*range(min(len(weights), count))], [1] * len(weights)
    while len(turns) < count:
        turns.append(max(range(len(weights)), key=lambda n: weights[n] / (counts[n] + 0.5)))
        counts[turns[-1]] += 1
    return turns
