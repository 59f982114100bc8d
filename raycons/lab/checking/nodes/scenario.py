"""A cluster of nodes that takes one step at a time."""

import math
import os
from collections.abc import Iterator
from typing import Any

from raycons.arguments import check_int, check_number
from raycons.charts import Chart
from raycons.errors import BadArgument
from raycons.lab.checking.nodes.cluster import MAX_TIMER_CALLS, Action
from raycons.lab.checking.nodes.faults import Faults
from raycons.lab.checking.nodes.fields import fields_of
from raycons.lab.checking.nodes.prints import captured_prints
from raycons.lab.checking.nodes.progress import settle
from raycons.lab.checking.nodes.specification import Predicates, Specification
from raycons.lab.checking.nodes.transcript import Transcript
from raycons.lab.experiments.verdict import INCONCLUSIVE, Verdict
from raycons.lab.nodes.agreement import rival_leader_remarks
from raycons.lab.nodes.host import timer_key, timer_name
from raycons.lab.nodes.inspection import real_clock_remarks
from raycons.lab.nodes.node import Node


class Scenario:
    """Runs a `Node` class one handler at a time. The counterexamples of `check` are scenarios.

    Nothing happens by itself, so a message only arrives if you deliver it. A step is skipped if its
    message was never sent, its timer is not set, or the fault model rules it out. That lets a
    counterexample pass as a test once its bug is fixed, with a remark on the skipped steps. Print
    the scenario to see the steps, or display it in a notebook to step through them.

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
        self._transcript = Transcript(spec, check_int("replicas", size, least=1), seed)
        self._cluster = self._transcript.cluster
        self._skipped: list[str] = []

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
        position = len(sent) if number is None else check_int("number", number, least=1)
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

        A call has no effect if it sets the same timer again, and at most changes the node's fields,
        postpones other timers and repeats decisions. A timer that backs off also ends the step.
        To choose a timer by its fields, write it as in "retry(slot=3)".
        """
        self._check_names(member, handler=timer_name(str(timer)))
        cluster = self._cluster
        if "(" in timer and not cluster.violation and timer not in cluster.hosts[member].timers:
            self._skip(f"{member} has not set the timer {timer}")
        else:
            self._step("fire", member, timer, check_int("limit", limit, least=1))

    def kill(self, member: str) -> None:
        """Crash a member, which stays down until `restart`."""
        self._step("kill", member, None)

    def lose(self, sender: str, to: str, count: int = 1) -> None:
        """Lose a killed member's last messages to another member, unless they have arrived.

        This needs `Faults(partial_sends=True)`, and the sender cannot restart afterward.
        """
        self._check_names(to)
        self._step("lose", sender, (to, check_int("count", count, least=1)))

    def restart(self, member: str) -> None:
        """Crash a member unless it is down, and start it again with only its persistent fields."""
        self._step("restart", member, None)

    def advance_to(self, seconds: float) -> None:
        """Move the clock forward to this time, without firing any timers."""
        at_s = check_number("seconds", seconds, "a number", least=-math.inf)
        self._cluster.now = max(self._cluster.now, at_s)
        self._transcript.add_note(f"the clock reaches {self._cluster.now:.3f} s")

    def settle(self, *, must_decide: bool = False) -> None:
        """Run without faults until `eventually` holds, and then until reads and a write succeed.

        Anything else is a violation. Killed members stay down, and the messages in flight are lost
        if the model has loss. If the timer calls run out, the verdict is false, and its `invariant`
        is "inconclusive". `must_decide` requires a call of `decide`, even if the class shows none.
        """
        with self._transcript.keeping_prints():
            stall = settle(self._cluster, must_decide)
        self._cluster.violation = self._cluster.violation or stall
        self._cluster.outbox.clear()
        self._transcript.add_settling()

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
        """Write the diagram to a .svg, .png or .pdf file, or the player to a .html file.

        PNG and PDF need `raycons[pictures]`.
        """
        self._transcript.save(path, self._repr_html_)

    def chart(self) -> Chart:
        """The message diagram, without the messages that were never delivered."""
        return self._transcript.chart()

    def __repr__(self) -> str:
        steps, chart = self._transcript.text(), self.chart()
        return f"{steps}\n\n{chart}".rstrip() if chart.events else steps

    def _repr_html_(self) -> str:
        try:
            return self._transcript.html(self.check().explanation)
        except TimeoutError as error:
            return self._transcript.html(f"No verdict: {error}.")

    @captured_prints()
    def __setstate__(self, state: dict[str, Any]) -> None:
        if "_transcript" in state:
            vars(self).update(state)
            self._cluster.recover()
            return
        # 0.5.0 and 0.6.0 recorded too little for the player, so take their steps again.
        old = state["_cluster"]
        spec = old.spec if hasattr(old, "spec") else Specification(old.protocol)
        self._transcript = Transcript(spec, len(old.members), old.seed)
        self._cluster = cluster = self._transcript.cluster
        self._skipped = state.get("_skipped", [])
        for step in old.steps:
            cluster.now = max(cluster.now, step.at_s)
            self._step(step.action, step.member, step.detail)
        cluster.now, cluster.violation = old.now, old.violation
        if state.get("_has_settled"):
            cluster.settled_at = self._transcript.count

    def _remarks(self) -> Iterator[str]:
        cluster = self._cluster
        if self._skipped and not cluster.violation:
            count = f"{len(self._skipped)} of {self._transcript.count}"
            yield f"The scenario skipped {count} steps, first {self._skipped[0]}."
        if cluster.spec.eventually and not (cluster.settled_at or cluster.violation):
            yield "eventually= was not tested, because the scenario never calls settle()."
        yield from cluster.remarks.values()
        yield from rival_leader_remarks(cluster.leaders)
        yield from real_clock_remarks(cluster.spec.protocol)

    def _skip(self, reason: str) -> None:
        self._transcript.add(f"skipped: {reason}")
        self._skipped.append(f"step {self._transcript.count}: {reason}")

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
        before = fields_of(cluster.hosts[member].node)
        with self._transcript.keeping_prints():
            effects = cluster.do(action, member, detail, max_calls)
        if effects is None:
            self._skip(_obstacle(action, member, detail, member in cluster.down))
        else:
            self._transcript.add_executed(effects, before)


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
