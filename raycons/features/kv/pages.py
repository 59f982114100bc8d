"""Reads ranges of any size in parts, all at the revision of the first one.

A member answers with a part of a long range, so that others need not wait for the whole. Members of
earlier releases answer with more at once, which the client handles in the same way.
"""

import msgspec

from raycons.features.kv.internal_keys import AFTER_INTERNAL, around_internal
from raycons.runtime.client.names import INTERNAL
from raycons.runtime.state_machines.kv.commands import KeyValue, Range, RangeDone, RangePart


class RangePager:
    """Reads a range in pages: until `query` is None, send it, and `advance` with the result.

    With `skips_internal`, no query includes the keys of raycons itself.
    """

    def __init__(self, query: Range, skips_internal: bool = False) -> None:
        self.skips_internal = skips_internal
        self._rest: Range | None = msgspec.structs.replace(query, uncounted=True, partial=True)

    @property
    def query(self) -> Range | None:
        if self._rest is None or not self.skips_internal:
            return self._rest
        key, end = self._spans()[-1 if self._rest.descending else 0]
        return msgspec.structs.replace(self._rest, key=key, end=end)

    def advance(self, page: RangeDone) -> None:
        """Advance `query` past `page`, which answered it."""
        if self._rest is not None:
            self._rest = _after_page(self._rest, self._as_page_of_rest(page))

    def _spans(self) -> list[tuple[bytes, bytes]]:
        assert self._rest is not None
        return around_internal(self._rest.key, self._rest.end or b"") or [(INTERNAL, INTERNAL)]

    def _as_page_of_rest(self, page: RangeDone) -> RangeDone:
        """A page that ends at the internal keys is a part, which has passed them."""
        assert self._rest is not None
        if not self.skips_internal or page.more or _is_part(page) or len(self._spans()) == 1:
            return page
        reached = INTERNAL if self._rest.descending else AFTER_INTERNAL
        return RangePart(page.revision, page.pairs, page.count, False, reached)


class LimitedRangePager(RangePager):
    """Reads the entries of a range up to its limit.

    pairs       the entries so far
    revision    of the first answer
    uncounted   the query that counts the entries that the limit leaves out, if there are any
    """

    def __init__(self, query: Range, skips_internal: bool = False) -> None:
        super().__init__(query, skips_internal)
        self.pairs: list[KeyValue] = []
        self.revision = 0
        self.uncounted: Range | None = None
        self._limit = query.limit

    def advance(self, page: RangeDone) -> None:
        """Add the result of `query`."""
        query, limit, page = self._rest, self._limit, self._as_page_of_rest(page)
        assert query is not None
        self.revision = self.revision or page.revision
        room = limit - len(self.pairs) if limit else len(page.pairs)
        self.pairs += page.pairs[:room]
        self._rest = _after_page(query, page)
        if not limit:
            return
        left = limit - len(self.pairs)
        if len(page.pairs) > room or not (left or self._rest is None or _is_part(page)):
            self._rest = None
            others = _after_key(query, self.pairs[-1].key, page.revision)
            self.uncounted = msgspec.structs.replace(others, limit=0, count_only=True)
        elif self._rest is not None:
            # After the last entry, the next one shows whether the limit leaves any out.
            self._rest = msgspec.structs.replace(self._rest, limit=left or 1)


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
