"""The Ray actor that runs a durable actor.

Ray starts each call as a coroutine, which gives it to the `ActorRunner`, and waits until its
changes are committed. Calls that arrive meanwhile share the next commit.

An actor with threads instead of coroutines answers a lone call 0.4 ms earlier, but loses the order
of calls: Ray starts them in no certain order after an actor has started, and a call that waits for
its predecessor would hold the thread that the predecessor needs.
"""

import asyncio
import contextvars
import os
from functools import partial
from typing import Any

import msgspec

from raycons.errors import BadArgument, NotApplied, OutcomeUnknown
from raycons.features.durable_actors.core import ActorCall
from raycons.features.durable_actors.deadlocks import WaitCycle, WaitEdge
from raycons.features.durable_actors.results import CallId
from raycons.features.durable_actors.runner import ActorRunner, CallRequest
from raycons.features.durable_actors.start import StartPlan, is_restart, start_actor
from raycons.features.durable_actors.storage import Superseded, class_origin
from raycons.runtime.serialization.classes import adopt_classes
from raycons.runtime.serialization.copies import portable_result, with_own_classes

# Ray starts the calls that waited for a new actor in no certain order. A call waits for the one
# before it, so that one must be able to start, too.
CONCURRENCY = 10_000


class CallHeader(msgspec.Struct, frozen=True, array_like=True):
    """The method to call, and its caller, in one argument: Ray serializes each one separately."""

    label: str  # of the class
    method: str
    key: str  # the name that the user gave the call, if any
    caller: str
    number: int
    previous: int  # the number of the caller's previous call
    # Whether Ray may repeat the call if it raises. Older callers do not say.
    retries_errors: bool = True


encode_header = msgspec.msgpack.Encoder().encode
_decode_header = msgspec.msgpack.Decoder(CallHeader).decode


class Host:
    """Runs a durable actor; see the docstring of this module."""

    def __init__(
        self,
        cluster: str,
        name: str,
        kind: type,
        version: int,
        revival: bytes,
        /,
        *arguments: Any,
        **named: Any,
    ) -> None:
        """The first arguments are those of `StartPlan`, the others those of the class."""
        adopt_classes(kind)
        self._name = name
        self._origin = class_origin(kind)
        self._labels: set[str] = set()  # under which callers know the class
        self._runner = ActorRunner(name)
        plan = StartPlan(cluster, name, kind, version, revival)
        try:
            self._runner.start(partial(start_actor, plan, arguments, named))
        except NotApplied, OutcomeUnknown:
            if is_restart():
                os._exit(1)  # Ray restarts the actor; after an exception it would not
            raise

    async def call(self, asked: bytes, /, *arguments: Any, **named: Any) -> Any:
        """Run a method once, and return its answer; `asked` is an encoded `CallHeader`."""
        header = _decode_header(asked)
        label = header.label
        if label not in self._labels:
            if not self._origin.is_stored_as(label, file=""):
                raise BadArgument(
                    f"durable actor {self._name!r} is a {self._origin}, "
                    f"not a {label}: choose another name for that one"
                )
            self._labels.add(label)
        answer = asyncio.get_running_loop().create_future()
        if arguments or named:
            arguments, named = with_own_classes((arguments, named))
        id = CallId(header.caller, header.number)
        call = ActorCall(id, header.method, arguments, named, header.key, header.retries_errors)
        self._runner.run(CallRequest(call, header.previous, answer, contextvars.copy_context()))
        try:
            return portable_result(await answer, self._origin.module)
        except Superseded:
            import ray

            # A newer copy serves. Ray does not restart an actor that exits in this way.
            ray.actor.exit_actor()  # type: ignore[no-untyped-call]
            raise

    async def follow(self, task: str, steps: list[WaitEdge]) -> WaitCycle | None:
        """Continue the search for a cycle of methods that wait for each other; see `deadlocks`."""
        return await self._runner.continue_search(task, steps)

    async def leave(self) -> None:
        """End the process soon, so that Ray starts the actor again; see
        `ActorRunner.request_exit`.
        """
        await self._runner.request_exit()
