"""Work queues, which hand each item to one program at a time.

    await queue.put({"url": "..."})
    async with await queue.take() as item:     # back in the queue if this process dies or raises
        await work_on(item.value)

Like a lock, an item is a claim under the lease of this client (`runtime.client.claims`). If a
program dies after its work but before it has removed the item, the next program repeats the work.
Writes with `holding=item` are refused once another program has taken the item.

    handle     the queue, for asyncio
    blocking   the same for blocking code
    direct     the fast path: takes and finishes items on the calling thread
    builder    checks arguments, and builds operations
    items      items, and how they are taken
    finishing  deletes items, or returns them to the queue
    claims     the claims on items, without I/O
    tickets    the results of items
    listings   lengths, and the items in a queue
    stats      ages and holders, for monitoring
    steps      steps of transactions
    worker     the loop of `queue.work`
    sigterm    stops that loop between items on SIGTERM
    extending  extends an item's time limit while its call waits for a permit
    rules      computes the ticks of a schedule
    cron       parses schedules into cron expressions
    ticker     proposes each tick when it is due
    service    runs the ticker in the supervisor
"""

from raycons.features.queues.handle import AsyncQueue
from raycons.features.queues.items import AsyncItem, AsyncItems
from raycons.features.queues.listings import FailedItem, Length, Queued, lengths
from raycons.features.queues.rules import Schedule
from raycons.features.queues.tickets import AsyncTicket

__all__ = [
    "AsyncItem",
    "AsyncItems",
    "AsyncQueue",
    "AsyncTicket",
    "FailedItem",
    "Length",
    "Queued",
    "Schedule",
    "lengths",
]
