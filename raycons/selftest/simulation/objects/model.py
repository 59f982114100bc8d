"""One plain instance of the class, which is never pickled, and the checks against it.

    equal-objects     each copy equals the instance, after each call and after each restore
    object-answers    members and clients get the instance's results
    dropped-calls     no member runs a call once its `Skip` is committed (see `hazards`)
    timers            each runs once, in order, never early, and at last; as on the instance
    waiters           in the end, no caller waits whose condition holds
    dates-increase    each call reads a later date, although the leaders' clocks differ
    no-false-alarm    members neither report a divergence nor fail to take a snapshot

The first member to apply a call also runs it on the instance. The clients' invariants have the same
names as for keys.
"""

import copy
import inspect
import pickle
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, partial
from types import CodeType
from typing import Any, cast

from msgspec.structs import replace

from raycons.lab.simulation.world import Violation
from raycons.runtime.objects.calls import CallContext
from raycons.runtime.objects.code.definition import Definition
from raycons.runtime.objects.determinism.sources import Sources, StoredSources
from raycons.runtime.objects.determinism.substitutes import using
from raycons.runtime.objects.machine import ObjectMachine
from raycons.runtime.state_machines.journal import Record
from raycons.runtime.state_machines.kv.decoding import MAX_PER_STEP
from raycons.runtime.state_machines.kv.objects import Call, CallOutcome, Install, RunTimer, Status
from raycons.selftest.simulation.objects import hazards, ledger

SEED = 7  # of the calls' random numbers
RAISED = "raised"


@cache
def _code() -> CodeType:
    # Code and tracebacks are in the messages, whose sizes must not depend on this file's path.
    return compile(inspect.getsource(ledger), "<ledger>", "exec", dont_inherit=True, optimize=2)


def load_ledger(version: int) -> Any:
    """A new class, which members cannot import."""
    names: dict[str, Any] = {"__name__": "simulated_program"}
    exec(_code(), names)
    names["VERSION"] = version
    return names["Ledger"]


@cache
def install_of(version: int) -> Install:
    """The operation that installs this version."""
    install = Definition(load_ledger(version), version, SEED, is_reproducible=True).first.operation
    return replace(install, info=replace(install.info, file=""))


class PlainTimers:
    """What `runtime.objects.running.timers` must do, in the simplest way."""

    def __init__(self) -> None:
        self.due_us: dict[tuple[str, tuple[Any, ...]], int] = {}  # in the order of their setting

    def set(self, owner: Any, method: Any, due_us: int, arguments: tuple[Any, ...], _: Any) -> None:
        self.cancel(owner, method, arguments)
        self.due_us[method.__name__, arguments] = due_us

    def cancel(self, _: Any, method: Any, arguments: tuple[Any, ...], __: Any = None) -> None:
        self.due_us.pop((method.__name__, arguments), None)

    def run_first(self, owner: Any, time_us: int) -> bool:
        """Returns whether one was due."""
        first = min(self.due_us, key=self.due_us.__getitem__, default=None)
        if first is None or self.due_us[first] > time_us:
            return False
        del self.due_us[first]
        getattr(owner, first[0])(*first[1])
        return True


class ObjectModel:
    """The instance, and its result and summary after each operation. Methods raise Violation."""

    def __init__(self, counts: Counter[str]) -> None:
        self.version = -1
        self.floor = 0  # the highest id of a call that a client has seen
        self.summaries: dict[int, tuple[int, ...]] = {}  # by id
        self.timers = PlainTimers()
        self._counts = counts
        self._object: Any = None
        self._last_id = 0
        self._context = CallContext(seed=SEED)
        self._sources = Sources(self._context, StoredSources(0, 0.0))
        self._ids = [0]  # of the operations that have changed the object, or could have
        self._results: dict[int, Any] = {}
        self._applied: dict[Call, int] = {}
        self._denied: set[Call] = set()

    @property
    def credits(self) -> int:
        """How many waiting calls could run now."""
        return 0 if self._object is None else int(self._object.credits)

    # --- members ----------------------------------------------------------------------------------

    def on_record(self, who: str, record: Record, outcomes: list[CallOutcome]) -> None:
        """A member has applied a record from the log."""
        for id, operation in enumerate(record.operations, record.id):
            if id > self._last_id:
                self._last_id = id
                with self._running(record, id):
                    if isinstance(operation, Call) and id in hazards.dropped:
                        self._drop(id, operation)
                    elif isinstance(operation, Call):
                        self._call(id, operation)
                    elif isinstance(operation, RunTimer):
                        self._run(id, partial(self._run_timer, record.time_us))
                    elif isinstance(operation, Install) and operation.info.version > self.version:
                        self._run(id, partial(self._install, operation.info.version))
            if id in self._results and outcomes[id - record.id].status is not Status.DEFERRED:
                self._compare(who, self._results[id], outcomes[id - record.id])

    @contextmanager
    def _running(self, record: Record, id: int) -> Iterator[None]:
        operation, context = record.operations[0], self._context
        is_new = isinstance(operation, Install) and operation.info.version > self.version
        if is_new or isinstance(operation, Call | RunTimer):
            self._sources.advance(record.stamp, id, record.time_us)
            context.id, context.time_us = id, record.time_us
        with context.allow_timers(self._object, cast(Any, self.timers)), using(self._sources):
            yield

    def _call(self, id: int, call: Call) -> None:
        if call in self._applied:
            raise Violation("exactly-once", f"{call} ran as {self._applied[call]} and as {id}")
        if call in self._denied:
            raise Violation("errors-are-true", f"{call} ran, but its client was told otherwise")
        self._applied[call] = id
        if call.method == "spend" and not self.credits:
            self._run(id, lambda: Status.REFUSED)
        else:
            method = getattr(self._object, call.method)
            self._run(id, partial(method, *pickle.loads(call.arguments)))

    def _run_timer(self, time_us: int) -> None:
        self._counts[
            "timers that ran"
            if self.timers.run_first(self._object, time_us)
            else "timers that were gone"
        ] += 1

    def _drop(self, id: int, call: Call) -> None:
        self._applied[call], self._results[id] = id, Status.REFUSED
        self.summaries[id] = self._object.summary()
        self._ids.append(id)

    def _run(self, id: int, method: Callable[[], Any]) -> None:
        try:
            self._results[id] = copy.copy(method())
        except ValueError:
            self._results[id] = RAISED
            self._counts["calls that raised"] += 1
        self.summaries[id] = self._object.summary()
        self._ids.append(id)

    def _install(self, version: int) -> None:
        kind = load_ledger(version)
        new = kind() if self._object is None else copy.deepcopy(self._object)
        if self._object is not None:
            kind.draw.__globals__["draws"] = new.draw.__globals__["draws"]
            kind.calls, new.__class__ = new.calls, kind
            self._counts["upgrades tried"] += 1
            new.__upgrade__(self.version)
            self._counts["upgrades done"] += 1
        self._object, self.version = new, version

    def check_copy(self, who: str, machine: ObjectMachine, index: int) -> None:
        """A member's copy must include exactly the entries up to `index`."""
        id = self._ids[bisect_left(self._ids, (index + 1) * MAX_PER_STEP) - 1]
        held = None if machine.instance is None else machine.instance.value.summary()
        if held != self.summaries.get(id):
            raise Violation(
                "equal-objects",
                f"after entry {index}, {who} has {held}, not {self.summaries.get(id)}",
            )
        found = machine.comparison.found
        if found.fields or found.methods or machine.snapshots.problem:
            raise Violation("no-false-alarm", f"{who} reports {machine.snapshots.problem or found}")

    # --- clients ----------------------------------------------------------------------------------

    def on_denied(self, call: Call) -> None:
        """A client was told that its call had no effect."""
        if call in self._applied:
            raise Violation("errors-are-true", f"{call} ran, but its client was told otherwise")
        self._denied.add(call)

    def on_result(self, call: Call, outcome: CallOutcome) -> None:
        if self._applied.get(call) != outcome.id:
            raise Violation("durability", f"{call} was acknowledged, but is not call {outcome.id}")
        self._compare("a client", self._results[outcome.id], outcome)

    def on_summary(self, outcome: CallOutcome) -> None:
        """A client has got the outcome of a query."""
        self._compare("a query", self.summaries.get(outcome.id), outcome)

    def _compare(self, who: str, expected: Any, outcome: CallOutcome) -> None:
        got: Any = RAISED if outcome.status is Status.RAISED else outcome.status
        if outcome.status is Status.RETURNED:
            got = pickle.loads(outcome.value) if outcome.value else None
        if got != expected:
            raise Violation("object-answers", f"at {outcome.id}, {who} got {got}, not {expected}")
