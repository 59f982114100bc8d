"""Which handles can be pickled.

Leases, transactions and the like cannot: they belong to the process that made them. A cluster's
handle, its key-value store, locks, queues and tickets are made anew in the other process
(`api.passing`). A lock arrives there without being held.
"""

from collections.abc import Callable
from typing import Any, NoReturn, Protocol

from raycons.errors import BadArgument

BY_NAME = "the cluster's name, and call raycons.connect(name) there"


def not_picklable_error(handle: object, advice: str) -> BadArgument:
    """The error of a handle that cannot be sent; `advice` says what to send instead."""
    return BadArgument(
        f"a {type(handle).__name__} belongs to the process that made it, and cannot be sent to "
        f"another: give the task or actor {advice}"
    )


class HandleOrigin(Protocol):
    """The cluster that made a handle."""

    def reduce_kv(
        self, codec: Any, *, blocking: bool
    ) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        """A function, and its arguments, that make the same handle in another process."""

    def reduce_queue(
        self, name: str, codec: Any, options: dict[str, Any], *, blocking: bool
    ) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        """The same for a queue, with the other arguments of `cluster.queue`."""

    def reduce_ticket(
        self, queue: str, id: int, codec: Any, *, blocking: bool
    ) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        """The same for the ticket of an item."""

    def reduce_lock(
        self, name: str, claim: tuple[Any, ...], on_lost: object, *, blocking: bool
    ) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        """The same for a lock of any kind, with the fields of its `ClaimRequest`."""


def origin_of(handle: object, origin: HandleOrigin | None) -> HandleOrigin:
    """The `origin` through which a handle is pickled; raises BadArgument if it has none."""
    if origin is None:
        raise not_picklable_error(handle, BY_NAME)
    return origin


class NotPicklable:
    """Base of handles, which cannot be passed to a task or actor; the error says what to do."""

    def __reduce__(self) -> NoReturn:
        """Refuse, but not with a TypeError, which Ray would replace by pages of its own text."""
        raise not_picklable_error(self, self._display_name())

    def _display_name(self) -> str:
        return BY_NAME
