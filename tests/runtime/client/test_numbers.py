"""Every count and time that a handle takes may be a number of any type, with the same effect.

The arguments of `start` are in `test_start_numbers`, and each `timeout` is in `test_timeouts`.
"""

import inspect
import re
from annotationlib import Format, get_annotations
from collections.abc import Callable
from decimal import Decimal
from fractions import Fraction
from typing import Any

import numpy as np
import pytest

from raycons.features.api.blocking import Cluster
from raycons.features.kv.transactions import Steps
from raycons.features.rate_limits.handles import AsyncReservation
from raycons.runtime.state_machines.contract import VERSION
from tests.features.api.test_deadlines import HANDLES
from tests.features.api.test_dropped_handles import handle_on
from tests.runtime.client import cluster as fakes

Number = Callable[[int], Any]


def entered(block: Any) -> bool:
    with block:
        return True


def reserved(cluster: Cluster, n: Number) -> str:
    reservation = cluster.limiter("b", 9).reserve(n(5))
    reservation.correct(n(2))
    return repr(reservation)


def set_aside(cluster: Cluster) -> int:
    queue = cluster.queue("aside", attempts=1)
    ticket = queue.put(1)
    queue.take().give_back()
    return ticket.id


# By the method, in an order in which they work. Each passes `n(...)` for all of its numbers.
CALLS: dict[str, Callable[[Cluster, Number], object]] = {
    "Kv.put": lambda c, n: [c.kv().put(key, b"1", ttl=n(60)) for key in "abc"],
    "Kv.add": lambda c, n: c.kv().add("a", n(2), ttl=n(60)),
    "Kv.append": lambda c, n: c.kv().append("a", b"1", ttl=n(60)),
    "Kv.compare_and_swap": lambda c, n: c.kv().compare_and_swap(
        "d", expect=None, value=b"", ttl=n(60)
    ),
    "Kv.get": lambda c, n: c.kv().get("a", revision=n(1), max_lag=n(1)),
    "Kv.get_entry": lambda c, n: c.kv().get_entry("a", revision=n(1), max_lag=n(1)),
    "Kv.range": lambda c, n: [*c.kv().range(limit=n(2), revision=n(3), max_lag=n(1))],
    "Kv.scan": lambda c, n: [*c.kv().scan(page=n(2), revision=n(3), max_lag=n(1))],
    "Kv.watch": lambda c, n: c.kv().watch(after=n(2), timeout=n(1)).revision,
    "Kv.compact": lambda c, n: c.kv().compact(n(2)),
    "Steps.range": lambda c, n: (
        (kv := c.kv())
        .txn()
        .when(kv.key("b").version == n(1), n(0) < kv.key("b").mod_revision)
        .then(kv.op.range(limit=n(1)))
        .commit()
        .succeeded
    ),
    "Cluster.lease": lambda c, n: entered(c.lease(n(10))),
    "Cluster.lock": lambda c, n: entered(c.lock("a", at_most=n(60))),
    "Cluster.rwlock": lambda c, n: entered(c.rwlock("a", at_most=n(60)).read()),
    "Cluster.semaphore": lambda c, n: entered(c.semaphore("a", n(2), at_most=n(60))),
    "Cluster.limiter": lambda c, n: repr(c.limiter("a", n(100), per=n(60), burst=n(10))),
    "Limiter.take": lambda c, n: c.limiter("a", 100).take(n(3)),
    "Limiter.reserve": reserved,
    "Reservation.correct": reserved,
    "Queue.put": lambda c, n: bool(c.queue("a").put(1, priority=n(1), after=n(0), expires=n(60))),
    "Queue.put_all": lambda c, n: bool(
        c.queue("a").put_all([2, 3, 4], priority=n(1), after=n(0), expires=n(60))
    ),
    "Queue.items": lambda c, n: [each.value for each in c.queue("a").items(limit=n(2))],
    "Queue.failed": lambda c, n: c.queue("a").failed(n(2), after=n(1)),
    "Queue.holders": lambda c, n: c.queue("a").holders(n(2)),
    "Cluster.queue_stats": lambda c, n: [each.name for each in c.queue_stats(limit=n(1)).queues],
    "Cluster.limit_stats": lambda c, n: [each.name for each in c.limit_stats(limit=n(0)).limits],
    "Cluster.schedules": lambda c, n: c.schedules(skip=n(1), limit=n(2)),
    "Cluster.locks": lambda c, n: c.locks("election/", limit=n(2)),
    "Cluster.queue": lambda c, n: (
        c.queue("a", attempts=n(2), at_most=n(60), keep=n(60)).take().done()
    ),
    "Queue.take_many": lambda c, n: c.queue("a").take_many(n(2)).done(),
    "Queue.work": lambda c, n: c.queue("idle").work(
        len, concurrency=n(2), batch_size=n(2), timeout=0
    ),
    "Queue.ticket": lambda c, n: c.queue("a").ticket(n(c.queue("a").put(5).id)).state(),
    "Queue.retry": lambda c, n: c.queue("aside").retry([n(set_aside(c))]),
    "Queue.discard": lambda c, n: c.queue("aside").discard([n(set_aside(c))]),
    "Queue.every": lambda c, n: c.queue("a").every(n(60), 1, priority=n(1), expires=n(60)),
}
# These need a Ray, and have tests of their own; or only raycons calls them.
ELSEWHERE = {
    *("Job.errors", "Job.error_groups", "Job.failed", "Job.retry"),
    "Job.running",
    "Cluster.map",
    "Cluster.map_batches",
    "Cluster.reduce_ticket",
    "Cluster.state_machine",
}


def results(n: Number) -> dict[str, str]:
    members = fakes.Cluster()
    members.version = VERSION
    found = {}
    with handle_on(members) as cluster:
        for name, call in CALLS.items():
            try:
                found[name] = repr(call(cluster, n))
            except Exception as error:  # noqa: BLE001 - so that the test shows all failures
                assert n is not int, name
                found[name] = repr(error)
    return found


@pytest.mark.slow
@pytest.mark.parametrize("kind", [np.int64, np.uint32, np.float32, float, Decimal, Fraction])
def test_a_number_of_any_type_has_the_effect_of_an_int(kind: Number) -> None:
    assert results(kind) == results(int)


def test_no_method_with_a_number_is_missing() -> None:
    with_numbers = {
        f"{kind.__name__.removeprefix('Async')}.{name}"
        for kind in (*HANDLES, AsyncReservation, Steps)
        for name, method in inspect.getmembers(kind, inspect.isfunction)
        for parameter, written in get_annotations(method, format=Format.STRING).items()
        if name[0] != "_" and parameter not in ("timeout", "return")
        if re.search(r"\b(int|float)\b", written)
    }
    assert with_numbers == {*CALLS, *ELSEWHERE}
