"""`Map` against a dict: with changes that are committed later, or taken back."""

import copy
from collections import deque
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from raycons.errors import BadArgument
from raycons.features.durable_actors import maps
from raycons.features.durable_actors.maps import Changes, Map, MapCache, decode_key, encode_key

PAGE = 3
SOME = (1, 2, -3, 300, "a", "b/c", b"a", ("a", 1))


class Committed:
    """What is stored, in pages of three."""

    def __init__(self) -> None:
        self.stored: dict[bytes, bytes] = {}
        self.reads = 0

    def get(self, place: bytes) -> bytes | None:
        self.reads += 1
        return self.stored.get(place)

    def after(self, place: bytes, within: bytes) -> tuple[list[tuple[bytes, bytes]], bool]:
        found = [
            (each, data)
            for each, data in sorted(self.stored.items())
            if each.startswith(within) and each > place
        ]
        return found[:PAGE], len(found) > PAGE

    def commit(self, changes: Changes) -> None:
        for place, data in changes.items():
            if data is None:
                del self.stored[place]
            else:
                self.stored[place] = data


class Actor:
    """Runs calls on a map, and commits them later."""

    def __init__(self) -> None:
        self.disk = Committed()
        self.cache = MapCache(self.disk, max_value_bytes=1000)
        maps.install_cache(self.cache)
        self.map: Map[Any, Any] = Map()
        self.under_way: deque[Changes] = deque()

    def end_call(self) -> Changes:
        changes = self.cache.changes()
        self.cache.accept_changes(changes)
        self.under_way.append(changes)
        return changes

    def commit(self) -> None:
        while self.under_way:
            changes = self.under_way.popleft()
            self.disk.commit(changes)
            self.cache.committed(changes)


def test_a_call_costs_what_it_touches() -> None:
    actor = Actor()
    for number in range(1000):
        actor.map[number] = [number]
    actor.end_call()
    actor.commit()
    assert actor.disk.reads == 0
    actor.cache = MapCache(actor.disk, max_value_bytes=1000)
    maps.install_cache(actor.cache)
    restored = actor.cache.codec.loads(actor.cache.codec.dumps(actor.map))
    assert len(restored) == 1000
    restored[7].append("more")
    assert 2000 not in restored
    assert len(actor.end_call()) == 1
    assert actor.disk.reads == 2


def test_keys_are_sorted_and_tuples_are_grouped_by_their_first_elements() -> None:
    tuples = [("ed", 2), ("ed", 300), ("bob", 1), ("alice", 1), ("alice", 2)]
    for keys in ["alice", "bob", "ed"], [b"alice", b"ed"], [-300, -1, 2, 300], tuples:
        actor = Actor()
        actor.map.update(dict.fromkeys(reversed(keys)))
        actor.end_call()
        actor.commit()
        assert list(actor.map) == keys


def test_a_copy_has_entries_of_its_own() -> None:
    actor = Actor()
    actor.map["a"] = [1]
    deep, shallow = copy.deepcopy(actor.map), copy.copy(actor.map)
    actor.map["a"].append(2)
    actor.map["b"] = [3]
    assert (dict(deep), dict(shallow)) == ({"a": [1]}, {"a": [1, 2]})


def test_what_a_map_cannot_store_is_named() -> None:
    actor = Actor()
    with pytest.raises(BadArgument, match=r"the key 1\.5 of a Map"):
        actor.map[1.5] = 1
    actor.map["large"] = bytes(2000)
    with pytest.raises(BadArgument, match="value of 'large' in a Map has 20"):
        actor.cache.changes()
    actor.map["large"] = (each for each in "generator")
    with pytest.raises(BadArgument, match="value of 'large' in a Map cannot be stored"):
        actor.cache.changes()
    actor.map["large"] = [Map()]
    with pytest.raises(BadArgument, match=r"'large' in a Map cannot .* use tuples as keys"):
        actor.cache.changes()


def test_a_map_is_of_no_use_elsewhere(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(maps, "_cache", None)
    with pytest.raises(BadArgument, match="works only inside its durable actor"):
        Map({"a": 1})


keys = st.recursive(
    st.text(max_size=3) | st.binary(max_size=3) | st.integers(),
    lambda inner: st.tuples(inner, inner),
    max_leaves=4,
)


class LikeADict(RuleBasedStateMachine):
    """Random calls, commits and restarts."""

    @initialize()
    def begin(self) -> None:
        self.actor = Actor()
        self.model: dict[Any, Any] = {}

    @rule(key=st.sampled_from(SOME), value=st.integers(0, 3) | st.lists(st.integers(0, 3)))
    def put(self, key: Any, value: Any) -> None:
        self.actor.map[key] = value
        self.model[key] = value if isinstance(value, int) else list(value)

    @rule(key=st.sampled_from(SOME))
    def change_inside(self, key: Any) -> None:
        if isinstance(self.model.get(key), list):
            self.actor.map[key].append(9)
            self.model[key].append(9)

    @rule(key=st.sampled_from(SOME))
    def remove(self, key: Any) -> None:
        assert self.actor.map.pop(key, None) == self.model.pop(key, None)

    @rule()
    def end_call(self) -> None:
        self.actor.end_call()

    @rule()
    def take_back(self) -> None:
        before = self.actor.cache.codec.dumps(self.actor.map)
        saved = dict(self.model)
        self.actor.end_call()
        self.actor.map["b/c"] = [1]
        self.actor.map.pop(1, None)
        self.actor.cache.drop_loaded()
        self.actor.map = self.actor.cache.codec.loads(before)
        assert dict(self.actor.map) == saved

    @rule()
    def commit(self) -> None:
        self.actor.end_call()
        self.actor.commit()

    @rule()
    def restart(self) -> None:
        self.commit()
        self.actor.cache = MapCache(self.actor.disk, max_value_bytes=1000)
        maps.install_cache(self.actor.cache)

    @invariant()
    def they_are_equal(self) -> None:
        if hasattr(self, "model"):
            assert len(self.actor.map) == len(self.model)
            assert dict(self.actor.map) == self.model


TestLikeADict = pytest.mark.slow(LikeADict.TestCase)
TestLikeADict.settings = settings(max_examples=60, stateful_step_count=30, deadline=None)


@pytest.mark.slow
@given(keys)
def test_keys_come_back(key: Any) -> None:
    assert decode_key(encode_key(key)) == key


@given(st.integers(), st.integers())
def test_numbers_keep_their_order(one: int, other: int) -> None:
    assert (one < other) == (encode_key(one) < encode_key(other))
