"""A cluster of nodes that takes one step at a time, and describes what each step did."""

from __future__ import annotations

import math
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from html import escape
from pathlib import Path
from typing import Any

from raycons.charts import Chart, Event, Kind
from raycons.charts.saving import check_file_name
from raycons.errors import BadArgument
from raycons.formatting import shortened
from raycons.lab.bench.harness.job_files import keep_for_download
from raycons.lab.checking.nodes.cluster import MAX_TIMER_CALLS, Action, Cluster, Step
from raycons.lab.checking.nodes.faults import Faults
from raycons.lab.checking.nodes.links import Message
from raycons.lab.checking.nodes.prints import captured_prints
from raycons.lab.checking.nodes.progress import INCONCLUSIVE, settle
from raycons.lab.checking.nodes.specification import Predicates, Specification
from raycons.lab.experiments.spec import check_count
from raycons.lab.experiments.verdict import Verdict
from raycons.lab.nodes.agreement import rival_leader_remarks
from raycons.lab.nodes.host import Effects, timer_key, timer_name
from raycons.lab.nodes.inspection import real_clock_remarks
from raycons.lab.nodes.node import Node
from raycons.lab.nodes.values import format_value
from raycons.numeric import real_number
from raycons.trace.page import data_uri

MAX_VALUE_CHARACTERS = 200
MAX_PRINTED_LINES = 20  # per step
INDENT = " " * 7


class Scenario:
    """Runs a `Node` class one handler at a time. The counterexamples of `check` are scenarios.

    Nothing happens by itself, so a message only arrives if you deliver it. A step is skipped if its
    message was never sent, its timer is not set, or the fault model rules it out. That lets a
    counterexample pass as a test once its bug is fixed, with a remark on the skipped steps. Print
    the scenario, or display it in a notebook, to see the steps.

    Args:
        protocol: a subclass of `Node`.
        replicas: the number of members, named "m1" and so on. By default the class's, or three.
        seed: determines each member's `random`, and the rate of its clock.
        faults: the fault model; by default the class's.
        always: as in `check`.
        eventually: as in `check`. Only `settle` tests it.
        linearizable: if False, the clients' history need not be linearizable.
    """

    def __init__(
        self,
        protocol: type[Node],
        *,
        replicas: int | None = None,
        seed: int = 0,
        faults: Faults | None = None,
        always: Predicates = None,
        eventually: Predicates = None,
        linearizable: bool = True,
    ) -> None:
        spec = Specification(protocol, faults, always, eventually, linearizable)
        size = (protocol.replicas or 3) if replicas is None else replicas
        self._lines: list[str] = []
        self._events: list[Event] = []
        self._count = 0
        self._skipped: list[str] = []
        self._has_settled = False
        with self._showing_prints("     on_start "):
            self._cluster = Cluster(spec, check_count("replicas", size, least=1), seed)
        if spec.faults.drift:
            rates = ", ".join(f"{name} {rate:.6g}" for name, rate in self._cluster.rates.items())
            self._lines.append(f"     (the rates of the clocks: {rates})")
        self._draw_sends(self._cluster.take_outbox())

    @property
    def nodes(self) -> dict[str, Any]:
        """The running instances of your class, by name."""
        return self._cluster.nodes()

    def request(self, member: str, op: str, key: str = "x") -> None:
        """Send a new client's request to a member. A write gets a unique value."""
        if op not in self._cluster.operations:
            raise BadArgument(f"op={op!r}: the class serves only {self._cluster.operations}")
        self._step("request", member, (op, key))

    def deliver(self, sender: str, to: str, kind: str, number: int | None = None) -> None:
        """Deliver the `number`th message of this kind between two members, counting from 1.

        By default, it is the latest one that the fault model allows.
        """
        self._check_names(sender, to, handler=kind)
        sent = self._cluster.sent.get((sender, to, kind), [])
        position = len(sent) if number is None else check_count("number", number, least=1)
        if 1 <= position <= len(sent):
            latest = self._cluster.latest((sender, to, kind)) if number is None else None
            self._step("deliver", to, latest or sent[position - 1])
        else:
            self._skip(f"{sender} has not sent that {kind} to {to}")

    def fire(self, member: str, timer: str, **fields: Any) -> None:
        """Advance the clock to a timer's deadline, and call its handler.

        Among several with this name, it is the one with these fields, or else the earliest.
        """
        self.tick(member, timer_key(timer, fields), limit=1)

    def tick(self, member: str, timer: str, limit: int = MAX_TIMER_CALLS) -> None:
        """Fire a timer until it has an effect, but at most `limit` times, as one step.

        A call has no effect if it only changes the node's fields and sets the same timer again.
        To choose a timer by its fields, write it as in "retry(slot=3)".
        """
        self._check_names(member, handler=timer_name(str(timer)))
        cluster = self._cluster
        if "(" in timer and not cluster.violation and timer not in cluster.hosts[member].timers:
            self._skip(f"{member} has not set the timer {timer}")
        else:
            self._step("fire", member, timer, check_count("limit", limit, least=1))

    def kill(self, member: str) -> None:
        """Crash a member, which stays down until `restart`."""
        self._step("kill", member, None)

    def lose(self, sender: str, to: str, count: int = 1) -> None:
        """Lose a killed member's last messages to another member, unless they have arrived.

        This needs `Faults(partial_sends=True)`, and the sender cannot restart afterward.
        """
        self._check_names(to)
        self._step("lose", sender, (to, check_count("count", count, least=1)))

    def restart(self, member: str) -> None:
        """Crash a member unless it is down, and start it again with only its persistent fields."""
        self._step("restart", member, None)

    def advance_to(self, seconds: float) -> None:
        """Move the clock forward to this time, without firing any timers."""
        if (at_s := real_number(seconds)) is None or not math.isfinite(at_s):
            raise BadArgument(f"seconds={seconds!r}: expected a number")
        self._cluster.now = max(self._cluster.now, at_s)
        self._lines.append(f"     (the clock reaches {self._cluster.now:.3f} s)")

    def settle(self, *, must_decide: bool = False) -> None:
        """Run without faults until `eventually` holds, and then until reads and a write succeed.

        Anything else is a violation. Killed members stay down, and the messages in flight are lost
        if the model has loss. If the timer calls run out, the verdict is false, and its `invariant`
        is "inconclusive". `must_decide` requires a call of `decide`, even if the class shows none.
        """
        fate = "are lost" if self._cluster.spec.faults.loss else "arrive"
        with self._showing_prints():
            stall = settle(self._cluster, must_decide)
            self._write(f"messages in flight {fate}, and the faults end. The state afterward:")
        self._cluster.violation = self._cluster.violation or stall
        self._cluster.outbox.clear()
        self._has_settled = True
        for member in self.nodes:
            fields = ", ".join(
                f"{name}={_short(text)}" for name, text in self._fields(member).items()
            )
            self._lines.append(f"{INDENT}{member}: {fields or 'no fields'}")

    def check(self) -> Verdict:
        """Judge the steps so far. Raises TimeoutError if the history is too hard to check."""
        cluster, remarks = self._cluster, tuple(self._remarks())
        try:
            anomaly = cluster.history.anomaly()
        except TimeoutError as error:
            if cluster.spec.linearizable:
                raise
            anomaly = str(error)
        violation, is_unsafe = cluster.violation, anomaly and cluster.spec.linearizable
        if violation and not (is_unsafe and violation.invariant == INCONCLUSIVE):
            return Verdict(violation.invariant, anomaly is None, violation.explanation, remarks)
        if anomaly and cluster.spec.linearizable:
            return Verdict("linearizability", False, anomaly, remarks)
        return Verdict(None, anomaly is None, "No violation.", remarks)

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the diagram to a .svg, .png or .pdf file, or with the steps to a .html file.

        PNG and PDF need `raycons[pictures]`.
        """
        check_file_name(file := Path(path), ".html")
        file.parent.mkdir(parents=True, exist_ok=True)
        if file.suffix.lower() == ".html":
            head = "<!doctype html><meta charset=utf-8><title>Scenario</title>"
            file.write_text(head + self._repr_html_(), encoding="utf-8")
        else:
            self.chart().save(file)
        keep_for_download(file)

    def chart(self) -> Chart:
        """The message diagram, without the messages that were never delivered."""
        arrived = {event.message for event in self._events if event.kind is Kind.RECEIVED}
        events = [e for e in self._events if e.kind is not Kind.SENT or e.message in arrived]
        return Chart(events, self._cluster.members, since_s=0.0)

    def __repr__(self) -> str:
        steps, chart = "\n".join(self._lines) or "No steps after on_start.", self.chart()
        return f"{steps}\n\n{chart}".rstrip() if chart.events else steps

    def _repr_html_(self) -> str:
        chart = self.chart()
        image = f'<img style="max-width: 100%" src="{data_uri(chart.svg())}" alt="Message diagram">'
        return preformatted("\n".join(self._lines)) + (image if chart.events else "")

    def _remarks(self) -> Iterator[str]:
        cluster = self._cluster
        if self._skipped and not cluster.violation:
            count = f"{len(self._skipped)} of {self._count}"
            yield f"The scenario skipped {count} steps, first {self._skipped[0]}."
        if cluster.spec.eventually and not (self._has_settled or cluster.violation):
            yield "eventually= was not tested, because the scenario never calls settle()."
        yield from cluster.remarks.values()
        yield from rival_leader_remarks(cluster.leaders)
        yield from real_clock_remarks(cluster.spec.protocol)

    @contextmanager
    def _showing_prints(self, prefix: str = INDENT) -> Iterator[None]:
        """Add what the handlers print to the last step, and also pass it on."""
        with captured_prints() as texts:
            yield
        if printed := "".join(texts):
            sys.stdout.write(printed)
        lines = printed.splitlines()
        if (omitted := len(lines) - MAX_PRINTED_LINES) > 0:
            self._lines.append(f"{prefix}prints {omitted:,} lines, and then")
        self._lines += [f"{prefix}prints: {line}" for line in lines[-MAX_PRINTED_LINES:]]

    def _skip(self, reason: str) -> None:
        self._write(f"skipped: {reason}")
        self._skipped.append(f"step {self._count}: {reason}")

    def _check_names(self, *members: str, handler: str = "start") -> None:
        for member in members:
            if member not in self._cluster.members:
                raise BadArgument(f"{member!r} is not one of {', '.join(self._cluster.members)}")
        if not hasattr(self._cluster.spec.protocol, f"on_{handler}"):
            raise BadArgument(f"{self._cluster.spec.protocol.__name__} has no on_{handler}")

    def _step(self, action: Action, member: str, detail: Any, max_calls: int = 1) -> None:
        self._check_names(member)
        cluster = self._cluster
        if cluster.violation:
            self._skip("a violation has ended the run")
            return
        before, was_down = self._fields(member), member in cluster.down
        with self._showing_prints():
            if (effects := cluster.do(action, member, detail, max_calls)) is None:
                self._skip(_obstacle(action, member, detail, was_down))
                return
            if was_down and action == "restart":
                self._write(f"{member} restarts")
                self._draw(member, Kind.RESTARTED, f"restarts ({self._count})")
            else:
                self._describe(cluster.steps[-1])
        after = self._fields(member)
        for name in before | after:
            if (old := before.get(name, "unset")) != (new := after.get(name, "unset")):
                self._lines.append(f"{INDENT}{name}: {_change(old, new)}")
        for outcome in self._outcomes(effects):
            self._lines.append(INDENT + outcome)
            self._draw(member, Kind.CHOSEN, outcome)
        self._draw_sends(cluster.take_outbox())

    def _describe(self, step: Step) -> None:
        cluster, member, detail = self._cluster, step.member, step.detail
        if step.action == "deliver":
            fields = cluster.bodies[detail].items()
            shown = ", ".join(f"{name}={_short(format_value(value))}" for name, value in fields)
            again = " again" * any(each.detail == detail for each in cluster.steps[:-1])
            self._write(f"{member} receives {detail.kind}({shown}) from {detail.sender}{again}")
            label = f"{detail.kind} ({self._count})"
            if detail.sender == member:
                self._draw(member, Kind.NOTE, f"its own {label}")
            else:
                self._draw(member, Kind.RECEIVED, label, str(detail), detail.sender)
        elif step.action == "fire":
            repeats = cluster.repeats.get(step.id)
            times = f" {repeats + 1:,} times" if repeats else ""
            self._write(f"{member}'s timer {detail} fires{times}")
            self._draw(member, Kind.NOTE, f"{detail} ({self._count})")
        elif step.action == "request":
            request = format_value(cluster.history.requests[len(cluster.history.requests)])
            self._write(f"{member} receives {request} from a client")
            self._draw(member, Kind.NOTE, f"{request} ({self._count})")
        elif step.action == "lose":
            assert cluster.links is not None
            to, count = detail
            kinds = ", ".join(message.kind for message in list(cluster.links.lost)[-count:])
            last = "message" if count == 1 else f"{count} messages"
            self._write(f"{member}'s crash loses its last {last} to {to}: {_short(kinds)}")
        elif step.action == "kill":
            self._write(f"{member} crashes and stays down")
            self._draw(member, Kind.CRASHED, f"crashes ({self._count})")
        else:
            self._write(f"{member} crashes and restarts")
            self._draw(member, Kind.CRASHED, f"crashes ({self._count})")
            self._draw(member, Kind.RESTARTED, "restarts")

    def _outcomes(self, effects: Effects) -> Iterator[str]:
        history = self._cluster.history
        for slot, value in effects.decisions:
            yield f"decides {format_value(slot)}: {_short(format_value(value))}"
        for reply in effects.replies:
            if history.replies.get(reply.request_id) is reply:
                request = history.requests[reply.request_id]
                result = repr(reply.result) if request.op == "get" else "ok"
                name = format_value(request)
                yield f"refuses {name}" if reply.refused else f"replies {result} to {name}"

    def _fields(self, member: str) -> dict[str, str]:
        fields = vars(self._cluster.hosts[member].node).items()
        return {name: format_value(v) for name, v in fields if name not in Node.__annotations__}

    def _write(self, text: str) -> None:
        self._count += 1
        self._lines.append(f"{self._count:>3}. {text}")

    def _draw(self, member: str, kind: Kind, text: str, message: str = "", peer: str = "") -> None:
        self._events.append(Event(self._cluster.now, member, kind, text, message, peer))

    def _draw_sends(self, messages: list[Message]) -> None:
        for message in messages:
            self._draw(message.sender, Kind.SENT, message.kind, str(message), message.to)


def preformatted(text: str) -> str:
    """Plain text as HTML."""
    return f'<pre style="white-space: pre-wrap">{escape(text)}</pre>'


def _obstacle(action: Action, member: str, detail: Any, is_down: bool) -> str:
    if action == "lose":
        return f"the fault model does not let {member} lose a message to {detail[0]} now"
    if is_down:
        return f"{member} is down" + " for good, since it has lost messages" * (action == "restart")
    if action == "fire":
        return f"{member} has not set the timer {detail}"
    if action == "deliver":
        return f"the fault model does not let that {detail.kind} reach {member} now"
    return "the fault model allows no further crash"


def _change(old: str, new: str) -> str:
    """Two values. Long ones are shown from shortly before their first difference."""
    same = os.path.commonprefix([old, new])  # noqa: RUF071 (these are not paths)
    if len(same) > 60 and (start := same.rfind(", ", 0, -20)) > 0:
        old, new = f"...{old[start:]}", f"...{new[start:]}"
    return f"{_short(old)} -> {_short(new)}"


def _short(text: str) -> str:
    return shortened(text, MAX_VALUE_CHARACTERS)
