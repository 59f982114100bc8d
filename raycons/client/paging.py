"""The size of a page in the listings for monitoring."""

from __future__ import annotations

from raycons.errors import BadArgument
from raycons.formatting import brief
from raycons.machines.kv.stats.messages import MAX_ROWS
from raycons.numeric import whole_number


def page_limit(limit: object) -> int:
    """The number of rows; raises BadArgument unless one answer can hold them."""
    rows = whole_number(limit)
    if rows is None or not 0 <= rows <= MAX_ROWS:
        raise BadArgument(f"limit is {brief(limit)}; give a number of rows up to {MAX_ROWS}")
    return rows
