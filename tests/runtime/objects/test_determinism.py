"""The clock, random numbers, globals and queries of a replicated class."""

import collections
import dataclasses
import functools
import itertools
import logging
import os
import pickle
import random
import secrets
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from time import monotonic
from typing import Any
from unittest import mock

import numpy as np
import pydantic
import pytest

import raycons
from raycons.runtime.objects.determinism import mutations, substitutes
from raycons.runtime.objects.process.host import Host
from raycons.runtime.stamps import make_stamp
from raycons.runtime.state_machines.kv.objects import WRITES, AwaitCondition, Query

from .group import Group, call_of, encode

pytestmark = pytest.mark.slow

DATE_S = 1_800_000_000  # 2027-01-15, 08:00 UTC
REAL_TIME, REAL_URANDOM = time.time, os.urandom

count = 0
connection: Any = None
is_connected = False
memo: dict[int, int] = {}


@functools.cache
def square(number: int) -> int:
    return number * number


def draw_for_a_cache() -> None:
    uuid.uuid4(), random.random(), time.time()


class Unloadable(Exception):
    def __init__(self, first: int, second: int) -> None:
        super().__init__(first + second)


class Shop:
    def __init__(self) -> None:
        self.kept: Any = None
        self.began = monotonic()
        self.balances: dict[str, int] = collections.defaultdict(int)

    def run(self, function: Callable[[Any], Any]) -> Any:
        return function(self)

    def keep(self, function: Callable[[], Any]) -> Any:
        self.kept = function()
        return self.kept

    def next(self) -> int:
        global count
        count += 1
        self.kept = lambda: count
        return count

    def connect(self, make: Callable[[], Any]) -> tuple[bool, int]:
        global connection, is_connected, count
        connection, was_connected, is_connected, count = make(), is_connected, True, count + 1
        return was_connected, count

    @raycons.when(lambda self, who: self.balances[who])
    def spend(self, who: str) -> None: ...

    @raycons.query
    def read(self, function: Callable[[Any], Any]) -> Any:
        return function(self)

    @raycons.query
    def remember(self, number: int) -> int:
        return memo.setdefault(number, len(memo))

    @property
    def lazy(self) -> str:
        self.kept = self.kept or uuid.uuid4().hex
        return str(self.kept)


def at(group: Group, date_s: float, zone: bytes = b"") -> None:
    group.stamp = lambda: make_stamp(round(date_s * 1e6), os.urandom(16), zone)


def dated(date_s: float = DATE_S, zone: bytes = b"") -> Group:
    at(group := Group(None), date_s, zone)
    group.install(Shop)
    return group


# --- the date -------------------------------------------------------------------------------------


def test_the_date_is_the_leaders_and_never_goes_back() -> None:
    group = dated()
    at(group, DATE_S + 5)
    assert group.call("keep", time.time) == DATE_S + 5
    at(group, DATE_S - 100)
    group.time_us += 10_000_000
    group.snapshot()
    group.restart(0)
    assert group.call("keep", time.time) == pytest.approx(DATE_S + 10, abs=0.01)
    at(group, DATE_S + 11)
    first, second = group.commit(*[call_of("keep", time.time_ns)] * 2)
    assert (
        pickle.loads(first.value) + 1000
        == pickle.loads(second.value)
        == (DATE_S + 11) * 10**9 + 1000
    )


def test_local_times_are_those_of_the_leaders_zone() -> None:
    def local(_: Shop) -> Any:
        now = datetime.now()
        return str(now)[:16], now.timestamp() // 60, now.astimezone().tzname(), time.strftime("%H")

    before = time.tzname, os.environ.get("TZ")
    group = dated(zone=b"JST-9")
    assert group.call("run", local) == ("2027-01-15 17:00", DATE_S / 60, "JST", "17")
    assert (time.tzname, os.environ.get("TZ")) == before


def test_the_monotonic_clock_continues_from_the_constructor() -> None:
    assert 0 < Group(Shop).call("run", lambda shop: monotonic() - shop.began) < 60


def test_a_query_gets_the_present_date_and_fresh_values() -> None:
    group, host = dated(), Host()
    vars(host)["stamp"] = lambda: make_stamp((DATE_S + 6) * 10**6, REAL_URANDOM(16))
    group.restart(0, host)
    assert group.query("read", lambda _: datetime.now(UTC).timestamp()) == DATE_S + 6
    drawn = [ask("read", lambda _: uuid.uuid4()) for ask in (group.query, group.query, group.call)]
    assert len({*drawn}) == 3
    assert group.call("keep", time.time) < DATE_S + 1


def test_a_method_that_waits_for_the_clock_ends() -> None:
    def wait(_: Shop) -> float:
        began = time.monotonic()
        time.sleep(0.002)
        while time.monotonic() < began + 0.003:
            pass
        return time.time()

    group = dated()
    assert DATE_S + 0.003 < group.call("run", wait) < group.call("keep", time.time)


def test_a_measured_duration_is_not_zero() -> None:
    assert 0 < dated().call("keep", lambda: -time.perf_counter() + time.perf_counter()) < 1e-3


def test_a_restore_runs_at_the_date_of_its_snapshot() -> None:
    class Expiring:
        def __init__(self) -> None:
            self.until = time.monotonic() + 1

        def __setstate__(self, state: dict[str, float]) -> None:
            self.until = state["until"] * (time.monotonic() < state["until"])

    group = dated(REAL_TIME() - 1000)
    group.call("run", lambda shop: setattr(shop, "kept", Expiring()))
    group.idle()
    group.restart(1)
    assert group.objects[1].kept.until == group.objects[0].kept.until


def test_other_threads_and_log_lines_keep_the_real_clock() -> None:
    def look(_: Shop) -> list[float]:
        found = [time.time(), logging.makeLogRecord({}).created]
        thread = threading.Thread(target=lambda: found.append(time.time()))
        thread.start()
        thread.join()
        return found

    group = Group(None, members=1)
    at(group, 1000)
    group.install(Shop)
    own, *others = group.call("run", look)
    assert (round(own), others) == (1000, [pytest.approx(REAL_TIME(), abs=60)] * 2)
    assert time.time is REAL_TIME
    assert pickle.loads(pickle.dumps(datetime.now)) == datetime.now


# --- random numbers -------------------------------------------------------------------------------


def test_a_function_that_draws_on_one_member_shifts_no_other_value() -> None:
    def draw(shop: Shop) -> Any:
        if shop.kept:
            draw_for_a_cache()
        return uuid.uuid4(), random.random(), time.time()

    group = Group(Shop)
    group.objects[1].kept = True
    command = group.append(encode([call_of("run", draw)]))
    assert len({machine.apply(command) for machine in group.machines}) == 1


def test_two_clusters_from_one_backup_issue_different_tokens() -> None:
    def tokens() -> list[Any]:
        return [uuid.uuid4(), secrets.token_hex(), random.random(), np.random.rand()]

    first, second = (Group(Shop).call("keep", tokens) for _ in "12")  # with the same ids and seed
    assert len({*first, *second}) == 8


@pytest.mark.parametrize(
    ("module", "make"), [(random, random.Random), (np.random, np.random.RandomState)]
)
def test_a_seeded_generator_continues_in_later_calls(module: Any, make: Any) -> None:
    group, expected = Group(Shop), make(5)
    group.call("run", lambda _: module.seed(5))
    for _ in range(2):
        assert group.query("read", lambda _: module.random()) == group.call("keep", module.random)
        assert group.objects[1].kept == expected.random()
        group.snapshot()
        group.restart(0)
    group.install(Shop, 1)
    assert group.call("keep", module.random) == expected.random()


def test_ids_of_version_7_rise() -> None:
    group = dated()
    ids = [it for _ in "12" for it in group.call("keep", lambda: [uuid.uuid7() for _ in "123"])]
    assert (ids, ids[0].time // 1000) == (sorted(ids), DATE_S)


# --- globals --------------------------------------------------------------------------------------


def test_a_stored_lambda_keeps_reading_the_global() -> None:
    group = Group(Shop)
    group.call("next")
    group.snapshot()
    group.restart(1)
    group.call("run", lambda shop: type(shop).next.__globals__.update(count=7))
    assert ([each.kept() for each in group.objects], count) == ([7, 7], 0)


@pytest.mark.parametrize("make", [threading.Lock, lambda: Unloadable(1, 2)])
def test_a_global_that_cannot_be_stored_stays_local_with_its_flag(make: Callable[[], Any]) -> None:
    group = Group(Shop, members=1)
    assert [group.call("connect", make) for _ in "12"] == [(False, 1), (True, 2)]
    group.idle()
    assert not group.describe().notices
    group.restart(0)
    assert group.call("connect", make) == (False, 3)


COUNTERS = """
import dataclasses, functools

def counter(count):
    def step():
        nonlocal count
        count += 1
        return count
    return step

def memo(function, known=None):
    known = {{}}
    return lambda key: known.setdefault(key, function(key))

@dataclasses.dataclass(frozen=True)
class Tariff:
    cents: int
    @functools.cached_property
    def price(self): return self.cents / 100

next_order, next_user = counter(100), counter(9000)
fee, TARIFF = memo(lambda n: n * {0}), Tariff({0})

class Shop:
    {1}
    def step(self): return next_order(), next_user(), fee(1), TARIFF.price
"""


def test_an_upgrade_keeps_counters_in_closures_but_no_caches() -> None:
    def load(*parts: Any) -> Any:
        exec(COUNTERS.format(*parts), names := {"__name__": "program"})
        return names["Shop"]

    group = Group(load(1, ""))
    assert group.call("step") == (101, 9001, 1, 0.01)
    group.install(load(2, "def guest(self): return next_user()"), 1)
    assert group.call("step") == (102, 9002, 2, 0.02)


# --- queries --------------------------------------------------------------------------------------


class Node:
    __slots__ = ("hits", "recent")

    def __init__(self) -> None:
        self.hits, self.recent = 0, collections.OrderedDict.fromkeys(range(1000))


def writes(group: Group, method: str, *arguments: Any) -> bool:
    return bool(group.ask(Query(method, group.arguments(method, arguments))).value == WRITES)


@pytest.mark.parametrize(
    "change",
    [
        lambda shop: shop.balances["ann"],
        lambda shop: setattr(shop, "began", 1.5),
        lambda shop: setattr(shop, "new", 1),
        lambda shop: setattr(shop.kept[0], "hits", 1),
        lambda shop: shop.kept[0].recent.move_to_end(500),
        lambda shop: shop.kept.append(1) or 1 / 0,
        lambda shop: shop.kept[1].random(),
        lambda shop: shop.kept[2].random(),
        lambda shop: shop.kept[3].fill(1),
    ],
)
def test_a_query_that_changes_the_object_leaves_no_trace(change: Callable[[Shop], Any]) -> None:
    group = Group(Shop)
    group.call(
        "run",
        lambda shop: setattr(
            shop, "kept", [Node(), random.Random(), np.random.default_rng(), np.zeros(3)]
        ),
    )
    assert not writes(group, "read", lambda shop: (square(3), [*shop.kept[0].recent], shop.began))
    assert writes(group, "read", change)
    assert "read" in group.describe().info.methods  # type: ignore[union-attr]
    group.call("run", lambda shop: None)
    group.idle()
    assert group.machines[1].comparison.compared > 0
    assert group.divergence() == ""


@pytest.mark.parametrize("has_library", [False, True])
def test_each_query_is_checked_if_the_members_do_not_compare_a_field(has_library: bool) -> None:
    group, host = Group(Shop), Host()
    vars(host)["now"] = itertools.count(step=0.1).__next__  # each check seems slow
    group.restart(0, host)
    group.call(
        "run", lambda shop: setattr(shop, "kept", [Node(), has_library and pytest.approx(1)])
    )
    for _ in range(3):
        assert not writes(group, "read", lambda shop: None)
    assert writes(group, "read", lambda shop: setattr(shop.kept[0], "hits", 1)) == has_library


def test_a_lazy_property_and_a_global_cache_go_through_the_log() -> None:
    group = Group(Shop)
    assert group.query("lazy") == group.query("lazy", member=1) == group.objects[0].kept
    assert "lazy" in group.describe().cached_properties
    assert [group.query("remember", n, member=n % 2) for n in (4, 5, 5, 4)] == [0, 1, 1, 0]
    group.install(Shop, 1)
    assert "lazy" in group.describe().properties


@pytest.fixture
def watched_defaultdicts() -> Iterator[None]:
    real = collections.defaultdict.__missing__
    mutations.watch_defaultdicts()
    yield
    substitutes.set_builtin_attribute(collections.defaultdict, "__missing__", real)


def deep(shop: Shop) -> None:
    shop.kept = [[0] for _ in range(300)] + [collections.defaultdict(list)]


@pytest.mark.usefixtures("watched_defaultdicts")
def test_a_member_notices_a_defaultdict_at_any_depth() -> None:
    def grouped(_: Shop) -> int:
        groups: Any = collections.defaultdict(lambda: collections.defaultdict(int))
        groups["a"]["b"] += 1
        return len(groups)

    group = Group(Shop)
    group.call("run", deep)
    assert not writes(group, "read", grouped)
    assert writes(group, "read", lambda shop: shop.kept[-1]["a"])


def test_a_change_that_slips_through_is_undone_at_the_next_snapshot() -> None:
    group = Group(Shop)
    group.call("run", deep)
    group.idle()
    assert not writes(group, "read", lambda shop: shop.kept[-2].append(1))
    group.idle()
    assert writes(group, "read", len)
    assert (group.objects[0].kept[-2], group.divergence()) == ([0], "")


def test_a_condition_that_adds_a_key_leaves_no_trace() -> None:
    group = Group(Shop)
    leader = group.machines[0]
    leader.long_poll(1, encode([AwaitCondition(7, "spend", call_of("spend", "ann").arguments)]))
    leader.check_waiters(0.0)
    assert leader.woken_tickets() == [1]
    assert group.query("read", lambda shop: len(shop.balances)) == 0


# --- FakeClock ------------------------------------------------------------------------------------


@dataclasses.dataclass
class Session:
    id: uuid.UUID = dataclasses.field(default_factory=uuid.uuid4)
    at: float = dataclasses.field(default_factory=time.time)
    tags: set[int] = dataclasses.field(default_factory=set)


class Login(pydantic.BaseModel):
    on: datetime = pydantic.Field(default_factory=datetime.now)


class Sessions:
    def __init__(self) -> None:
        self.began, self.free = monotonic(), {"c", "a", "b"}
        self.clock = time.monotonic
        self.users: dict[str, set[int]] = collections.defaultdict(set)

    def open(self) -> Any:
        session, own = Session(), set[int]()
        for each in session.tags, self.users["ann"], own:
            each.update([3, 1, 2])
        return self.free.pop(), [*session.tags], [*self.users["ann"]], [*own]

    def look(self) -> Any:
        return Session().at, Login().on.timestamp(), monotonic() - self.began, self.clock()

    def draw(self) -> Any:
        return Session().id, random.random()


def test_a_fake_clock_follows_the_rules_of_a_cluster() -> None:
    drawn = []
    for seed in (1, 1, 2):
        with raycons.FakeClock(sessions := Sessions(), seed=seed) as clock:
            opened, before = sessions.open(), sessions.look()
            clock.advance(3600)
            passed = [new - old for old, new in zip(before, sessions.look(), strict=True)]
            drawn += sessions.draw() + sessions.draw()
        assert (opened, passed) == (Group(Sessions).call("open"), pytest.approx([3600] * 4))
    assert (drawn[:4], len({*drawn})) == (drawn[4:8], 8)
    assert sessions.look()[:2] == (pytest.approx(REAL_TIME(), abs=60),) * 2
    assert (type(Session().tags), "set" in globals()) == (set, False)


def test_a_fake_clock_leaves_the_mocks_of_a_test_in_place() -> None:
    with (
        mock.patch("random.random", return_value=0.5),
        mock.patch("time.time", return_value=7.0),
        raycons.FakeClock(sessions := Sessions()),
    ):
        assert (sessions.draw()[1], time.time()) == (0.5, 7.0)
    assert time.time is REAL_TIME
