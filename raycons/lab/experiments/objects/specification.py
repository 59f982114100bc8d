"""The class as its own specification: plain instances repeat the calls of an experiment.

    plain     runs all calls and queries; clients and members must agree with it
    twin      runs only the calls; it differs if one is not deterministic, or if a query writes
    restored  runs everything, but is often replaced by its own snapshot

Digests and snapshots take as long as the object is large. So after the first steps they are rare,
unless the caller asks for them in a range of steps, to find the one at fault.
"""

import contextlib
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Any, cast

from raycons.lab.experiments.calls import MethodCall
from raycons.lab.experiments.objects.order import Describe, Finding, Step
from raycons.lab.experiments.objects.reports import CopyState, digests_of
from raycons.lab.experiments.objects.waiting import holds
from raycons.runtime.objects.digests import digest_of
from raycons.runtime.objects.images import SnapshotError
from raycons.runtime.objects.outcomes import CallerClasses, result_of
from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.running.instance import Instance
from raycons.runtime.objects.saving.comparison import ADVICE
from raycons.runtime.state_machines.journal import Record
from raycons.runtime.state_machines.kv.objects import (
    Call,
    CallOutcome,
    Install,
    RunTimer,
    Status,
    is_waiting,
)
from raycons.util.formatting import brief

FIRST_STEPS = 100  # each of these is followed by a comparison and a snapshot
LATER_COMPARISONS = 50
MAX_RAISES = 100  # of each exception in each method, that are examined for a change
MAX_CONDITIONS = 200  # likewise, the calls of each method that has a condition


class _RepeatingHost(Host):
    """Gives a query the stamp that it had on its member."""

    query_stamp = b""

    def stamp(self) -> bytes:
        return self.query_stamp


class Specification:
    """One pass over the steps."""

    def __init__(self, installed: Record, describe: Describe) -> None:
        install, self._host = cast(Install, installed.operations[0]), _RepeatingHost()
        instances = (Instance.create(install, installed, self._host) for _ in "123")
        self.plain, self._twin, self._restored = instances
        self.remarks: dict[str, str] = {}  # by method
        self.position = 0  # of the current step
        self.agreed = 0  # the instances were equal before the step at this position
        self._name, self._describe = install.info.name, describe
        self._classes = CallerClasses([install.code])
        self._raises: Counter[tuple[str, str]] = Counter()
        self._conditions: Counter[str] = Counter()
        self._lost: set[str] = set()  # the attributes that a snapshot has changed

    def run(
        self,
        steps: Sequence[Step],
        careful: range,
        deadline: float,
        observe: Callable[[Instance, MethodCall | None], None] = lambda *_: None,
    ) -> None:
        """Raises Finding, and TimeoutError after the deadline of `time.monotonic`.

        `observe` gets the plain instance before each call, and at the end.
        """
        stride = len(steps) // LATER_COMPARISONS + 1
        last: MethodCall | None = None  # since the last comparison
        for self.position, (id, time_us, what, stamp) in enumerate(steps):
            if time.monotonic() > deadline:
                raise TimeoutError
            if isinstance(what, MethodCall):
                observe(self.plain, what)
                self._examine_condition(what, is_careful=self.position in careful)
                self._execute(last := what, id, time_us, stamp)
            is_due = self.position < FIRST_STEPS or self.position in careful
            is_due |= isinstance(what, CopyState) or (len(steps) - 1 - self.position) % stride == 0
            if is_due and last is not None:
                self._compare_instances(last)
                self._restore(last)
                last, self.agreed = None, self.position + 1
            if isinstance(what, CopyState):
                self._compare_member(what, steps)
        observe(self.plain, None)

    def _examine_condition(self, call: MethodCall, *, is_careful: bool) -> None:
        if call.key not in self.plain.interface.conditions:
            return
        self._conditions[call.key] += 1
        if self._conditions[call.key] > MAX_CONDITIONS and not is_careful:
            holds(self.plain, call)  # if that changes it, it will differ from its twin
            return
        holds(self.plain, call)  # it may add a key to a `defaultdict`, as the call would
        before = digests_of(self.plain)
        holds(self.plain, call)
        if changed := _differing(before, digests_of(self.plain)):
            raise Finding(
                "read-only conditions",
                f"The condition of {self._describe(call)} changes {self._fields(changed)} each "
                "time. The leader must rebuild its copy whenever it has checked it.",
            )

    # --- results ----------------------------------------------------------------------------------

    def _execute(self, call: MethodCall, id: int, time_us: int, stamp: bytes) -> None:
        request: Any = call.request
        self._host.query_stamp = stamp

        def run(instance: Instance) -> CallOutcome:
            if type(request) is Call:
                return instance.call_all([request], id, time_us, stamp)[0]
            if type(request) is RunTimer:
                timer, (status, value, text) = instance.run_timer(id, time_us, stamp)
                call.key = f"the timer {timer.method}" if timer else call.key
                return CallOutcome(0, id, time_us, value, 0, status, text)
            return instance.query_all([request], time_us)[0]

        expected = run(self.plain)
        if not call.is_write:
            again = run(self.plain)
        elif expected.status is Status.RAISED and self._examines(call, expected):
            before, again = digests_of(self._twin), run(self._twin)
            if changed := _differing(before, digests_of(self._twin)):
                self.remarks[call.key] = (
                    f"{self._describe(call)} changed {self._fields(changed)} and then "
                    f"{self._text(expected)}. The change remains: validate before changing a field."
                )
        else:
            again = run(self._twin)
        if type(request) is RunTimer and expected.status is Status.RAISED:
            self.remarks.setdefault(call.key, f"T{call.key[1:]} {self._text(expected)}.")
        if not self._are_equal(expected, again):
            if not call.is_write:
                self._compare_instances(call)
            raise Finding(
                "determinism",
                f"{self._describe(call)} is not deterministic: in the same state, it "
                f"{self._text(expected)}, and then {self._text(again)}. {ADVICE}",
            )
        if not self._are_equal(expected, restored := run(self._restored)):
            self._fail_restore(
                f"{self._describe(call)} {self._text(expected)} on a plain instance, but "
                f"{self._text(restored)} on one that was restored from a snapshot."
            )
        if call.ok and call.outcome and not self._are_equal(expected, call.outcome):
            raise Finding(
                "linearizability",
                f"{self._describe(call)} {self._text(call.outcome)}, but on a plain {self._name} "
                f"with the same calls before, it {self._text(expected)}. Unless the protocol is at "
                "fault, the method depends on its process, as the order of a set literal does.",
            )

    def _examines(self, call: MethodCall, raised: CallOutcome) -> bool:
        kind = call.key, type(self._value(raised)).__name__
        self._raises[kind] += 1
        return call.key not in self.remarks and self._raises[kind] <= MAX_RAISES

    def _are_equal(self, one: CallOutcome, other: CallOutcome) -> bool:
        """As on the members, only the type of an exception counts: its text may have an address."""
        if one.status is not other.status or one.value == other.value:
            return other.status in (one.status, Status.DEFERRED)
        values = self._value(one), self._value(other)
        if one.status is not Status.RETURNED:
            return type(values[0]) is type(values[1])
        return digest_of(values[0]) == digest_of(values[1])

    def _value(self, outcome: CallOutcome) -> Any:
        try:
            return result_of("it", outcome, self._classes)
        except Exception as error:  # noqa: BLE001  a user's class may raise anything
            return error

    def _text(self, outcome: CallOutcome) -> str:
        if is_waiting(outcome):
            return "found its condition false"
        verb = "returned" if outcome.status is Status.RETURNED else "raised"
        return f"{verb} {brief(self._value(outcome))}"

    # --- states -----------------------------------------------------------------------------------

    def _compare_instances(self, call: MethodCall) -> None:
        fields = digests_of(self.plain)
        if names := _differing(fields, digests_of(self._twin)):
            if call.is_write:
                raise Finding(
                    "determinism",
                    f"{self._describe(call)} is not deterministic: after it, two instances with "
                    f"the same calls differ in {self._fields(names)}. {ADVICE}",
                )
            raise Finding(
                "read-only queries",
                f"The query {self._describe(call)} changed {self._fields(names)}. Only one member "
                "runs a query, so the copies differ: remove the change, or @raycons.query.",
            )
        if names := _differing(fields, digests_of(self._restored)):
            self._fail_restore(
                f"After {self._describe(call)}, an instance that was restored from a snapshot "
                f"differs from a plain one in {self._fields(names)}."
            )

    def _restore(self, call: MethodCall) -> None:
        old = self._restored
        try:
            self._restored = old.check_loads(old.image()[0], self._host)[0]
        except SnapshotError as error:
            explanation = f"After {self._describe(call)}, members can take no snapshot: {error}"
            raise Finding("snapshots", explanation) from None
        # A snapshot may leave out a cache. So that is only a fault if it has an effect.
        self._lost.update(_differing(_attributes(old.value), _attributes(self._restored.value)))

    def _fail_restore(self, explanation: str) -> None:
        if self._lost:
            cause = f"Pickling loses or changes {self._fields(sorted(self._lost))}."
        else:
            cause = "A snapshot keeps neither addresses nor the order of a set literal."
        raise Finding("snapshots", f"{explanation} {cause}")

    def _compare_member(self, copy: CopyState, steps: Sequence[Step]) -> None:
        if names := _differing(digests_of(self.plain), copy.fields):
            writes = (it.what for it in steps[self.position :: -1] if not it.place[1])
            last = next(writes, None)
            when = self._describe(last) if isinstance(last, MethodCall) else "the start"
            raise Finding(
                "equal copies",
                f"After {when}, the copy on {copy.member} differs from a plain {self._name} in "
                f"{self._fields(names)}. {ADVICE}",
            )

    def _fields(self, names: Sequence[str]) -> str:
        return ", ".join(f"{self._name}.{name}" for name in names)


def _attributes(value: object) -> dict[str, int]:
    """The digests of all attributes, including those that the object keeps out of its pickle."""
    with contextlib.suppress(TypeError):  # it has `__slots__`
        return {"": 0} | {name: digest_of(field) for name, field in vars(value).items()}
    return {}


def _differing(ours: Mapping[str, int], theirs: Mapping[str, int]) -> list[str]:
    """The names with different digests. A digest of 0 cannot be compared."""
    pairs = {name: (ours.get(name), theirs.get(name)) for name in ours.keys() | theirs.keys()}
    return sorted(name for name, (a, b) in pairs.items() if a != b and 0 not in (a, b))
