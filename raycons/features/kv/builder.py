"""Checks a caller's keys and values, and builds operations for the state machine from them."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from raycons.arguments import MAX_INT64, check_int, check_number
from raycons.errors import BadArgument
from raycons.features.kv.entries import Entry, Key
from raycons.features.kv.internal_keys import around_internal, is_internal, skips_internal
from raycons.features.kv.pages import RangePager
from raycons.runtime.client.names import INTERNAL, text_bytes
from raycons.runtime.client.requests.follower_reads import SESSION, StalenessBound
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.serialization.codecs import ValueCodec, encode_within
from raycons.runtime.serialization.unreadable import decode_value
from raycons.runtime.state_machines.kv import commands
from raycons.runtime.state_machines.kv.coordination import Increment
from raycons.runtime.state_machines.kv.keys import after_prefix
from raycons.util.formatting import brief
from raycons.util.numeric import real_number

_LEVELS: dict[str, ReadLevel | StalenessBound] = {
    "linearizable": ReadLevel.LINEARIZABLE,
    "session": SESSION,
    "stale": ReadLevel.STALE,
}
_NOW = 0  # the revision that stands for the current one


def read_level(level: Any, max_lag_s: float | None = None) -> ReadLevel | StalenessBound:
    """The read level with this name, or that of a session read whose result has a limited age."""
    if not isinstance(level, str) or level not in _LEVELS:
        raise BadArgument(
            f"level is {brief(level)}; it must be one of {', '.join(map(repr, _LEVELS))}"
        )
    if max_lag_s is None:
        return _LEVELS[level]
    lag_s = check_number("max_lag", max_lag_s, "seconds above 0, or None", above=0.0)
    if level == "stale":
        raise BadArgument("a stale read has no max_lag; omit level='stale' to limit the age")
    return StalenessBound(lag_s)


def timeout_seconds(timeout: Any, remedy: str = "a positive number of seconds") -> float | None:
    """A timeout of any type as a `float` that is not negative, or None."""
    if timeout is None:
        return None
    seconds = real_number(timeout)
    if seconds is None or seconds < 0:
        raise BadArgument(f"timeout is {brief(timeout)}; expected {remedy}")
    return seconds


@dataclass(frozen=True)
class OperationBuilder[V]:
    """Checks the arguments of one handle, and builds its operations and queries with its codec."""

    codec: ValueCodec[V]
    settings: ClientSettings

    # --- requests ---------------------------------------------------------------------------------

    def key(self, key: Key) -> bytes:
        """The key's bytes: UTF-8 for a str."""
        if type(key) is bytes and 0 < len(key) <= self.settings.max_key_bytes:
            return key
        data = self._key_bytes(key, "a key")
        if not data:
            raise BadArgument("the key is empty; expected at least one byte")
        return data

    def writable_key(self, key: Key) -> bytes:
        """The bytes of a key to change. Raises BadArgument for text that names an internal key.

        Bytes may name it, because a copy of a cluster contains the internal keys, too.
        """
        if type(key) is bytes and 0 < len(key) <= self.settings.max_key_bytes:
            return key  # as `key` would, with one call less for each put
        if isinstance(key, str) and key.startswith(INTERNAL.decode()):
            raise BadArgument(
                f"{brief(key)} belongs to raycons, which keeps durable actors, steps and"
                " transactions there; choose another key, or pass bytes to restore a copy"
            )
        return self.key(key)

    def value(self, value: V) -> bytes:
        return encode_within(self.codec, value, self.settings.max_value_bytes)

    def comparable(self, value: V) -> bytes:
        """The value's bytes for a comparison; raises BadArgument if the codec is not canonical."""
        if not self.codec.canonical:
            raise BadArgument(
                f"values in {self.codec.name} cannot be compared: equal values may have different"
                " bytes; compare kv.key(...).version or .mod_revision in a transaction instead"
            )
        return self.value(value)

    def put(self, key: Key, value: V) -> commands.Put:
        name = self.writable_key(key)
        return commands.Put(name, encode_within(self.codec, value, self.settings.max_value_bytes))

    def append(self, key: Key, value: V) -> commands.Append:
        name = self.codec.name
        if name != "bytes":
            raise BadArgument(
                f"append concatenates bytes, and two {name} values in a row are not valid {name};"
                " append through a handle without a codec, or put the whole new value"
            )
        return commands.Append(self.writable_key(key), self.value(value))

    def add(self, key: Key, amount: int) -> Increment:
        if self.codec.name not in ("bytes", "json"):
            raise BadArgument(
                f"add stores numbers as digits, which {self.codec.name} cannot decode; count with"
                ' a handle without a codec, or with the codec "json"'
            )
        number = check_int("amount", amount, -MAX_INT64, MAX_INT64)
        return Increment(self.writable_key(key), number)

    def delete(self, key: Key) -> commands.Delete:
        return commands.Delete(self.writable_key(key))

    def delete_range(
        self, prefix: Key | None, start: Key | None, end: Key | None
    ) -> tuple[commands.Delete, ...]:
        """Check the arguments, and build the operations.

        There are two if the internal keys lie in the middle of the range, because they stay.
        """
        if prefix is None and start is None and end is None:
            raise BadArgument('delete_range needs bounds; to delete every key, pass prefix=""')
        first, last = self.span(prefix, start, end)
        if is_internal(first, last):
            self.writable_key(start if prefix is None else prefix)  # type: ignore[arg-type]
            return (commands.Delete(first, last),)
        return tuple(commands.Delete(*part) for part in around_internal(first, last))

    def swap(self, key: Key, expect: V | None, value: V) -> commands.CompareAndSwap:
        if not self.codec.canonical:
            self.comparable(value)
        expected = None if expect is None else self.comparable(expect)
        return commands.CompareAndSwap(self.writable_key(key), expected, self.value(value))

    def get(self, key: Key, revision: int) -> commands.Range:
        asked = revision if revision is _NOW else check_int("revision", revision, 0, MAX_INT64)
        return commands.Range(self.key(key), None, 0, asked)

    def range(
        self,
        prefix: Key | None,
        start: Key | None,
        end: Key | None,
        limit: int,
        keys_only: bool,
        revision: int,
        descending: bool,
    ) -> commands.Range:
        first, last = self.span(prefix, start, end)
        limit = check_int("limit", limit, 0, MAX_INT64)
        revision = check_int("revision", revision, 0, MAX_INT64)
        return commands.Range(
            first, last, limit, revision, keys_only=bool(keys_only), descending=bool(descending)
        )

    def pages(
        self,
        prefix: Key | None,
        start: Key | None,
        end: Key | None,
        page: int,
        keys_only: bool,
        revision: int,
        descending: bool,
    ) -> RangePager:
        """Check the arguments, and build the queries for a range in pages of `page` entries."""
        page = check_int("page", page, 1, MAX_INT64)
        query = self.range(prefix, start, end, page, keys_only, revision, descending)
        return RangePager(query, skips_internal(query.key, query.end, prefix))

    def watch_bounds(
        self, prefix: Key | None, key: Key | None, start: Key | None, end: Key | None
    ) -> tuple[bytes, bytes | None]:
        """The bounds of a watch: the first key and the one after the last, or a key and None."""
        if key is None:
            return self.span(prefix, start, end)
        if prefix is not None or start is not None or end is not None:
            raise BadArgument("pass either key or a range, not both")
        return self.key(key), None

    def span(self, prefix: Key | None, start: Key | None, end: Key | None) -> tuple[bytes, bytes]:
        """The first key, and the one after the last (b"": to the end)."""
        if prefix is not None:
            if start is not None or end is not None:
                raise BadArgument("pass either prefix, or start and end, not both")
            first = self._key_bytes(prefix, "a prefix")
            return first, after_prefix(first)
        first = b"" if start is None else self._key_bytes(start, "start")
        last = b"" if end is None else self._key_bytes(end, "end")
        if end is not None and not last:
            raise BadArgument(
                "end is empty, so the range would be too; omit it for an unbounded range"
            )
        if last and last < first:
            raise BadArgument(
                f"the range ends at {brief(last)}, before its start {brief(first)}; swap them"
            )
        return first, last

    def _key_bytes(self, key: Key, what: str) -> bytes:
        if isinstance(key, str):
            data = text_bytes(what, key)
        elif isinstance(key, bytes):
            data = key
        else:
            raise BadArgument(f"{what} must be str or bytes, not {type(key).__name__}")
        if len(data) > self.settings.max_key_bytes:
            raise BadArgument(
                f"{what} has {len(data)} bytes ({data[:32]!r}...);"
                f" at most {self.settings.max_key_bytes} are allowed; shorten or hash it"
            )
        return data

    # --- results ----------------------------------------------------------------------------------

    def entry(self, pair: commands.KeyValue) -> Entry[V]:
        value = None if pair.value is None else decode_value(self.codec, pair.key, pair.value)
        return Entry(pair.key, value, pair.create_revision, pair.mod_revision, pair.version)

    def decode_all(self, pairs: Iterable[commands.KeyValue]) -> tuple[Entry[V], ...]:
        return tuple(map(self.entry, pairs))
