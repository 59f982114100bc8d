"""Checks the arguments of a queue's methods, and builds its operations; without I/O."""

import copy
import traceback
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Protocol

from raycons.arguments import MAX_INT64, check_int, check_number
from raycons.errors import BadArgument
from raycons.features.kv.builder import timeout_seconds
from raycons.features.locks.handles import checked_at_most, label_of
from raycons.features.queues.claims import ItemClaim
from raycons.features.user_functions.failures import causes
from raycons.runtime.client.names import text_bytes
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.serialization.codecs import ValueCodec, encode_within, plain
from raycons.runtime.state_machines.kv.claim_records import Sharing
from raycons.runtime.state_machines.kv.queues.messages import (
    MAX_DELAYS,
    MAX_ERROR_LENGTH,
    MAX_ITEMS,
    MAX_PRIORITY,
    MAX_US,
    Enqueue,
    EnqueueOptions,
)
from raycons.util.formatting import brief, shortened
from raycons.util.masking import masked
from raycons.util.numeric import whole_number

KEEP_S = 3600.0  # how long the result of an item is kept, unless the queue's handle says otherwise

Delay = float | Sequence[float]


class HasItemId(Protocol):
    """A ticket, or an item in a listing."""

    @property
    def id(self) -> int:
        """The number of the item."""


class QueueOperationBuilder[V]:
    """The options of a queue's handle; see `cluster.queue`. `cluster` is its uuid, if known."""

    def __init__(
        self,
        name: str,
        codec: ValueCodec[V],
        settings: ClientSettings,
        *,
        attempts: int = 5,
        at_most: float | None = None,
        delay: Delay = 0.0,
        keep: float = KEEP_S,
        cluster: str = "",
    ) -> None:
        self.name = name
        self.label = label_of("queue", name)
        self.attempts = checked_attempts(attempts)
        delays_us = checked_delays_us(delay)
        self.delays_us = delays_us if any(delays_us) else ()
        self.at_most_s = checked_at_most("item", at_most)
        self.codec = codec
        self.cluster = cluster
        self.keep_us = microseconds("keep", keep, "0 or more seconds for which results are kept")
        self.sharing = Sharing.NOTHING  # `work` sets it in its copy; see `ItemClaim.of`
        self._settings = settings

    def options(self) -> dict[str, Any]:
        return {
            "attempts": self.attempts,
            "at_most": self.at_most_s or None,
            "delay": [delay_us / 1e6 for delay_us in self.delays_us],
            "keep": self.keep_us / 1e6,
        }

    def enqueue_options(
        self, priority: Any, after: Any, expires: Any, *, kept: bool = True
    ) -> EnqueueOptions:
        """The terms of an item; `kept`: whether anybody can ask for its result."""
        whole = check_int("priority", priority, -MAX_PRIORITY, MAX_PRIORITY, "higher goes first")
        after_us = microseconds("after", after, "0 or more seconds until the item is free")
        expires_us = 0
        if expires is not None:
            expires_us = microseconds("expires", expires, "0 or more seconds until it expires")
            if expires_us <= after_us:
                raise BadArgument(
                    f"expires is {expires!r}, so the item would expire before anybody can take "
                    f"it; expected more than after={after!r}, or None for no expiry"
                )
        return EnqueueOptions(whole, after_us, expires_us, self.keep_us if kept else 0)

    def put(self, value: V, key: str | None, terms: EnqueueOptions) -> Enqueue:
        keys = () if key is None else (key_bytes(key),)
        return Enqueue(self.label, (self.encode_value(value),), keys, terms)

    def puts(
        self, items: Iterable[V], key: Callable[[V], str] | None, terms: EnqueueOptions
    ) -> Iterator[Enqueue]:
        """Operations that put these values, each for about a frame; see `put_all` for `key`."""
        values: list[bytes] = []
        keys: list[bytes] = []
        size_bytes = 0
        for value in items:
            if key is not None:
                keys.append(key_bytes(key(value)))
                size_bytes += len(keys[-1])
            values.append(self.encode_value(value))
            size_bytes += len(values[-1])
            if len(values) == MAX_ITEMS or size_bytes >= self._settings.max_frame_bytes:
                yield Enqueue(self.label, tuple(values), tuple(keys), terms)
                values, keys, size_bytes = [], [], 0
        if values:
            yield Enqueue(self.label, tuple(values), tuple(keys), terms)

    def without_codec(self) -> QueueOperationBuilder[Any]:
        """A copy for values and results that are encoded and decoded elsewhere."""
        copied: QueueOperationBuilder[Any] = copy.copy(self)
        copied.codec = plain()
        return copied

    def take(self, most: int, *, waits: bool) -> ItemClaim:
        """The claim on 1 to `most` items."""
        return ItemClaim.of(
            self.label,
            most=most,
            waits=waits,
            at_most_s=self.at_most_s,
            attempts=self.attempts,
            delays_us=self.delays_us,
            sharing=self.sharing,
        )

    def encode_value(self, value: V) -> bytes:
        """The bytes of a value; raises BadArgument."""
        return encode_within(self.codec, value, self._settings.max_value_bytes)


def checked_attempts(attempts: Any) -> int:
    """The argument `attempts` of a queue or a map; 0: no limit. Raises BadArgument."""
    return check_int("attempts", attempts, 0, MAX_INT64, "0 means no limit")


def checked_delays_us(delay: Any) -> tuple[int, ...]:
    """The argument `delay` of a queue or a map: one after each attempt. Raises BadArgument."""
    is_several = isinstance(delay, Sequence) and not isinstance(delay, str | bytes)
    delays = delay if is_several or getattr(delay, "ndim", 0) == 1 else [delay]  # or an array
    if len(delays) > MAX_DELAYS:
        raise BadArgument(
            f"there are {len(delays)} delays; expected at most {MAX_DELAYS}, and the last one "
            "repeats"
        )
    return tuple(microseconds("delay", each, "0 or more seconds") for each in delays)


def microseconds(name: str, seconds: Any, expected: str) -> int:
    """A span of time that the user gave as argument `name`; raises BadArgument."""
    return round(check_number(name, seconds, expected, most=MAX_US // 10**6) * 1e6)


def checked_timeout(timeout: Any) -> float | None:
    """The seconds to wait, or None; raises BadArgument."""
    return timeout_seconds(timeout, "the seconds to wait, 0 or more, or None")


def key_bytes(key: Any) -> bytes:
    """The bytes of an item's key; raises BadArgument."""
    if not isinstance(key, str) or not key:
        raise BadArgument(f"the key of an item must be a string, not {brief(key)}")
    return text_bytes("the key of an item", key)


def item_id_of(item: HasItemId | int) -> int:
    """The id of an item; raises BadArgument."""
    id = whole_number(getattr(item, "id", item))
    if id is None or not 0 <= id < 2**63:
        raise BadArgument(
            f"{brief(item)} is not an item; expected a ticket, an item from failed() or items(), "
            "or its id"
        )
    return id


def error_text(error: BaseException | str | None) -> str:
    """What is stored as the error of an attempt.

    >>> error_text(KeyError("ada"))
    "KeyError: 'ada'"
    >>> error_text(ExceptionGroup("unhandled errors in a TaskGroup", [KeyError(1), OSError()]))
    'KeyError: 1; OSError'
    """
    if isinstance(error, BaseException):
        lines = ("".join(traceback.format_exception_only(each)).strip() for each in causes(error))
        error = "; ".join(dict.fromkeys(lines))
    text = "" if error is None else str(error).encode("utf-8", "backslashreplace").decode()
    return shortened(masked(text), MAX_ERROR_LENGTH)
