"""A member's log as an event, which does not depend on earlier events.

The event's `index` is that of the last entry. Its text has the first index and the term of each run
of entries, as in "1:1 4:2". A run without a term is a gap.
"""

from collections.abc import Iterable

from raycons.runtime.member.monitoring.message_text import format_term


def encode_runs(runs: Iterable[tuple[int, int]]) -> str:
    """The text of an event; term 0 stands for a gap."""
    return " ".join(f"{first}:{format_term(term) if term else ''}" for first, term in runs)


def decode_runs(text: str) -> list[tuple[int, str]]:
    """The first index and the term of each run.

    >>> decode_runs(encode_runs([(1, 1), (4, 0), (6, 2)]))
    [(1, '1'), (4, ''), (6, '2')]
    """
    return [(int(first), term) for first, term in (run.split(":") for run in text.split())]
