"""Takes items for a thread, which decodes them, and can be interrupted at any moment."""

import threading
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, NamedTuple

from raycons.features.queues.builder import QueueOperationBuilder
from raycons.features.queues.claims import ItemClaim
from raycons.features.queues.direct import take_directly, withdraw
from raycons.features.queues.items import (
    AsyncItem,
    AsyncItems,
    ItemSource,
    decode_values,
    without_unreadable,
)
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.claims.acquiring import OnLost
from raycons.runtime.client.interrupts import Acquisition, DirectAcquisition
from raycons.runtime.client.shell import AsyncClient
from raycons.util import thread_locks


class BlockingSource[V](NamedTuple):
    """The queue that items are taken from."""

    client: BlockingClient
    builder: QueueOperationBuilder[V]  # with the codec
    undecoded: QueueOperationBuilder[Any]


def acquire_items[V, A: AsyncItem[Any] | AsyncItems[Any], T](
    source: BlockingSource[V],
    take: Callable[[AsyncClient, OnLost], Coroutine[Any, Any, A]],
    face: Callable[[BlockingSource[V], A, threading.Event], T],
) -> T:
    """Wait for items, and return their blocking face; after an interrupt, they return."""
    lost = thread_locks.Event()
    return _with_face(source, _taking(source, take, lambda _: lost.set()), lost, face)


def acquire_item[V, T](
    source: BlockingSource[V],
    claim: ItemClaim,
    timeout: float | None,
    take: Callable[..., Coroutine[Any, Any, AsyncItem[V]]],
    face: Callable[[BlockingSource[V], AsyncItem[V], threading.Event], T],
    done: AsyncItem[V] | None = None,
    result: bytes | None = None,
) -> T:
    """The same for one item. The thread first sends `claim`, which `take` gets as `first`."""
    client, lost = source.client, thread_locks.Event()

    def on_lost(reason: str) -> None:
        lost.set()

    rest = partial(_taking, source, partial(take, first=claim), on_lost)
    claims = client.direct_claims(timeout)
    if claims is None:
        return _with_face(source, rest(), lost, face)
    undecoded = ItemSource(claims.client, source.undecoded)
    attempt = partial(take_directly, claims, undecoded, claim, on_lost, done, result)
    taking = DirectAcquisition(claims.loop, attempt, rest, partial(withdraw, claims, claim, done))
    return _with_face(source, taking, lost, face)


def _taking[V, A: AsyncItem[Any] | AsyncItems[Any]](
    source: BlockingSource[V],
    take: Callable[[AsyncClient, OnLost], Coroutine[Any, Any, A]],
    lost: OnLost,
) -> Acquisition[A]:
    return source.client.acquisition(lambda client: take(client, lost), lambda got: got.decline())


def _with_face[V, A: AsyncItem[Any] | AsyncItems[Any], T](
    source: BlockingSource[V],
    taking: Acquisition[A] | DirectAcquisition[A],
    lost: threading.Event,
    face: Callable[[BlockingSource[V], A, threading.Event], T],
) -> T:
    client = source.client
    try:
        taken: Any = taking.run()
        items = taken if isinstance(taken, AsyncItems) else [taken]
        if unreadable := decode_values(items, source.builder.codec):
            readable = client.run_detachable(lambda _: without_unreadable(items, unreadable))
            taken = AsyncItems(readable, taken._most)  # a single item has raised
        return face(source, taken, lost)
    except BaseException:
        taking.undo()
        raise
