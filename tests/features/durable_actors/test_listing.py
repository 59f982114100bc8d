"""Listings of durable actors, and of their maps, take bounded work."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from raycons.features.durable_actors import storage


class GrowingKv:
    """Gains an actor with a later name after each read of a range."""

    def __init__(self, *names: str) -> None:
        self.keys = [storage.actor_prefix(name) + b"head" for name in names]

    def range(self, *, prefix: bytes = b"", start: bytes = b"", end: bytes = b"", **_: Any) -> Any:
        assert len(self.keys) < 20, "the listing chases new actors"
        found = self.keys[-1:] if prefix else [key for key in self.keys if start <= key < end][:1]
        self.keys.append(storage.actor_prefix(f"new-{len(self.keys):02}") + b"head")
        return [SimpleNamespace(key=key) for key in found]

    def get_entry(self, key: bytes) -> bytes:
        return key


@pytest.mark.parametrize("names", [[], ["a", "b"]])
def test_only_the_actors_that_existed_are_listed(
    monkeypatch: pytest.MonkeyPatch, names: list[str]
) -> None:
    monkeypatch.setattr(storage, "_decode_metadata", lambda entry: entry)
    kv: Any = GrowingKv(*names)
    assert [*storage.list_metadata(kv)] == names


def test_maps_are_listed_without_counting_their_entries() -> None:
    prefix = storage.actor_prefix("a")
    keys = [prefix + rest for rest in (b"head", b"maps/m/1", b"maps/m/2", b"maps/n/1", b"outcomes")]

    async def first(*, start: bytes, end: bytes, limit: int, counted: bool = True, **_: Any) -> Any:
        assert not counted, "each start of the actor would count all entries, once for each map"
        return [SimpleNamespace(key=key) for key in keys if start <= key < end][:limit]

    kv: Any = SimpleNamespace(range=first)
    assert asyncio.run(storage.ActorStorage(kv, "a").maps()) == ["m", "n"]
