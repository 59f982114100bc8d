"""Finds the watched ranges that include a key, without a loop over all of them."""

from collections import Counter

from raycons.runtime.state_machines.kv.keys import after_prefix
from raycons.runtime.state_machines.kv.mvcc.history_details import Span, in_span

KeyRange = tuple[bytes, bytes]  # a key, and the end; b"": there is none


class RangeIndex[T]:
    """Things under keys, prefixes and other ranges.

    >>> things = RangeIndex()
    >>> things.add((b"a/", b"a0"), "prefix"); things.add((b"a/1", None), "key")
    >>> things.spans_with(b"a/1"), things.spans_with(b"b")
    ([(b'a/1', None), (b'a/', b'a0')], [])
    """

    def __init__(self) -> None:
        self.under: dict[Span, dict[T, None]] = {}
        self._prefixes: dict[bytes, Span] = {}
        self._lengths: Counter[int] = Counter()  # of the prefixes
        self._others: dict[Span, None] = {}  # ranges that are no prefixes

    def add(self, span: Span, thing: T) -> None:
        if span not in self.under:
            self.under[span] = {}
            key, end = span
            if end == after_prefix(key):
                self._prefixes[key] = span
                self._lengths[len(key)] += 1
            elif end is not None:
                self._others[span] = None
        self.under[span][thing] = None

    def remove(self, span: Span, thing: T) -> None:
        del self.under[span][thing]
        if not self.under[span]:
            del self.under[span]
            key, end = span
            self._others.pop(span, None)
            if end == after_prefix(key):
                del self._prefixes[key]
                self._lengths -= Counter({len(key): 1})

    def spans_with(self, key: bytes) -> list[Span]:
        """The spans that have things, and include `key`."""
        spans: list[Span] = [(key, None)] if (key, None) in self.under else []
        prefixes = (key[:length] for length in self._lengths if length <= len(key))
        spans += [self._prefixes[prefix] for prefix in prefixes if prefix in self._prefixes]
        if self._others:
            spans += [span for span in self._others if in_span(span, key)]
        return spans


def covering_range(span: Span, other: KeyRange | None = None) -> KeyRange:
    r"""The shortest range that includes both.

    >>> covering_range((b"a", None)), covering_range((b"x", b""), (b"a", b"b"))
    ((b'a', b'a\x00'), (b'a', b''))
    """
    key, end = span[0], span[0] + b"\0" if span[1] is None else span[1]
    if other is None:
        return key, end
    return min(key, other[0]), max(end, other[1]) if end and other[1] else b""
