"""`raycons.aio` and `raycons` have the same functions with the same parameters."""

import inspect
import typing
from annotationlib import Format, get_annotations
from collections.abc import Callable
from types import ModuleType
from typing import Any

import pytest

import raycons
import raycons.aio
from raycons.features.api.blocking import Cluster
from raycons.features.api.handle import AsyncCluster
from raycons.features.jobs.maps.blocking import Job
from raycons.features.jobs.maps.handle import AsyncJob
from raycons.features.kv.blocking import Kv, Txn
from raycons.features.kv.handle import AsyncKv, AsyncTxn
from raycons.features.locks.blocking import Election, Lease, Lock, RwLock
from raycons.features.locks.handles import AsyncElection, AsyncLock, AsyncRwLock
from raycons.features.locks.lease import AsyncLease
from raycons.features.queues import AsyncItem, AsyncItems, AsyncQueue, AsyncTicket
from raycons.features.queues.blocking import Item, Items, Queue, Ticket
from raycons.features.rate_limits.handles import (
    AsyncLimiter,
    AsyncReservation,
    Limiter,
    Reservation,
)
from raycons.runtime.single_paxos.blocking import Acceptor, Learner, Proposer, Synod
from raycons.runtime.single_paxos.handle import (
    AsyncAcceptor,
    AsyncLearner,
    AsyncProposer,
    AsyncSynod,
)

# What other modules of the package use of the asyncio handle; no user has a need for it.
INTERNAL = {
    "open",
    "check_open",
    "client_settings",
    "cluster_ref",
    "reduce_kv",
    "reduce_lock",
    "reduce_queue",
    "reduce_ticket",
}


def signature(function: Callable[..., Any]) -> inspect.Signature:
    """Its parameters, and what it gives where the blocking face has it."""
    found = inspect.signature(function)
    written = get_annotations(function, format=Format.STRING)
    parameters = [
        each.replace(annotation=written.get(name, "").removesuffix(" | AsyncIterable[Any]"))
        for name, each in found.parameters.items()
    ]
    returned = written.get("return", "").replace("Async", "")
    return found.replace(parameters=parameters, return_annotation=returned)


def public(face: type | ModuleType) -> dict[str, Any]:
    """Signatures of methods and functions; properties by what they give."""
    named = {
        name: inspect.getattr_static(face, name) for name in dir(face) if not name.startswith("_")
    }
    return {
        name: signature(each.fget if isinstance(each, property) else getattr(face, name))
        for name, each in named.items()
        if isinstance(each, property | classmethod) or inspect.isfunction(each)
    }


@pytest.mark.parametrize(
    ("blocking", "asynchronous"),
    [
        (Cluster, AsyncCluster),
        (Job, AsyncJob),
        (Kv, AsyncKv),
        (Limiter, AsyncLimiter),
        (Reservation, AsyncReservation),
        (Txn, AsyncTxn),
        (Synod, AsyncSynod),
        (Acceptor, AsyncAcceptor),
        (Proposer, AsyncProposer),
        (Learner, AsyncLearner),
    ],
)
def test_handles_have_the_same_methods(blocking: type, asynchronous: type) -> None:
    ours, theirs = public(blocking), public(asynchronous)
    assert {"status", "get", "commit", "chart", "crash", "retry", "take", "correct"} & ours.keys()
    if asynchronous in (AsyncCluster, AsyncSynod):
        assert theirs.keys() & INTERNAL
        theirs = {name: each for name, each in theirs.items() if name not in INTERNAL}
    if asynchronous is AsyncCluster:  # only the blocking handle has the type of the user's class
        ours["state_machine"] = ours["state_machine"].replace(return_annotation="StateMachine")
    assert ours == theirs
    assert all(getattr(blocking, name).__doc__ for name in ours)


# What blocking locks use of an asyncio lock.
INTERNAL_TO_LOCKS = {
    "check_loop",
    "report_loss",
    "claim_one",
    "give_up",
    "enter",
    "leave",
}


def with_known_differences(name: str, found: inspect.Signature) -> inspect.Signature:
    """The signature of an asyncio method, as the blocking face has it."""
    parameters = [*found.parameters.values()]
    if name == "acquire":  # as `threading.Lock.acquire`, it takes arguments by position
        parameters = [each.replace(kind=each.POSITIONAL_OR_KEYWORD) for each in parameters]
    if name in ("take", "take_many", "next"):  # threads have only `item.lost`
        parameters.remove(found.parameters["on_lost"])
    return found.replace(parameters=parameters)


@pytest.mark.parametrize(
    ("blocking", "asynchronous"),
    [
        (Lock, AsyncLock),
        (Election, AsyncElection),
        (RwLock, AsyncRwLock),
        (Lease, AsyncLease),
        (Queue, AsyncQueue),
        (Item, AsyncItem),
        (Items, AsyncItems),
        (Ticket, AsyncTicket),
    ],
)
def test_locks_and_queues_have_the_same_methods(blocking: type, asynchronous: type) -> None:
    ours = public(blocking)
    assert {"acquire", "read", "begin", "take", "done", "result"} & ours.keys()
    assert ours == {
        name: with_known_differences(name, each)
        for name, each in public(asynchronous).items()
        if name not in INTERNAL_TO_LOCKS
    }
    assert all(getattr(blocking, name).__doc__ for name in ours)


@pytest.mark.parametrize(
    "blocking",
    [Cluster, Job, Kv, Election, Queue, Items, Synod, Acceptor, Proposer, Learner],
)
def test_the_annotations_of_forwarded_methods_can_be_resolved(blocking: type) -> None:
    """The reference links the types only if the module of the blocking class imports them."""
    methods = inspect.getmembers(blocking, lambda each: hasattr(each, "__signature__"))
    assert methods
    for _, method in methods:
        assert "return" in typing.get_type_hints(method)


@pytest.mark.parametrize(
    "name", ["start", "restore", "connect", "stop", "synod", "clusters", "files"]
)
def test_functions_have_the_same_parameters(name: str) -> None:
    blocking, asynchronous = getattr(raycons, name), getattr(raycons.aio, name)
    assert inspect.iscoroutinefunction(asynchronous)
    assert signature(blocking) == signature(asynchronous)


def test_no_function_is_left_out() -> None:
    named = {"start", "restore", "connect", "stop", "synod", "clusters", "transact", "transaction"}
    named |= {"current_unit", "files", "preview"}
    assert {name for name in raycons.aio.__all__ if not name.startswith("Async")} == named
    assert {"Cluster", "Synod", *named} <= set(raycons.__all__)
    functions = {name for name in raycons.__all__ if inspect.isfunction(getattr(raycons, name))}
    functions -= {"durable", "restart_actor"}  # durable actors are awaited as any Ray actor is
    functions -= {"query", "when", "current_call"}  # used inside a replicated class
    assert functions == named
