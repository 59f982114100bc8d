"""`Map`, the dictionary of a durable actor that is stored key by key.

    class Accounts:
        def __init__(self) -> None:
            self.balances: raycons.Map[str, int] = raycons.Map()

        def deposit(self, who: str, amount: int) -> int:
            self.balances[who] = self.balances.get(who, 0) + amount
            return self.balances[who]

A call reads and writes only the entries that it uses, however large the map is. If it changes a
value that it got from a map, the change is stored when the call ends. A later call must get the
value again.

Rules of this file
- A `Map` holds only a name and a length. The process has one durable actor, and one `MapCache` with
  the entries of all its maps.
- The cache keeps uncommitted changes, so that later calls see them.
"""

import copy
import secrets
import threading
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Mapping, MutableMapping
from typing import Any, Protocol

import msgspec

from raycons.errors import BadArgument, RayconsError
from raycons.features.durable_actors.codec import FIXED, StateCodec, is_pickling_state

Changes = dict[bytes, bytes | None]  # new values by the stored key of the entry; None: deleted

_DELETED = object()
_CACHED = 100_000  # entries
_CACHED_BYTES = 16 << 20
_MAX_NUMBER = 100  # bytes


class EntryReader(Protocol):
    """Reads committed entries."""

    def get(self, stored_key: bytes) -> bytes | None:
        """The value at a stored key."""

    def after(self, stored_key: bytes, within: bytes) -> tuple[list[tuple[bytes, bytes]], bool]:
        """The next entries after `stored_key` with the prefix `within`, and whether there are
        more.
        """


class MapCache:
    """The entries of all maps of the actor, as far as calls have used them."""

    def __init__(self, entries: EntryReader, max_value_bytes: int) -> None:
        self.codec = StateCodec()  # until the actor sets its own
        self._entries = entries
        self._max_value_bytes = max_value_bytes
        self._touched: dict[bytes, Any] = {}  # the values that this call has used, as objects
        # The stored form of the values, as the last call left them.
        self._known: OrderedDict[bytes, bytes | None] = OrderedDict()
        self._known_bytes = 0
        self._uncommitted: dict[bytes, int] = {}  # stored key -> its number of unfinished commits
        self.cleared: list[str] = []  # maps that this call has cleared
        self._whole: set[bytes] = set()  # maps of which all entries are known

    def add_map(self, name: str) -> None:
        self._whole.add(name.encode())

    def get(self, stored_key: bytes) -> Any:
        """The value at a stored key, or `_DELETED`."""
        if stored_key in self._touched:
            return self._touched[stored_key]
        data = self._load(stored_key)
        value = _DELETED if data is None else self.codec.loads(data)
        if type(value) not in FIXED:
            self._touched[stored_key] = value
        return value

    def set(self, stored_key: bytes, value: Any) -> None:
        """Set the value at a stored key; `_DELETED` deletes it."""
        self._touched[stored_key] = value

    def has(self, stored_key: bytes) -> bool:
        if stored_key in self._touched:
            return self._touched[stored_key] is not _DELETED
        return self._load(stored_key) is not None

    def stored_keys(self, within: bytes) -> Iterator[bytes]:
        """The stored keys with this prefix and a value, in order; values may change meanwhile."""
        stored_key, more = within, True
        while more:
            page, more = self._entries.after(stored_key, within)
            for each, data in page:
                if each not in self._known:
                    self._cache_value(each, data)
            stored = {each for each, _ in page}
            ours = {
                each
                for each in (*self._touched, *self._uncommitted)
                if each.startswith(within)
                and stored_key < each
                and (not more or each <= page[-1][0])
            }
            for each in sorted(stored | ours):
                if each in self._touched or each in self._known:
                    present = self.has(each)
                else:
                    present = each in stored
                if present:
                    yield each
            if more:
                stored_key = page[-1][0]

    def _load(self, stored_key: bytes) -> bytes | None:
        if stored_key in self._known:
            self._known.move_to_end(stored_key)
            return self._known[stored_key]
        if stored_key.partition(b"/")[0] in self._whole:
            return None
        data = self._entries.get(stored_key)
        self._cache_value(stored_key, data)
        return data

    # --- the end of a call ------------------------------------------------------------------------

    def used_values(self) -> dict[bytes, Any]:
        """The values that this call has read or set."""
        return {key: value for key, value in self._touched.items() if value is not _DELETED}

    def changes(self) -> Changes:
        """The changes of this call. Raises BadArgument for a value that cannot be stored."""
        changed: Changes = {}
        for stored_key, value in self._touched.items():
            stored = self._load(stored_key)
            data = None if value is _DELETED else self._encode(stored_key, value, stored)
            if data != stored:
                changed[stored_key] = data
        return changed

    def accept_changes(self, changes: Changes) -> None:
        """The call has ended, and its changes will be committed."""
        for stored_key, data in changes.items():
            self._uncommitted[stored_key] = self._uncommitted.get(stored_key, 0) + 1
            self._cache_value(stored_key, data)
        self.drop_loaded()

    def undo_changes(self) -> bool:
        """Undo the changes of a failed call; returns whether there were any."""
        try:
            changed = bool(self.cleared or self.changes())
        except RayconsError:  # there are changes, and they cannot be stored
            changed = True
        self.drop_loaded()
        return changed

    def drop_loaded(self) -> None:
        """Drop what the call has used; the next one loads its own values."""
        self._touched.clear()
        self.cleared.clear()
        restored.clear()  # only the start needs it, but each trial load adds to it

    def committed(self, changes: Iterable[bytes]) -> None:
        """These changes are stored."""
        for stored_key in changes:
            self._uncommitted[stored_key] -= 1
            if not self._uncommitted[stored_key]:
                del self._uncommitted[stored_key]

    def _cache_value(self, stored_key: bytes, data: bytes | None) -> None:
        self._known_bytes += len(data or b"") - len(self._known.pop(stored_key, None) or b"")
        self._known[stored_key] = data
        while len(self._known) > _CACHED or self._known_bytes > _CACHED_BYTES:
            oldest, held = next(iter(self._known.items()))
            if oldest in self._uncommitted:
                return  # it must stay until it is committed; until then, exceed the limits
            del self._known[oldest]
            self._whole.discard(oldest.partition(b"/")[0])
            self._known_bytes -= len(held or b"")

    def _encode(self, stored_key: bytes, value: Any, stored: bytes | None) -> bytes:
        key = key_at(stored_key)
        _pickling.into_map = True
        try:
            data = self.codec.dumps_checked(value, stored)
        except Exception as error:
            raise BadArgument(
                f"the value of {key!r} in a Map cannot be stored ({error}); nothing was changed"
            ) from error
        finally:
            _pickling.into_map = False
        if len(data) > self._max_value_bytes:
            raise BadArgument(
                f"the value of {key!r} in a Map has {len(data)} bytes; at most "
                f"{self._max_value_bytes} are allowed, and nothing was changed"
            )
        return data


_cache: MapCache | None = None


def install_cache(cache: MapCache) -> None:
    """Use this cache for all maps of this process."""
    global _cache
    _cache = cache


class Map[K, V](MutableMapping[K, V]):
    """A dictionary for a durable actor's state that scales to any number of keys.

    Keys are strings, bytes, integers, or tuples of these. Iteration is in sorted order, except for
    tuples: those of one length with the same first elements are adjacent, but shorter elements come
    first. Use `sorted` for them.

    A map that leaves its actor, as a result, an argument or a pickle, becomes a dict.
    """

    __slots__ = ("_length", "_name")

    def __init__(self, items: Mapping[K, V] | Iterable[tuple[K, V]] = ()) -> None:
        self._begin()
        if items:
            self.update(items)

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the map's name and length for a field, and its entries for any other use."""
        if getattr(_pickling, "into_map", False):  # a restart would not find its entries
            raise BadArgument("a Map cannot hold another: use tuples as keys, such as (user, day)")
        if _cache is None or is_pickling_state():
            return _stored, (self._name, self._length)
        if not self._length:  # it may be the first value of another actor's field
            return _stored, (_new_name(), 0)
        return dict, (), None, None, iter(self.items())

    def __copy__(self) -> Map[K, V]:
        return Map(self)

    def __deepcopy__(self, memo: dict[int, Any]) -> Map[K, V]:
        return Map(copy.deepcopy(dict(self), memo))

    def __getitem__(self, key: K) -> V:
        value = _current_cache().get(self._stored_key(key))
        if value is _DELETED:
            raise KeyError(key)
        return value  # type: ignore[no-any-return]

    def __setitem__(self, key: K, value: V) -> None:
        cache, stored_key = _current_cache(), self._stored_key(key)
        self._length += not cache.has(stored_key)
        cache.set(stored_key, value)

    def __delitem__(self, key: K) -> None:
        cache, stored_key = _current_cache(), self._stored_key(key)
        if not cache.has(stored_key):
            raise KeyError(key)
        self._length -= 1
        cache.set(stored_key, _DELETED)

    def __contains__(self, key: object) -> bool:
        return _current_cache().has(self._stored_key(key))

    def __iter__(self) -> Iterator[K]:
        if _cache is None and not self._length:
            return  # an empty map stays one when it leaves its actor
        for stored_key in _current_cache().stored_keys(self._name.encode() + b"/"):
            yield key_at(stored_key)

    def __len__(self) -> int:
        return self._length

    def __repr__(self) -> str:
        return f"<Map with {self._length} entries>"

    def clear(self) -> None:
        """Delete all entries, which is as fast as deleting one."""
        _current_cache().cleared.append(self._name)
        self._begin()

    def _begin(self) -> None:
        self._name = _new_name()
        self._length = 0
        if _cache is not None:
            _cache.add_map(self._name)

    def _stored_key(self, key: object) -> bytes:
        return self._name.encode() + b"/" + encode_key(key)


_ELSEWHERE = (
    "a Map works only inside its durable actor: return the values, or dict(...) of a small map"
)


def _new_name() -> str:
    return secrets.token_hex(6)


def _current_cache() -> MapCache:
    if _cache is None:
        raise BadArgument(_ELSEWHERE)
    return _cache


restored: set[str] = set()  # the maps in loaded fields
_pickling = threading.local()


def _stored(name: str, length: int) -> Map[Any, Any]:
    if is_pickling_state():
        restored.add(name)
    made: Map[Any, Any] = Map.__new__(Map)
    made._name, made._length = name, length
    return made


def encode_key(key: object) -> bytes:
    """Encode the key as bytes, which have the same order unless it is a tuple.

    >>> sorted([300, -1, 2, -300], key=encode_key)
    [-300, -1, 2, 300]
    """
    match key:
        case str():
            return b"s" + key.encode("utf-8", "surrogateescape")
        case bytes():
            return b"b" + key
        case int() if type(key) is int:
            size = (key.bit_length() + 7) // 8
            if size <= _MAX_NUMBER:
                # Longer numbers come later if positive, and earlier if negative.
                if key < 0:
                    return b"i" + bytes([128 - size]) + (key + (1 << 8 * size)).to_bytes(size)
                return b"i" + bytes([128 + size]) + key.to_bytes(size)
        case tuple():
            parts: bytes = msgspec.msgpack.encode([encode_key(each) for each in key])
            return b"t" + parts
    raise BadArgument(
        f"the key {key!r} of a Map is not a string, bytes, an integer, or a tuple of these"
    )


def decode_key(data: bytes) -> Any:
    """Decode a key.

    >>> decode_key(encode_key(("a", b"b", (-70000, 0))))
    ('a', b'b', (-70000, 0))
    """
    kind, rest = data[:1], data[1:]
    match kind:
        case b"s":
            return rest.decode("utf-8", "surrogateescape")
        case b"b":
            return bytes(rest)
        case b"i":
            number = int.from_bytes(rest[1:])
            return number if rest[0] >= 128 else number - (1 << 8 * (128 - rest[0]))
        case _:
            return tuple(map(decode_key, msgspec.msgpack.decode(rest, type=list[bytes])))


def is_entry_of(entries: Map[Any, Any], stored_key: bytes) -> bool:
    """Whether a stored key belongs to this map."""
    return stored_key.partition(b"/")[0] == entries._name.encode()


def key_at(stored_key: bytes) -> Any:
    """The user's key of an entry."""
    return decode_key(stored_key.partition(b"/")[2])
