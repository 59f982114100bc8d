"""Checks the arguments of the listings for monitoring."""

from raycons.arguments import check_int
from raycons.errors import BadArgument
from raycons.runtime.state_machines.kv.stats.messages import MAX_ROWS
from raycons.util.error_groups import ErrorGroup, is_group_id
from raycons.util.formatting import brief


def page_limit(limit: object) -> int:
    """The number of rows; raises BadArgument unless one answer can hold them."""
    return check_int("limit", limit, 0, MAX_ROWS)


def listing_limit(limit: object) -> int:
    """The length of a listing that may need several answers, or 0 for all; raises BadArgument."""
    return check_int("limit", limit, hint="0 means all")


def checked_group(group: object) -> str | None:
    """The id of a group of errors, or None for all groups; raises BadArgument."""
    id = group.id if isinstance(group, ErrorGroup) else group
    if id is None or (isinstance(id, str) and is_group_id(id)):
        return id
    raise BadArgument(f"group is {brief(group)}; expected one that error_groups() lists, or its id")
