"""Finishes a cluster's database transactions before it is destroyed with their decisions."""

import asyncio
import importlib

from raycons.errors import RayconsError
from raycons.features.autostart import RESOLVER, running_programs
from raycons.runtime.member.ray_support.lookup import call_in_thread

LIMIT_S = 20.0  # more than `listing.left_open` needs, unless it cannot connect


async def finish_transactions(name: str, timeout_s: float) -> str:
    """Finish what can be finished; returns a note on the transactions that remain open, or ""."""
    if RESOLVER not in await call_in_thread(running_programs, name):
        return ""  # the first transaction starts it
    # Transactions are built on this package, and only the clusters that use them load them.
    listing = importlib.import_module("raycons.features.transactions.listing")
    try:
        async with asyncio.timeout(min(timeout_s, LIMIT_S)):
            left = [*map(listing.describe, await listing.left_open(name))]
    except TimeoutError, RayconsError:  # a broken cluster must stop, too
        return ""
    if not left:
        return ""
    return (
        f"cluster {name!r} was destroyed before every database had confirmed the end of these "
        "transactions. If pg_prepared_xacts still lists a part, it holds its locks until you end "
        "it with COMMIT PREPARED if the decision is commit, or with ROLLBACK PREPARED if it is "
        "abort or none yet:\n  " + "\n  ".join(left)
    )
