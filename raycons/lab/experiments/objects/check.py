"""Decides whether a replicated object has behaved like one plain instance of its class."""

import contextlib
import time
from collections.abc import Sequence
from functools import partial
from typing import cast

from raycons.lab.experiments.calls import MethodCall
from raycons.lab.experiments.contract import BuiltInBackend
from raycons.lab.experiments.objects.order import Describe, Finding, Step, log_order, without_gaps
from raycons.lab.experiments.objects.specification import Specification
from raycons.lab.experiments.objects.waiting import BlockedWaiters
from raycons.lab.experiments.objects.workload import ObjectWorkload
from raycons.lab.experiments.verdict import INCONCLUSIVE, Verdict
from raycons.runtime.objects.digests import field_digests
from raycons.runtime.objects.outcomes import CallerClasses
from raycons.runtime.state_machines.journal import Record
from raycons.runtime.state_machines.kv.objects import (
    Call,
    Query,
    RunTimer,
    Status,
    is_waiting,
)
from raycons.util.formatting import brief


def judge_object(
    backend: BuiltInBackend, workload: ObjectWorkload, start_s: float, timeout_s: float
) -> Verdict:
    """Check everything so far; `start_s` is time 0. Raises TimeoutError if that takes too long."""
    deadline = time.monotonic() + timeout_s
    # On Ray, clients continue meanwhile. The reports must cover each answer, and name no call that
    # is missing here.
    now, reports = backend.now, backend.object_reports()
    calls = cast(list[MethodCall], [call.as_of(now) for call in list(workload.calls)])
    waiting = [call for call in workload.waiting.copy().values() if call.as_of(now) is call]
    name = workload.install.info.name
    describe = partial(_describe, CallerClasses([workload.install.code]), start_s)
    remarks: list[str] = []
    finding, checked = None, 0
    try:
        ordered = log_order(calls, reports, describe)
        steps = without_gaps(ordered, workload.first_revision)
        checked = sum(map(_is_call, steps))
        if missing := sum(map(_is_call, ordered)) - checked:
            remarks.append(
                f"The results of the last {missing:,} calls were not checked, because no member "
                "has reported a call before them."
            )
        blocked = BlockedWaiters(
            waiting if len(steps) == len(ordered) else [], calls, now, describe
        )
        _repeat(workload.installed, steps, describe, deadline, remarks, blocked)
        if found := max((copy.divergence for copy in reports.copies), key=len, default=""):
            raise Finding("equal copies", f"{found[0].upper()}{found[1:]}.")
    except Finding as raised:
        finding = raised
    except TimeoutError:
        if not backend.violations:
            message = f"the history was not checked within {timeout_s:g} s; raise timeout="
            raise TimeoutError(message) from None
    remarks += _lost_results(calls)
    if backend.violations:  # everything else is a consequence
        first = backend.violations[0]
        explanation = first.explanation + ("" if finding is None else f" {finding.explanation}")
        return Verdict(first.invariant, finding is None, explanation, tuple(remarks))
    if finding is not None:
        return Verdict(finding.invariant, False, finding.explanation, tuple(remarks))
    if reason := _why_untested(calls, checked):
        return Verdict(INCONCLUSIVE, True, f"{name} was not tested: {reason}", tuple(remarks))
    explanation = (
        f"The history of {checked:,} calls is linearizable: a plain {name} returns the same "
        "results, also when it is restored from snapshots. The members' copies agree with it."
    )
    return Verdict(None, True, explanation, tuple(remarks))


def _why_untested(calls: Sequence[MethodCall], checked: int) -> str:
    """Why the run says nothing about the class or one of its methods, or ""."""
    answers: dict[str, set[object]] = {}  # the names of exceptions, and None for a result
    for call in calls:
        if call.ok:
            answers.setdefault(call.key, set()).add(call.answer)
    for method, seen in answers.items():
        if seen == {"TypeError"}:
            return f"every call of {method} raised TypeError. Check the arguments in calls=."
    if not checked or not any(None in seen for seen in answers.values()):
        return "no call has returned. See the columns `raised` and `error` of operations()."
    return ""


def _is_call(step: Step) -> bool:
    return isinstance(step.what, MethodCall) and type(step.what.request) is not RunTimer


def _repeat(
    installed: Record,
    steps: list[Step],
    describe: Describe,
    deadline: float,
    remarks: list[str],
    blocked: BlockedWaiters,
) -> None:
    """Run the steps on plain instances. Raises the Finding of the first step that is at fault."""
    quick = Specification(installed, describe)
    try:
        quick.run(steps, range(0), deadline, blocked.observe)
    except Finding:
        if quick.agreed < quick.position:
            with contextlib.suppress(TimeoutError):  # the later finding is true as well
                careful = range(quick.agreed, quick.position + 1)
                Specification(installed, describe).run(steps[: careful.stop], careful, deadline)
        raise
    finally:
        remarks += quick.remarks.values()
    blocked.check()
    if names := field_digests(quick.plain.value).not_compared:
        remarks.append(f"These fields were not compared, or only in part: {', '.join(names)}.")


def _lost_results(calls: Sequence[MethodCall]) -> list[str]:
    """One remark for each method whose arguments or results do not reach their receiver."""
    outcomes = [(call.key, call.outcome) for call in reversed(calls) if call.outcome]
    lost = (Status.RESULT_LOST, Status.REFUSED)
    texts = {name: it.text for name, it in outcomes if it.status in lost and not is_waiting(it)}
    return [*texts.values()]


def _describe(classes: CallerClasses, start_s: float, call: MethodCall) -> str:
    if not isinstance(call.request, Call | Query):
        return call.key
    try:
        arguments = ", ".join(map(brief, classes.loads(call.request.arguments)))
    except Exception:  # noqa: BLE001  a user's class may raise anything
        arguments = "..."
    when = f"at {call.start_s - start_s:.4f} s" if call.start_s >= start_s else "before time 0"
    return f"{call.key}({arguments}) by client {call.client} {when}"
