"""Clients of a user's object. Each call has a token of its own, so its effect can be counted."""

from collections import Counter
from functools import partial
from typing import Any

from raycons import errors
from raycons.lab.simulation.processes.clients import WorkloadClient
from raycons.lab.simulation.world import Violation
from raycons.runtime.client.requests.core import StaleResult
from raycons.runtime.client.requests.follower_reads import SESSION
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.objects.outcomes import encode_arguments
from raycons.runtime.state_machines.kv.commands import Put, PutDone
from raycons.runtime.state_machines.kv.objects import (
    WRITES,
    AwaitCondition,
    Call,
    CallOutcome,
    Checkpoint,
    Install,
    Query,
    Status,
    is_waiting,
)
from raycons.selftest.simulation.objects import hazards
from raycons.selftest.simulation.objects.model import ObjectModel, install_of

MAX_VERSION = 4  # each one adds its code to the log
# Keys share entries with calls, and a client's checkpoint comes at any moment.
WEIGHTS = {"deposit": 30, "draw": 15, "query": 25, "put": 6, "checkpoint": 2, "upgrade": 2}
WEIGHTS |= {"remind": 8, "spend": 12, "visited": 1}
MAX_WAITING = 4  # of one client
QUESTION_S = 60.0
GIVE_UP_SHARE = 0.2
SUMMARY = Query("summary", encode_arguments("summary", ()))


class ObjectClient(WorkloadClient):
    """Like a program, it installs the class after each start. The rest is for `ClientProcess`."""

    def __init__(
        self, model: ObjectModel, counts: Counter[str], deadly_at: list[float], *process: Any
    ) -> None:
        """`deadly_at`: when to send a deadly call, the latest first; all clients share the list."""
        super().__init__(*process)
        self._deadly_at = deadly_at
        self._model, self._counts = model, counts
        self._calls = 0
        self.waiting = 0  # its calls whose condition was false, and that it has not given up
        self.retrying = 0  # the attempts of such calls that are in flight
        self._is_attached = False
        self._seen = 0  # the highest id that its session reads must include

    def start(self) -> None:
        """See ClientProcess; its callers begin, too."""
        super().start()
        self.busy, self._seen, self._is_attached, self.waiting = 0, 0, False, 0
        self.retrying = 0
        self._schedule_next()

    def _schedule_next(self) -> None:
        pause_s = self.random.expovariate(1.0) * self.scenario.think_s
        self.world.after(pause_s, self._begin, self.incarnation)

    def _begin(self, incarnation: int) -> None:
        if incarnation != self.incarnation or not self.running or self.stopping:
            return None
        if self.world.now < self.idle_until:
            return self._schedule_next()
        deadline = self.now + self.scenario.timeout_s
        for _ in range(self.random.randint(1, self.scenario.concurrency)):  # for one frame
            request, level = self._draw(), self._draw_level()
            is_weak = type(request) is Query and level is not ReadLevel.LINEARIZABLE
            least = (self._seen if level is SESSION else 0) if is_weak else self._model.floor
            done = partial(self._on_done, request, least, self.world.now, incarnation)
            self.busy += 1
            self.world.log_event("begin", f"client {self.id}", request)
            if type(request) is Query:
                self.core.read(request, level, deadline, done)  # type: ignore[arg-type]
            else:
                self.core.submit(request, deadline, done)
            if not self._is_attached:
                break
        return self.end_turn()

    def _draw(self) -> Any:
        random = self.random
        [kind] = random.choices([*WEIGHTS], [*WEIGHTS.values()])
        if not self._is_attached:
            return install_of(0)
        if kind == "upgrade":
            return install_of(min(self._model.version + random.randint(1, 2), MAX_VERSION))
        if self._deadly_at and self._deadly_at[-1] <= self.world.now:
            self._deadly_at.pop()
            kind = "crash"
            hazards.deadly.add(f"{-self.id}.{self._calls + 1}")
        if kind == "visited":
            return Query(kind, encode_arguments(kind, (random.randrange(3),)))
        if kind in ("deposit", "draw", "crash", "remind", "spend"):
            self._calls += 1
            arguments = f"{-self.id}.{self._calls}", random.randrange(3), random.randint(-1, 9)
            return Call(kind, encode_arguments(kind, arguments))
        return {"query": SUMMARY, "put": Put(b"k", b"v"), "checkpoint": Checkpoint(-1)}[kind]

    def _draw_level(self) -> Any:
        if self.scenario.levels and self.random.random() < self.scenario.levels.session_share:
            return SESSION
        is_stale = self.random.random() < self.scenario.stale_share
        return ReadLevel.STALE if is_stale else ReadLevel.LINEARIZABLE

    def _on_done(
        self,
        request: Any,
        least: int,
        began: float,
        incarnation: int,
        told: Any,
        has_waited: bool = False,
    ) -> None:
        if incarnation != self.incarnation or not self.running:
            return
        self.busy -= not has_waited
        self.retrying -= has_waited
        self.world.log_event("end", f"client {self.id}", request, "->", told)
        result: Any = told.result if isinstance(told, StaleResult) else told
        is_outcome = type(result) is CallOutcome
        self._counts[f"result {result.status.name if is_outcome else type(result).__name__}"] += 1
        if isinstance(result, errors.NotApplied) and type(request) is Call:
            self._model.on_denied(request)
        elif not isinstance(result, errors.NotApplied | errors.OutcomeUnknown):
            if not (is_outcome or type(result) is PutDone):
                raise Violation("client-answers", f"{request} ended with {result!r}")
            self._is_attached |= type(request) is Install
            if type(request) is Call:
                self.last_write_began = max(self.last_write_began, began)
            if type(request) is Query and request.method == "visited":
                self._counts["queries that wrote"] += result.value == WRITES
            elif type(request) in (Call, Query) and result.status is not Status.BUSY:
                self._check(request, result, least)
        if is_outcome and is_waiting(result) and (has_waited or self.waiting < MAX_WAITING):
            self.waiting += 1
            self._await_credit(incarnation)
        if not (self.busy or has_waited):
            self._schedule_next()

    def wait_once_more(self) -> None:
        """As if an attempt had failed just before the last change."""
        self.waiting += 1
        self._await_credit(self.incarnation)
        self.end_turn()

    def _await_credit(self, incarnation: int) -> None:
        def wake(told: Any) -> None:
            if incarnation == self.incarnation and self.running:
                self.world.after(0.0, partial(self._on_woken, told), incarnation)

        self._calls += 1
        asked = AwaitCondition(self._calls, "spend", encode_arguments("spend", ("",)))
        self.core.ask(asked, self.now + QUESTION_S, wake)

    def _on_woken(self, told: Any, incarnation: int) -> None:
        if incarnation != self.incarnation or not self.running:
            return
        if type(told) is not CallOutcome or told.status is not Status.RETURNED:
            self._await_credit(incarnation)
            self.end_turn()
            return
        self.waiting -= 1
        if self.random.random() < GIVE_UP_SHARE:  # as if it had died just now
            self._counts["woken callers that gave up"] += 1
            return
        self._counts["callers woken"] += 1
        self._calls += 1
        self.retrying += 1
        call = Call("spend", encode_arguments("spend", (f"{-self.id}.{self._calls}",)))
        done = partial(self._on_done, call, 0, self.world.now, incarnation, has_waited=True)
        self.core.submit(call, self.now + self.scenario.timeout_s, done)
        self.end_turn()

    def _check(self, request: Call | Query, outcome: CallOutcome, least: int) -> None:
        if outcome.id < least:
            raise Violation(
                "linearizability", f"{request} saw call {outcome.id}, but had to include {least}"
            )
        if isinstance(request, Call):
            self._model.on_result(request, outcome)
        elif outcome.status is not Status.NO_METHOD or outcome.id:  # a stale copy may not exist yet
            self._model.on_summary(outcome)
        if least or isinstance(request, Call):  # a stale query is not part of the session
            self._seen = max(self._seen, outcome.id)
        self._model.floor = max(self._model.floor, outcome.id)
