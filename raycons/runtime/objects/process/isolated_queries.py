"""Runs queries in a child process, where they can neither kill nor block the member.

A client that gets no answer cannot know whether its query has caused that. So the second attempt
runs here, and so does a method that has killed a child before. One child runs all the queries that
wait, because every client sends some after a failover.

A query is answered from the state at the time of the fork. That is later than the moment at which
the member was allowed to answer it, which every read level permits.

The member itself answers a query that hangs in a child, or fails there for lack of an open file.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from raycons.config import MIB
from raycons.runtime.objects.process.host import CALL_LIMIT_S, Host
from raycons.runtime.state_machines.kv.objects import CallOutcome, Examine, Query, Status
from raycons.runtime.system.forks import End, needs_parent

if TYPE_CHECKING:
    from raycons.runtime.system.forks import Child

ANSWER_BYTES = 2 * MIB  # queries after this many bytes of results are left for the next request
SLOW_S = 0.2  # after this time, the queries behind a slow one get another child
MAX_CHILDREN = 4
FORK_RATIO = 4  # the time between two forks, as a multiple of the time that one takes
SUSPECTED_S = 600.0

Risky = Query | Examine
Outcomes = dict[int, CallOutcome]  # by the position in the request

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(CallOutcome).decode


@dataclass(eq=False)
class _Request:
    queries: dict[int, Risky]
    done: Callable[[Outcomes], None] | None  # None: it has been answered
    outcomes: Outcomes = field(default_factory=dict)
    size_bytes: int = 0


_Task = tuple[_Request, int]


@dataclass(eq=False)
class _Run:
    child: Child
    tasks: deque[_Task]  # without an outcome yet; the first one is running
    since: float  # the last outcome


class IsolatedQueries:
    """The queries that wait for a child, or run in one.

    Args:
        host: forks.
        answer: runs a query in this process.
        refuse: makes the outcome of a query that has failed for a reason.
    """

    def __init__(
        self,
        host: Host,
        answer: Callable[[Risky], CallOutcome],
        refuse: Callable[[Risky, str], CallOutcome],
    ) -> None:
        self.is_possible = host.can_fork
        self._host, self._answer, self._refuse = host, answer, refuse
        self._waiting: list[_Task] = []
        self._runs: list[_Run] = []
        self._suspects: dict[str, float] = {}  # methods, and until when
        self._fork_at = 0.0

    @property
    def in_use(self) -> bool:
        """Whether `step` has anything to do."""
        return bool(self._waiting or self._runs)

    def is_risky(self, asked: object) -> bool:
        """Whether a query belongs here."""
        if type(asked) is not Query and type(asked) is not Examine:
            return False
        if self._suspects and type(asked) is Query and asked.method in self._suspects:
            return self.is_possible and self._suspects[asked.method] > self._host.now()
        return asked.is_retry and self.is_possible

    def add(self, queries: dict[int, Risky], done: Callable[[Outcomes], None]) -> None:
        """Run the queries of one request. `done` gets the outcomes that fit into its answer."""
        request = _Request(queries, done)
        self._waiting += [(request, position) for position in queries]
        self._host.wake()

    def step(self, is_restored: bool) -> None:
        """Collect outcomes, and start a child. Call it between entries."""
        for run in [*self._runs]:
            self._collect(run)
        now = self._host.now()
        if not self._waiting or now < self._fork_at or len(self._runs) >= MAX_CHILDREN:
            return
        tasks, self._waiting = [task for task in self._waiting if task[0].done], []
        tasks.sort(key=lambda task: task[1])  # a request needs its first outcomes first
        queries = [request.queries[position] for request, position in tasks]
        child = None
        if tasks and is_restored and self.is_possible:
            child = self._host.fork(partial(self._run_all, queries), is_urgent=True)
        if child is None:
            for task, asked in zip(tasks, queries, strict=True):
                self._finish(task, partial(self._answer, asked))
        else:
            self._runs.append(_Run(child, deque(tasks), now))
            self._fork_at = now + FORK_RATIO * (self._host.now() - now)

    def _run_all(self, queries: Sequence[Risky]) -> Iterator[bytes]:
        """In the child."""
        size_bytes = 0
        for asked in queries:
            began = self._host.now()
            yield (data := _encode(self._answer(asked)))
            size_bytes += len(data)
            if size_bytes > MAX_CHILDREN * ANSWER_BYTES or self._host.now() > began + SLOW_S:
                return

    def _collect(self, run: _Run) -> None:
        child, tasks, end, now = run.child, run.tasks, run.child.end, self._host.now()
        while child.messages and tasks:
            task = tasks.popleft()
            self._finish(task, partial(self._outcome_of, task, child.messages.popleft()))
            run.since = now
        failure = ""
        if tasks and end is End.DIED:
            failure = f"the process that ran it {child.cause}"
        elif tasks and end is None and now > run.since + self._limit_s(tasks[0]):
            failure = f"it ran for more than {self._limit_s(tasks[0])} s"
        if failure:
            request, position = task = tasks.popleft()
            if type(asked := request.queries[position]) is Query:
                self._suspects[asked.method] = now + SUSPECTED_S
            self._finish(task, partial(self._refuse, asked, failure))
        self.is_possible &= end is not End.HUNG
        if failure or end is not None or not tasks:
            child.kill()
            self._runs.remove(run)
            self._waiting += tasks
        while len(tasks) > 1 and now > run.since + SLOW_S and run in self._runs:
            self._waiting.append(tasks.pop())

    def _outcome_of(self, task: _Task, message: bytes) -> CallOutcome:
        outcome, (request, position) = _decode(message), task
        if outcome.status is not Status.RETURNED and needs_parent(outcome.text):
            return self._answer(request.queries[position])
        return outcome

    def _limit_s(self, task: _Task) -> int:
        is_query = type(task[0].queries[task[1]]) is Query
        return CALL_LIMIT_S + (0 if is_query else self._host.whole_object_s())

    def _finish(self, task: _Task, outcome: Callable[[], CallOutcome]) -> None:
        request, position = task
        if (done := request.done) is None:
            return
        request.outcomes[position] = made = outcome()
        request.size_bytes += len(made.value) + len(made.text)
        is_full = request.size_bytes > ANSWER_BYTES and min(request.queries) in request.outcomes
        if is_full or len(request.outcomes) == len(request.queries):
            request.done = None
            done(request.outcomes)
