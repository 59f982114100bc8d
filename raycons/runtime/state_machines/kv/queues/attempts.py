"""The rules for attempts: which ends of a claim use one up, and what happens to the item then.

                                     with several attempts         with one attempt
    its call raises                  counts                        fails
    the call of its batch raises     the batch is split            the whole batch fails
    its worker is stopped
        before its call              free                          free
        during its call              free                          fails
    its worker dies, or is overdue
        with this item alone         counts                        fails
        with others, too             excused, MAX_EXCUSED times    fails

So with one attempt, an item whose call has begun can only finish or fail. Only the program itself
can ask for another call, with `RetryAfter` or `decline`, which never count. `GiveUp` makes the
present attempt the last.

`attempts` is the option of the worker's handle, which each claim carries as `most_deliveries`; 0
means no limit. Workers apply the first group of rules. The replicas apply the second, which is part
of the log's format.
"""

from raycons.runtime.state_machines.kv.claim_records import Sharing, StoredClaim

# --- in a worker ----------------------------------------------------------------------------------

INTERRUPTED = "its worker was stopped during the call, and attempts=1 allows no second one"


def may_repeat_call(attempts: int) -> bool:
    """Whether a worker may repeat a call without counting it, or let another worker do so.

    It wants to when it splits a batch to find the bad item, and when it is stopped during a call.
    """
    return attempts != 1


def sharing_of(attempts: int, *, concurrency: int, batch_size: int) -> Sharing:
    """The excuse that a worker asks for with its claims; see `is_excused`.

    >>> [sharing_of(attempts, concurrency=1, batch_size=8).name for attempts in (5, 1)]
    ['CALL', 'NOTHING']
    """
    if not may_repeat_call(attempts):
        return Sharing.NOTHING
    if concurrency > 1:
        return Sharing.PROCESS
    return Sharing.CALL if batch_size > 1 else Sharing.NOTHING


# --- in the replicas ------------------------------------------------------------------------------

# The errors of items whose program has reported none.
LOST = "the program that had taken it ended, or could not be reached"
OVERDUE = "the program that had taken it exceeded at_most"

MAX_EXCUSED = 3  # returns of an item that count as no attempt


def is_excused(held: StoredClaim, error: str) -> bool:
    """Whether another item may be the reason why that of this claim returns with this error."""
    if error == OVERDUE:
        return held.sharing is Sharing.CALL
    return error == LOST and held.sharing is not Sharing.NOTHING


def is_suspect(excused: int) -> bool:
    """Whether an item with so many excused returns must run alone, where each return counts."""
    return excused >= MAX_EXCUSED


def spares_batch(attempts: int, command_format: int) -> bool:
    """Whether items that are taken together cannot run out of attempts in that delivery.

    If they fail together, they are delivered again one by one, which shows the bad one.
    """
    return may_repeat_call(attempts) or command_format < 5


def retry_delay_us(held: StoredClaim, deliveries: int) -> int | None:
    """The wait of a claim's item after so many failed attempts; None: it has no attempt left.

    >>> held = StoredClaim(b"mail", 1, 0, 0, 1, most_deliveries=4, delays_us=(10, 60))
    >>> [retry_delay_us(held, deliveries) for deliveries in (1, 2, 3, 4)]
    [10, 60, 60, None]
    """
    if held.most_deliveries and deliveries >= held.most_deliveries:
        return None
    delays_us = held.delays_us
    return delays_us[min(deliveries, len(delays_us)) - 1] if delays_us else 0
