"""The results of the key-value handles."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NoReturn, overload

Key = str | bytes  # a str stands for its UTF-8 bytes


@dataclass(frozen=True, slots=True)
class Entry[V]:
    """One key, as it is now or was at the requested revision."""

    key: bytes
    value: V | None  # None only if values were not requested
    create_revision: int  # of the put that created the key
    mod_revision: int  # of its last put
    version: int  # 1 after the first put, one more with each

    @property
    def name(self) -> str:
        """The key as text; bytes that are not UTF-8 are shown as backslash escapes."""
        return self.key.decode("utf-8", "backslashreplace")


class UnreadableEntry[V](Entry[V]):
    """An entry whose value the codec could not decode; reading `value` raises the codec's error."""

    __slots__ = ("_error",)
    _error: Exception

    def __init__(
        self, key: bytes, error: Exception, create_revision: int, mod_revision: int, version: int
    ) -> None:
        object.__setattr__(self, "key", key)
        object.__setattr__(self, "_error", error)
        object.__setattr__(self, "create_revision", create_revision)
        object.__setattr__(self, "mod_revision", mod_revision)
        object.__setattr__(self, "version", version)

    @property
    def value(self) -> NoReturn:
        """Raise the codec's error."""
        raise self._error

    def __repr__(self) -> str:
        return f"<Entry {self.key!r} of revision {self.mod_revision}: {self._error}>"


class _LazyCount:
    """A result whose `count` is determined when it is first read."""

    __slots__ = ("__weakref__", "_count_all")

    def __getattr__(self, name: str) -> Any:  # only for attributes that are not set
        if name != "count":
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")
        count = self._count_all()
        object.__setattr__(self, "count", count)
        return count


@dataclass(frozen=True, slots=True)
class Entries[V](_LazyCount):
    """The entries of a range, in key order, or in reverse if requested."""

    entries: tuple[Entry[V], ...]
    revision: int  # the store's revision when it was read; use it to read more of the same state
    count: int  # the number of entries in the range, regardless of the limit
    more: bool  # whether the limit left some out
    # Stale and session reads: the time since the member had news from a leader; with `max_lag`: the
    # age of the result.
    lag_s: float = 0.0

    @classmethod
    def counted_later(
        cls,
        entries: tuple[Entry[V], ...],
        revision: int,
        lag_s: float,
        count_all: Callable[[], int],
    ) -> Entries[V]:
        """The first entries of a longer range; `count_all` returns the `count` if it is needed."""
        page = object.__new__(cls)
        fields = {"entries": entries, "revision": revision, "more": True, "lag_s": lag_s}
        for name, value in (*fields.items(), ("_count_all", count_all)):
            object.__setattr__(page, name, value)
        return page

    @overload
    def __getitem__(self, index: int) -> Entry[V]: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[Entry[V]]: ...
    def __getitem__(self, index: int | slice) -> Entry[V] | Sequence[Entry[V]]:
        return self.entries[index]

    def __len__(self) -> int:
        return len(self.entries)

    def __iter__(self) -> Iterator[Entry[V]]:
        return iter(self.entries)


@dataclass(frozen=True, slots=True)
class Outcome[V]:
    """The result of a transaction."""

    succeeded: bool  # True: all conditions held, and `then` was carried out; False: `otherwise` was
    revision: int  # the store's revision after the transaction
    # One for each operation of the branch. For a put or append: its revision; for a delete: the
    # number of removed keys; for a get: an Entry or None; for a range: its Entries.
    results: tuple[int | Entry[V] | Entries[V] | None, ...] = field(default=())
