"""Acquires and releases a lock on the calling thread, if the cluster agrees at once.

Each function returns None or False otherwise. The caller then has the loop make the usual call,
which goes on with what the thread has sent; see `client.claims.direct_claims`.
"""

from functools import partial

from raycons.features.locks.handles import AsyncLock
from raycons.runtime.client.claims.claim_handle import ClaimHandle
from raycons.runtime.client.claims.direct_claims import DirectClaims


def acquire_directly(
    claims: DirectClaims, lock: AsyncLock, holder: ClaimHandle
) -> ClaimHandle | None:
    """`holder`, if it is granted; after an exception, the caller must `withdraw` it."""

    def hold() -> ClaimHandle:
        holder.lost = partial(lock._handle_loss, holder)
        lock._claims.acquired(holder)
        return holder

    if lock._claim_session is not claims.claim_session:
        return None
    return claims.claim(holder, hold)


def only_claim(lock: AsyncLock) -> ClaimHandle | None:
    """The claim that `release` ends, if there is no other, which another thread could mean."""
    held = lock._claims.held[:]
    is_plain = len(held) == 1 and lock._ending is None and not lock._claims.is_own_lost()
    return held[0] if is_plain else None


def release_directly(claims: DirectClaims, lock: AsyncLock, holder: ClaimHandle) -> bool:
    """Release a claim; after an exception, too, the loop must release it."""
    if only_claim(lock) is not holder or not claims.release(holder):
        return False
    lock._claims.drop_held(holder)
    return True


def withdraw(lock: AsyncLock, holder: ClaimHandle) -> None:
    """Give up what `acquire_directly` got or may still get; call this on the loop."""
    if holder.sent_claim is not None:
        lock._claims.drop_held(holder)
        lock._claim_session.withdraw(holder)
