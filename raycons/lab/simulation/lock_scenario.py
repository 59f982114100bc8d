"""What a seed draws for clients that share locks and watches.

It has a random generator of its own, so that it does not change the rest of a seed's scenario.
"""

from random import Random

import msgspec

SHARE_OF_SEEDS = 0.15
# Faults of these clients, with the highest rate (per virtual second).
FAULTS: dict[str, float] = {"client-crash": 0.6, "client-pause": 0.8}


class LockScenario(msgspec.Struct, frozen=True):
    """Clients that share locks, semaphores and watches."""

    clients: int
    hands: int  # callers in each client, each with one claim at a time
    locks: int  # the number of locks, besides a semaphore and a read-write lock
    ttl_s: float  # of the clients' leases
    hold_s: float  # how long a member waits for news before it answers a watch
    recent_bytes: int  # the size of the newest changes that a member keeps in memory
    keep_revisions: int  # old revisions that are kept from compaction
    rates: dict[str, float]  # of each kind of fault, per second
    queues: bool = False  # whether they also share a queue


def draw_lock_scenario(random: Random) -> LockScenario | None:
    """Draw such clients; None for most seeds."""
    if random.random() >= SHARE_OF_SEEDS:
        return None
    return LockScenario(
        clients=random.choice([2, 2, 3]),
        hands=random.choice([1, 2]),
        locks=random.choice([1, 2]),
        ttl_s=random.choice([2.0, 3.0]),
        hold_s=random.choice([0.3, 1.0, 30.0]),
        recent_bytes=random.choice([0, 2000, 100_000]),
        keep_revisions=random.choice([10, 50, 200]),
        rates={kind: most * 10 ** random.uniform(-1.0, 0.0) for kind, most in FAULTS.items()},
        queues=random.random() < 0.5,
    )
