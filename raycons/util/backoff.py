"""Exponential backoff. Callers add their own jitter, so that a simulation stays deterministic."""

_MAX_DOUBLINGS = 64  # enough for any limit, and far from the overflow of a float


def doubled(delay_s: float, limit_s: float, *, times: int = 1) -> float:
    """`delay_s` after it has doubled `times` times, but at most `limit_s`.

    >>> doubled(0.5, 3.0), doubled(2.0, 3.0)
    (1.0, 3.0)
    >>> [doubled(0.5, 3.0, times=attempts) for attempts in (0, 2, 10_000)]
    [0.5, 2.0, 3.0]
    """
    return min(delay_s * 2.0 ** min(times, _MAX_DOUBLINGS), limit_s)
