"""The use of rate limits, for monitoring."""

import msgspec

from raycons.runtime.client.names import decode_name, text_bytes
from raycons.runtime.client.paging import page_limit
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.state_machines.kv.stats.messages import LimitsListed, ListLimits


class LimitStats(msgspec.Struct, frozen=True, kw_only=True):
    """An active rate limit. A `burst`, or another limit of the same name, is listed separately."""

    name: str
    limit: int
    per_s: float
    used: int  # the permits in the present window, with those that processes have on loan
    waiting: int  # the permits for which calls wait


class LimitPage(msgspec.Struct, frozen=True, kw_only=True):
    """A page of rate limits, ordered by name."""

    limits: tuple[LimitStats, ...]
    next: str | None  # the `start` of the next page


async def limit_page(
    client: AsyncClient, start: str, limit: int, timeout: float | None
) -> LimitPage:
    """See `AsyncCluster.limit_stats`."""
    asked = ListLimits(text_bytes("start", start), page_limit(limit))
    listed: LimitsListed = await client.ask(asked, timeout)
    limits = (
        LimitStats(
            name=decode_name(row.name),
            limit=row.limit,
            per_s=row.per_us / 1e6,
            used=row.used,
            waiting=row.waiting,
        )
        for row in listed.rows
    )
    return LimitPage(limits=tuple(limits), next=decode_name(listed.next) if listed.next else None)
