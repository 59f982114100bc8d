"""Every call that can wait takes a timeout, and observes it while Ray's head is silent."""

import inspect
import os
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any
from unittest.mock import AsyncMock

import pytest
import ray

import raycons
import raycons.aio
from raycons import errors
from raycons.features.api import blocking, monitoring
from raycons.features.api import members as membership
from raycons.features.api.blocking import Cluster
from raycons.features.api.handle import AsyncCluster
from raycons.features.durable_actors import handles
from raycons.features.durable_actors.handles import DurableActor
from raycons.features.jobs.maps.handle import AsyncJob
from raycons.features.kv.handle import AsyncKv, AsyncTxn
from raycons.features.locks.handles import AsyncElection
from raycons.features.locks.lease import AsyncLease
from raycons.features.once.handle import AsyncOnce
from raycons.features.queues import AsyncItem, AsyncItems, AsyncQueue, AsyncTicket
from raycons.features.rate_limits.handles import AsyncLimiter
from raycons.runtime.client import driver
from raycons.runtime.cluster import connection, lifecycle, member_actors
from raycons.runtime.single_paxos.handle import (
    AsyncAcceptor,
    AsyncLearner,
    AsyncProposer,
    AsyncSynod,
)
from raycons.runtime.state_machines.kv.formats import ALL_OPERATIONS
from tests.features.api.test_dropped_handles import handle_on
from tests.runtime.client import cluster as fakes

HANDLES = (
    AsyncCluster,
    AsyncJob,
    AsyncKv,
    AsyncTxn,
    AsyncSynod,
    AsyncAcceptor,
    AsyncProposer,
    AsyncLearner,
    AsyncElection,
    AsyncLease,
    AsyncQueue,
    AsyncItem,
    AsyncItems,
    AsyncTicket,
    AsyncOnce,
    AsyncLimiter,
)
BOUNDED = {
    *("open", "close"),  # the one is `connect`'s, the other waits for two seconds at most
    *("enter", "leave"),  # the blocks of a lock
    *("claim_one", "resume"),  # parts of calls that take one
    "backup",  # takes as long as there is data, and limits the time for each piece
}


def _is_offered(thing: Any) -> bool:
    return inspect.iscoroutinefunction(thing) and thing.__name__ in raycons.aio.__all__


def test_every_call_that_can_wait_takes_a_timeout() -> None:
    functions = [each for each in vars(raycons.aio).values() if _is_offered(each)]
    for kind in HANDLES:
        for name, method in inspect.getmembers(kind, inspect.isfunction):
            waits = inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method)
            if waits and not name.startswith("_") and name not in BOUNDED:
                functions.append(method)
    assert len(functions) > 25
    for function in functions:
        timeout = inspect.signature(function).parameters.get("timeout")
        assert timeout is not None, function.__qualname__
        assert timeout.kind is inspect.Parameter.KEYWORD_ONLY
        assert timeout.default is not inspect.Parameter.empty


@pytest.fixture
def silent_head(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Whoever asks Ray for actors waits until the test is over."""
    over = threading.Event()

    def wait(*_: object) -> Any:
        over.wait(30)
        return []

    for module in (member_actors, connection, monitoring, handles):
        monkeypatch.setattr(module, "running_members", wait)
    monkeypatch.setattr(lifecycle, "running_clusters", wait)
    for module in (membership, connection):
        monkeypatch.setattr(module, "actor_named", wait)
    for module in (blocking, lifecycle, handles):
        monkeypatch.setattr(module, "join_ray", lambda *_: None)
    yield
    over.set()


class Nothing:
    """A durable actor's class."""


CALLS: dict[str, Callable[[Cluster], Any]] = {
    "fault": lambda cluster: cluster.fault(1, isolate=False, timeout=0.2),
    "connect": lambda _: raycons.connect("prod", timeout=0.2),
    "stop": lambda _: raycons.stop("other", timeout=0.2),
    "durable": lambda _: raycons.durable(Nothing).options(name="a", timeout=0.2).remote(),
}


@pytest.mark.slow
@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_a_silent_head_holds_nobody_up(call: Callable[[Cluster], Any], silent_head: None) -> None:
    with handle_on(fakes.Cluster()) as cluster:
        began = time.monotonic()
        with pytest.raises(errors.RayconsError, match=r"timed out after 0\.2 s: "):
            call(cluster)
        assert time.monotonic() - began < 5


@pytest.mark.slow
def test_a_status_shows_the_members_while_the_head_is_silent(silent_head: None) -> None:
    with handle_on(fakes.Cluster()) as cluster:
        told = cluster.status()
    assert [one.state for one in told.replicas] == ["serving"] * 3
    [note] = told.notes
    assert note.endswith("is not responding; lost replicas are not replaced until it recovers")


@pytest.mark.slow
def test_a_status_does_not_wait_for_a_ray_that_has_ended(
    silent_head: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def status(members: member_actors.MemberActors, *_: object) -> dict[str, Any]:
        members._handles.pop(1, None)
        return {"id": 1, "state": "gone", "reason": "its actor is dead"}

    monkeypatch.setattr(member_actors.MemberActors, "status", status)
    monkeypatch.setattr(monitoring, "MEMBERS_S", 0.1)
    monkeypatch.setattr(
        "raycons.runtime.cluster.member_statuses.probe", AsyncMock(side_effect=OSError)
    )
    for module in (monitoring, connection):
        monkeypatch.setattr(module, "is_head_down", lambda: True)
    members = fakes.Cluster()
    members.alive.clear()
    with handle_on(members) as cluster:
        cluster._cluster._actors._handles[1] = None
        for _ in range(2):  # also when the handle knows no member any more
            with pytest.raises(errors.Unavailable, match="its head is not responding"):
                cluster.status(timeout=20)


QUESTIONS: dict[str, Callable[[Cluster], Any]] = {
    "locked": lambda cluster: cluster.lock("a").locked(timeout=0.1),
    "leader": lambda cluster: cluster.election("a").leader(timeout=0.1),
    "length": lambda cluster: cluster.queue("a").length(timeout=0.1),
    "failed": lambda cluster: cluster.queue("a").failed(timeout=0.1),
}


@pytest.mark.slow
@pytest.mark.parametrize("ask", QUESTIONS.values(), ids=QUESTIONS)
def test_questions_about_locks_and_queues_end_though_no_member_answers(
    ask: Callable[[Cluster], Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    members = fakes.Cluster()
    members.version = ALL_OPERATIONS
    with handle_on(members) as cluster:
        cluster.kv().get("a")
        monkeypatch.setattr(members.transports[0], "send", lambda *_: None)
        began = time.monotonic()
        with pytest.raises(errors.Unavailable):
            ask(cluster)
        assert time.monotonic() - began < 5


def in_child(work: Callable[[], Any]) -> str:
    """What `work` gives, or raises, in a forked child."""
    read, write = os.pipe()
    child = os.fork()
    if child == 0:  # in the child, everything ends in _exit
        try:
            told = f"{work()}"
        except BaseException as error:  # noqa: BLE001 - the parent tells
            told = f"{type(error).__name__}: {error}"
        os.write(write, told.encode())
        os._exit(0)
    os.close(write)
    with os.fdopen(read) as answer:
        told = answer.read()
    os.waitpid(child, 0)
    return told


class Till:
    def look(self) -> str:
        return "look"


FORKED: dict[str, Callable[[Cluster], Any]] = {
    "start": lambda _: raycons.start("other"),
    "connect": lambda _: raycons.connect("prod"),
    "stop": lambda _: raycons.stop("prod"),
    "synod": lambda _: raycons.synod(),
    "status": lambda cluster: cluster.status(),
    "members": lambda cluster: cluster.members(),
    "digest": lambda cluster: cluster.digest(1),
    "add_member": lambda cluster: cluster.add_member(),
    "durable": lambda _: raycons.durable(Till).options(name="till").remote(),
    "durable_call": lambda _: DurableActor("prod", "till", "Till", ("look",)).look.remote(),
    "once": lambda cluster: cluster.once.remote("step", int),
}


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("call", FORKED.values(), ids=FORKED)
def test_a_call_that_needs_ray_fails_at_once_in_a_forked_child(
    call: Callable[[Cluster], Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ray, "is_initialized", lambda: True)
    with handle_on(fakes.Cluster()) as cluster:
        told = in_child(lambda: call(cluster))
        assert told.startswith("InsideForkedProcess: ")
        assert "get_context('spawn')" in told
        assert cluster.kv().put("a", b"1") == 1  # the parent goes on


@pytest.mark.usefixtures("processes")
def test_a_forked_child_may_close_its_parents_handle(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ray, "is_initialized", lambda: True)
    members = fakes.Cluster()
    with handle_on(members) as cluster:
        assert cluster.kv().put("a", b"1") == 1
        began = time.monotonic()
        assert in_child(cluster.close) == "None"
        assert time.monotonic() - began < driver._CLOSE_S  # it waits for no loop of the parent
        assert cluster.kv().put("a", b"2") == 2
