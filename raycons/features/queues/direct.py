"""Takes and finishes single items on the calling thread, if the cluster agrees at once.

Each function returns None or False otherwise. The caller then has the loop make the usual call,
which goes on with what the thread has sent; see `client.claims.direct_claims`.
"""

from typing import Any

from raycons.features.queues.claims import DECLINED, DONE, ItemClaim, ItemDisposition
from raycons.features.queues.finishing import begin_finish
from raycons.features.queues.items import AsyncItem, ItemSource
from raycons.runtime.client.claims.acquiring import OnLost
from raycons.runtime.client.claims.direct_claims import DirectClaims


def take_directly(
    claims: DirectClaims,
    source: ItemSource[Any],
    claim: ItemClaim,
    on_lost: OnLost | None,
    done: AsyncItem[Any] | None = None,
    result: bytes | None = None,
) -> AsyncItem[Any] | None:
    """The item that `claim` gets, with bytes as its value; the same commit removes `done`.

    After an exception, the caller must `withdraw` the claim.
    """

    def hold() -> AsyncItem[Any]:
        if done is not None:
            done.finished, done._is_held = True, False
        item = AsyncItem(source, claims.claim_session, claim, on_lost, loop=claims.loop)
        item.value = claim.item.value
        return item

    if done is None:
        return claims.claim(claim, hold)
    return claims.claim(claim, hold, done._claim) if _set_end(done, DONE, result) else None


def finish_directly(
    claims: DirectClaims, item: AsyncItem[Any], end: ItemDisposition, result: bytes | None
) -> bool:
    """Delete or return an item; after an exception, too, the loop must `finish` it."""
    if not (_set_end(item, end, result) and claims.release(item._claim)):
        return False
    item.finished, item._is_held = True, False
    return True


def withdraw(claims: DirectClaims, claim: ItemClaim, done: AsyncItem[Any] | None = None) -> None:
    """Return what `take_directly` got or may still get; call this on the loop."""
    if done is not None and done._claim.sent_release is not None and not done.finished:
        begin_finish([done], DONE, [done._claim.result])
    if claim.sent_claim is not None and not claim.given_up:
        claim.end = DECLINED
        claims.claim_session.withdraw(claim)


def _set_end(item: AsyncItem[Any], end: ItemDisposition, result: bytes | None) -> bool:
    """Decide what becomes of an item; False if it is lost, or its end has begun."""
    claim = item._claim
    if not item._is_held or claim.sent_release is not None:
        return False
    claim.end, claim.result = end, result
    return True
