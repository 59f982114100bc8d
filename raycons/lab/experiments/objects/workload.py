"""The clients of a user's class. They install it, and then make the calls that the user draws.

A call whose condition is false waits in the background, while its client continues. Otherwise, all
clients would soon wait for each other. Each attempt is an operation of its own, so the time between
two attempts is neither latency nor an outage.
"""

import contextlib
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from itertools import count
from random import Random
from typing import Any, cast

from msgspec.structs import replace

from raycons.errors import BadArgument, RayconsError, Unavailable
from raycons.lab.experiments.calls import Call, MethodCall
from raycons.lab.experiments.objects.reports import numbered
from raycons.lab.experiments.workload import Connection, Outcome, Scheduler, Workload
from raycons.runtime.client.shell import QUESTION_S
from raycons.runtime.objects.code.bundles import MemberClasses, manifest_of
from raycons.runtime.objects.code.definition import installation
from raycons.runtime.objects.conditions import interface_of
from raycons.runtime.objects.outcomes import CallerClasses, encode_arguments, result_of
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.journal import Record
from raycons.runtime.state_machines.kv import objects
from raycons.runtime.state_machines.kv.objects import CallOutcome, Status
from raycons.util.formatting import brief

ASK_AGAIN_S = 0.05  # after a member has not been ready for a query
MAX_WAITING = 100  # of one client; a further call gives up at once
WAITING = "waiting"  # the answer of an attempt whose condition was false

DrawCall = Callable[[Random], str | Sequence[Any]]


class ObjectWorkload(Workload):
    """The other arguments are those of `Workload`. Raises BadArgument for the class."""

    def __init__(
        self,
        state_machine: object,
        draw: DrawCall,
        max_bytes: int,
        clients: int,
        seed: int,
        *arguments: Any,
        **options: Any,
    ) -> None:
        super().__init__(clients, seed, *arguments, **options)
        self.install = installation(state_machine, seed=seed % 2**63)
        self.first_revision = 0  # the one that the installation has taken
        self.installed = Record(0, 0, [self.install], VERSION)
        self._writing: set[str] = set()  # the queries that have changed the object
        self.waiting: dict[int, MethodCall] = {}  # the last attempts, by the id of their question
        self._waiting_counts: Counter[int] = Counter()  # by client
        self._questions = count(1)
        self._draw, self._max_bytes = draw, max_bytes
        self._classes = CallerClasses([self.install.code])
        self._interface = interface_of(
            state_machine if isinstance(state_machine, type) else type(state_machine)
        )
        copied = manifest_of(self.install.code).copied
        self._members = MemberClasses({*self._classes.by_key}, True, copied)

    def start(
        self,
        scheduler: Scheduler,
        connections: Sequence[Connection],
        while_busy: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        """See Workload. The first connection installs the class before."""
        call = MethodCall(0, scheduler.now, "call", "__init__", request=self.install)

        def send(_: None) -> None:
            connections[0].execute(call, self._timeout_s, done)

        def done(outcome: Outcome | CallOutcome) -> None:
            if isinstance(outcome, CallOutcome):
                self.first_revision = outcome.revision
                place = {"id": outcome.id, "time_us": outcome.time_us, "stamp": outcome.stamp}
                self.installed = replace(self.installed, **place)
                Workload.start(self, scheduler, connections, while_busy)
            elif not self._is_stopped:
                scheduler.after(ASK_AGAIN_S, send, None)

        send(None)

    def _choose(self, client: int, start_s: float) -> Call:
        drawn, info = self._draw(self._random), self.install.info
        parts = [drawn] if isinstance(drawn, str) else drawn
        if not (isinstance(parts, tuple | list) and parts and isinstance(parts[0], str)):
            raise BadArgument(
                f"calls returned {brief(drawn)}: expected the name of a method, followed by its "
                'arguments, such as ("deposit", "ann", 5)'
            )
        method, *arguments = parts
        queries = (*info.queries, *self._interface.properties)
        if method not in (*info.methods, *queries, *self._interface.cached_properties):
            raise BadArgument(
                f"calls returned {brief(drawn)}, but {info.name} has no method {method!r}; its "
                f"methods are {', '.join(sorted(info.methods + info.queries))}"
            )
        data = encode_arguments(method, tuple(arguments), self._members)
        if len(data) > self._max_bytes:
            raise BadArgument(
                f"calls returned {len(data):,} bytes of arguments for {method}, but the limit is "
                f"{self._max_bytes:,}"
            )
        if method in queries and method not in self._writing:
            query, level = objects.Query(method, data), self._read_level
            return MethodCall(client, start_s, "query", method, read_level=level, request=query)
        request = objects.Call(method, numbered(data, len(self.calls)))
        return MethodCall(client, start_s, "call", method, request=request)

    def _end(self, call: Call, outcome: Outcome | CallOutcome) -> None:
        assert isinstance(call, MethodCall)
        if isinstance(outcome, CallOutcome) and outcome.value == objects.WRITES:
            self._writing.add(call.key)
            number = next(at for at in reversed(range(len(self.calls))) if self.calls[at] is call)
            data = cast(objects.Query, call.request).arguments
            call.op, call.request = "call", objects.Call(call.key, numbered(data, number))
            return self._scheduler.after(0.0, self._ask_again, call)
        if isinstance(outcome, CallOutcome):
            if outcome.status not in (Status.BUSY, Status.NO_METHOD):
                call.outcome, outcome = outcome, self._raised(call.key, outcome)
            elif self._scheduler.now < call.start_s + self._timeout_s and not call.is_write:
                return self._scheduler.after(ASK_AGAIN_S, self._ask_again, call)
            else:
                outcome = Unavailable.timed_out("no member had its copy of the object")
        return super()._end(call, outcome)

    def _follow(self, call: Call) -> None:
        assert isinstance(call, MethodCall)
        if call.answer == WAITING and self._waiting_counts[call.client] < MAX_WAITING:
            self._waiting_counts[call.client] += 1
            self.waiting[id := next(self._questions)] = call
            self._await_condition(id)
        if not call.has_waited:
            super()._follow(call)

    def _await_condition(self, id: int) -> None:
        call, request = self.waiting[id], cast(objects.Call, self.waiting[id].request)
        question = replace(call, request=objects.AwaitCondition(id, call.key, request.arguments))
        if self._connections:
            with contextlib.suppress(RayconsError):  # the client is closing
                self._connections[call.client].execute(
                    question, QUESTION_S, partial(self._wake, id)
                )

    def _wake(self, id: int, outcome: Outcome | CallOutcome) -> None:
        if not isinstance(outcome, CallOutcome) or outcome.status is Status.REFUSED:
            self._scheduler.after(ASK_AGAIN_S, self._await_condition, id)
        else:
            self._scheduler.after(0.0, self._try_again, id)

    def _try_again(self, id: int) -> None:
        last = self.waiting.pop(id)
        self._waiting_counts[last.client] -= 1
        request = last.request
        if type(request) is objects.Call:
            data = request.arguments.rpartition(b"#")[0]
            request = objects.Call(last.key, numbered(data, len(self.calls)))
        if self._connections:
            head = last.client, self._scheduler.now, last.op, last.key
            again = MethodCall(*head, read_level=last.read_level, request=request, has_waited=True)
            self._launch(again)

    def _ask_again(self, call: Call) -> None:
        if self._connections:
            self._send(call)

    def _raised(self, method: str, outcome: CallOutcome) -> str | None:
        """The name of the exception that a handle would raise."""
        if objects.is_waiting(outcome):
            return WAITING
        try:
            if outcome.status not in (Status.RETURNED, Status.DEFERRED):
                result_of(method, outcome, self._classes)
        except Exception as error:  # noqa: BLE001  a user's class may raise anything
            return type(error).__name__
        return None
