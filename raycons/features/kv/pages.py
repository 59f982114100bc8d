"""Reads ranges of any size in parts, all at the revision of the first one.

A member answers with a part of a long range, so that others need not wait for the whole. Members of
earlier releases answer with more at once, which the client handles in the same way.
"""

import msgspec

from raycons.runtime.state_machines.kv.commands import KeyValue, Range, RangeDone, RangePart


class RangePager:
    """Reads a range in pages: until `query` is None, send it, and `advance` with the result."""

    def __init__(self, query: Range) -> None:
        self.query: Range | None = msgspec.structs.replace(query, uncounted=True, partial=True)

    def advance(self, page: RangeDone) -> None:
        """Advance `query` past `page`, which answered it."""
        if self.query is not None:
            self.query = _after_page(self.query, page)


class LimitedRangePager:
    """Reads the entries of a range up to its limit, in the same way as `RangePager`.

    pairs       the entries so far
    revision    of the first answer
    uncounted   the query that counts the entries that the limit leaves out, if there are any
    """

    def __init__(self, query: Range) -> None:
        self.query: Range | None = msgspec.structs.replace(query, uncounted=True, partial=True)
        self.pairs: list[KeyValue] = []
        self.revision = 0
        self.uncounted: Range | None = None
        self._limit = query.limit

    def advance(self, page: RangeDone) -> None:
        """Add the result of `query`."""
        query, limit = self.query, self._limit
        assert query is not None
        self.revision = self.revision or page.revision
        room = limit - len(self.pairs) if limit else len(page.pairs)
        self.pairs += page.pairs[:room]
        self.query = _after_page(query, page)
        if not limit:
            return
        left = limit - len(self.pairs)
        if len(page.pairs) > room or not (left or self.query is None or _is_part(page)):
            self.query = None
            others = _after_key(query, self.pairs[-1].key, page.revision)
            self.uncounted = msgspec.structs.replace(others, limit=0, count_only=True)
        elif self.query is not None:
            # After the last entry, the next one shows whether the limit leaves any out.
            self.query = msgspec.structs.replace(self.query, limit=left or 1)


def _is_part(page: RangeDone) -> bool:
    return isinstance(page, RangePart)


def _after_page(query: Range, page: RangeDone) -> Range | None:
    """The query for what `page` lacks, or None."""
    if isinstance(page, RangePart):
        bound = {"end": page.reached + b"\0"} if query.descending else {"key": page.reached}
        return msgspec.structs.replace(query, **bound, revision=query.revision or page.revision)
    if page.more and page.pairs:
        return _after_key(query, page.pairs[-1].key, page.revision)
    return None


def _after_key(query: Range, key: bytes, revision: int) -> Range:
    bound = {"end": key} if query.descending else {"key": key + b"\0"}
    return msgspec.structs.replace(query, **bound, revision=query.revision or revision)
