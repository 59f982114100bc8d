"""Sorts items into lists by a key."""

from collections.abc import Callable, Iterable


def group_by[T, K](items: Iterable[T], key: Callable[[T], K]) -> dict[K, list[T]]:
    """The items with each key, in their order. Unlike `itertools.groupby`, it needs no sorting.

    >>> group_by(["to", "be", "not"], len)
    {2: ['to', 'be'], 3: ['not']}
    """
    groups: dict[K, list[T]] = {}
    for item in items:
        groups.setdefault(key(item), []).append(item)
    return groups
