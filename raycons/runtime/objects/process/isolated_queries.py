"""Runs queries in a child process, where they can neither kill nor block the member.

When a member fails, nobody knows whether a query has caused that, and its clients bring their
queries to the others. So followers and new leaders trust no method for a few seconds, and then only
those that have returned in a child. A method that kills or blocks a child is never trusted again.
One child runs all the queries that wait, because every client sends some after a failover.

A query is answered from the state at the time of the fork, or later. That is after the moment at
which the member was allowed to answer it, which every read level permits.

A child lacks the member's threads and open files, so its outcome may be wrong. It therefore only
tries a query, and the member runs it again, unless it is known to be deadly or slow.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import msgspec
from msgspec.structs import astuple

from raycons.config import MIB
from raycons.runtime.objects.process.host import CALL_LIMIT_S, Host
from raycons.runtime.state_machines.kv.objects import CallOutcome, Examine, Query, Status
from raycons.runtime.system.forks import SMALL_BYTES, Child, End, allow_waiting

ANSWER_BYTES = 2 * MIB  # queries after this many bytes of results are left for the next request
SLOW_S = 0.2  # after this time, the queries behind a slow one get another child
MAX_CHILDREN = 4
FORK_RATIO = 4  # the time between two forks, as a multiple of the time that one takes
DISTRUST_S = 3.0  # in which the clients of a failed member arrive

Risky = Query | Examine
Outcomes = dict[int, CallOutcome]  # by the position in the request

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(CallOutcome).decode


@dataclass(eq=False)
class _Request:
    queries: dict[int, Risky]
    done: Callable[[Outcomes], None] | None  # None: it has been answered
    since: float
    outcomes: Outcomes = field(default_factory=dict)
    size_bytes: int = 0


class _Task(NamedTuple):
    request: _Request
    position: int
    asked: Risky
    method: str  # "" for an `Examine`

    @property
    def is_open(self) -> bool:
        return self.request.done is not None and self.position not in self.request.outcomes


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
        self.deadly: tuple[str, ...] = ()  # the methods that have killed or blocked a child
        self.version = 0  # of the class that has these
        self._host, self._answer, self._refuse = host, answer, refuse
        self._waiting: list[_Task] = []
        self._runs: list[_Run] = []
        self._needs_member: set[str] = set()  # methods that hang in a child
        self._trusted: set[str] | None = None  # None: all of them, until a member fails
        self._trusts_at = self._fork_at = 0.0
        if host.has_died_in_query:
            self.distrust_all()

    @property
    def in_use(self) -> bool:
        """Whether `step` has anything to do."""
        return bool(self._waiting or self._runs)

    def distrust_all(self) -> None:
        """A member may have failed because of a query."""
        self._trusted, self._trusts_at = set(), self._host.now() + DISTRUST_S

    def note_deadly(self, methods: Iterable[str]) -> None:
        """These have killed or blocked a child, maybe that of another member."""
        self.deadly = tuple(sorted({*self.deadly, *methods} - {""}))

    def begin_version(self, version: int) -> None:
        """Forget what was known about the older code."""
        self.version, self.deadly, self._needs_member = version, (), set()
        self._trusted = None if self._trusted is None else set()

    def is_risky(self, asked: object) -> bool:
        """Whether a query belongs here."""
        if type(asked) is Query:
            method, trusted = asked.method, self._trusted
            if asked.is_retry:  # this may be the only sign of a member that hangs
                self.distrust_all()
            elif method not in self.deadly and (trusted is None or method in trusted):
                return False
            return self._can_isolate(method)
        return type(asked) is Examine and asked.is_retry and self._can_isolate("")

    def _can_isolate(self, method: str) -> bool:
        return self._host.can_fork and (method not in self._needs_member or method in self.deadly)

    def add(self, queries: dict[int, Risky], done: Callable[[Outcomes], None]) -> None:
        """Run the queries of one request. `done` gets the outcomes that fit into its answer."""
        request = _Request(queries, done, self._host.now())
        self._waiting += [
            _Task(request, at, asked, getattr(asked, "method", "")) for at, asked in queries.items()
        ]
        self._host.wake()

    def step(self, is_restored: bool) -> None:
        """Collect outcomes, and start a child. Call it between entries."""
        for run in [*self._runs]:
            self._collect(run)
        now = self._host.now()
        if not self._waiting or now < self._fork_at:
            return
        tasks, child = self._take_tasks(now, is_restored), None
        if tasks:
            # A query that waits for a missing thread would look like one that hangs.
            waits = nullcontext if self._host.has_user_threads() else allow_waiting
            work = partial(self._run_all, [task.asked for task in tasks], waits)
            child = self._host.fork(work, is_urgent=True)
            self._fork_at = now + FORK_RATIO * (self._host.now() - now)
        if child is not None:
            self._runs.append(_Run(child, deque(tasks), now))
            return
        for task in tasks:
            if task.method in self.deadly:
                self._fail(task, "it has killed a process before, and the member cannot fork")
            else:
                self._finish(task, partial(self._answer, task.asked))

    def _take_tasks(self, now: float, is_restored: bool) -> list[_Task]:
        """Those for the next child. The last child is kept for methods that none is stuck in."""
        tasks: list[_Task] = []
        waiting, self._waiting = self._waiting, []
        free = MAX_CHILDREN - len(self._runs)
        running = {run.tasks[0].method for run in self._runs}
        shares_database = self._host.shares_database()  # a child would wait ten seconds in vain
        for task in (each for each in waiting if each.is_open):
            is_futile = shares_database and task.method not in self.deadly
            if is_futile or not (is_restored and self._can_isolate(task.method)):
                self._finish(task, partial(self._answer, task.asked))
            elif task.method in self.deadly and now > task.request.since + CALL_LIMIT_S:
                self._fail(task, "it has waited for earlier ones, which crash or hang")
            else:
                has_child = free > (task.method in running)
                (tasks if has_child else self._waiting).append(task)
        doubtful = running.union(self.deadly)
        # A request needs its first outcomes first.
        return sorted(tasks, key=lambda task: (task.method in doubtful, task.position))

    def _run_all(
        self, queries: Sequence[Risky], waits: Callable[[], AbstractContextManager[None]]
    ) -> Iterator[bytes]:
        """In the child. An empty message means that the member should run the query."""
        size_bytes = 0
        with waits():
            for asked in queries:
                began, outcome = self._host.now(), self._answer(asked)
                is_slow = self._host.now() > began + SLOW_S
                if type(asked) is Query and asked.method in self.deadly:
                    is_final = True
                else:  # a slow retry may have blocked the first member
                    is_costly = type(asked) is Examine or (is_slow and asked.is_retry)
                    is_final = is_costly and outcome.status is Status.RETURNED
                yield (data := _encode(outcome) if is_final else b"")
                size_bytes += len(data)
                if size_bytes > MAX_CHILDREN * ANSWER_BYTES or is_slow:
                    return

    def _collect(self, run: _Run) -> None:
        child, tasks, end, now = run.child, run.tasks, run.child.end, self._host.now()
        returned = set()
        while child.messages and tasks:
            returned.add((task := tasks.popleft()).method)
            self._finish(task, partial(self._outcome_of, task, child.messages.popleft()))
            run.since = now
        failure, has_grown = "", child.peak_bytes > child.shared_bytes + SMALL_BYTES
        is_deadly = bool(tasks) and tasks[0].method in self.deadly
        if tasks and end is End.HUNG and not is_deadly:
            self._needs_member.add(tasks[0].method)
        elif tasks and end is End.OUT_OF_MEMORY and not (has_grown or is_deadly):
            self._finish(task := tasks.popleft(), partial(self._outcome_of, task, b""))
        elif tasks and end not in (None, End.DONE):
            failure = f"the process that ran it {'hung' if end is End.HUNG else child.cause}"
        elif tasks and end is None and now > run.since + self._limit_s(tasks[0]):
            failure = f"it ran for more than {self._limit_s(tasks[0])} s"
        if failure:
            self.note_deadly([(failed := tasks.popleft()).method])
            self._fail(failed, failure)
            for task in (*tasks, *self._waiting):  # each would take a child of its own
                if task.method and astuple(task.asked)[:3] == astuple(failed.asked)[:3]:
                    self._fail(task, failure)
        if failure or end is not None or not tasks:
            child.kill()
            self._runs.remove(run)
            self._waiting += tasks
        while len(tasks) > 1 and now > run.since + SLOW_S and run in self._runs:
            self._waiting.append(tasks.pop())
        if returned and self._trusted is not None and now >= self._trusts_at:
            self._trusted |= returned - self._methods_from_before(self._trusts_at)

    def _methods_from_before(self, time: float) -> set[str]:
        tasks = (*self._waiting, *(task for run in self._runs for task in run.tasks))
        return {task.method for task in tasks if task.request.since < time}

    def _outcome_of(self, task: _Task, message: bytes) -> CallOutcome:
        return _decode(message) if message else self._answer(task.asked)

    def _limit_s(self, task: _Task) -> int:
        return CALL_LIMIT_S + (0 if task.method else self._host.whole_object_s())

    def _fail(self, task: _Task, reason: str) -> None:
        self._finish(task, partial(self._refuse, task.asked, reason))

    def _finish(self, task: _Task, outcome: Callable[[], CallOutcome]) -> None:
        request = task.request
        if (done := request.done) is None or not task.is_open:
            return
        request.outcomes[task.position] = made = outcome()
        request.size_bytes += len(made.value) + len(made.text)
        is_full = request.size_bytes > ANSWER_BYTES and min(request.queries) in request.outcomes
        if is_full or len(request.outcomes) == len(request.queries):
            request.done = None
            done(request.outcomes)
