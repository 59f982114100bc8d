"""A simulated cluster of nodes that executes steps, and makes no choices itself.

A lost message is one that no step delivers, and a duplicate is delivered by two steps. A member is
cut off while no step involves it. A timer never fires early: the clock jumps to its
deadline, which makes everything else late. So leases stay valid.

A tick is idle if it sets its timer again, and at most changes the node's fields, postpones other
timers and repeats decisions. One step can repeat a timer through its idle ticks, so a timeout is
one step even if the node polls for it. A backoff ends the step, or the clock would run away.

The cluster skips any step that the fault model rules out. That holds schedules, shrinking and
scenarios to the model alike.
"""

import math
from collections.abc import Iterable
from random import Random
from typing import Any, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from raycons.lab.checking.nodes.history import History
from raycons.lab.checking.nodes.links import Links, Message, formerly_named_tuple
from raycons.lab.checking.nodes.specification import Predicate, Specification
from raycons.lab.nodes.agreement import AgreementMonitor
from raycons.lab.nodes.host import Effects, Host, timer_name
from raycons.lab.nodes.journal import Change
from raycons.lab.nodes.mistakes import NodeError
from raycons.lab.nodes.sharing import SharedObjects

STEP_S = 1e-5  # so that no two handlers read the same time
MAX_TIMER_CALLS = 5000  # in one step, and per member while waiting for progress
MIN_BACKOFF_S = 0.5  # a shorter delay may grow within a step, as it does with jitter

Action = Literal["deliver", "fire", "request", "restart", "kill", "lose"]


@formerly_named_tuple
class Step(msgspec.Struct, frozen=True, gc=False):
    """A call of a handler, a crash after which the member stays down, or a loss in that crash."""

    id: int
    at_s: float  # the earliest time
    action: Action
    member: str
    detail: Any  # a Message, a timer's key, a request's (op, key), or a loss's (receiver, count)
    max_calls: int = 1  # of a timer, which repeats while its ticks are idle

    @property
    def handler(self) -> str:
        """The name of the method."""
        if self.action in ("deliver", "fire"):
            return f"on_{timer_name(self.detail) if self.action == 'fire' else self.detail.kind}"
        return "on_request" if self.action == "request" else "on_start"


class Violation(NamedTuple):
    """A property that a run has broken."""

    invariant: str
    explanation: str
    error: NodeError | None = None


class Cluster:
    """Starts the members. After a violation, it skips all steps."""

    def __init__(self, spec: Specification, replicas: int, seed: int) -> None:
        self.spec, self.seed, self.operations = spec, seed, spec.operations
        faults = spec.faults
        self.members = [f"m{number + 1}" for number in range(replicas)]
        self.hosts: dict[str, Host] = {}
        self.down: set[str] = set()
        self.crashes_left = math.inf if faults.crashes is None else faults.crashes
        self.now = 0.0
        self.rates = _clock_rates(self.members, faults.drift, seed)
        is_arbitrary = faults.loss and faults.duplicates and faults.reordering
        self.links = None if is_arbitrary and not faults.partial_sends else Links(faults)
        self.steps: list[Step] = []  # those that were executed
        self.repeats: dict[int, int] = {}  # by the id of a step, its calls after the first
        self.idle: set[int] = set()  # the ids of the steps that had only idle ticks
        self.outbox: list[Message] = []  # a schedule takes new messages from here
        self.bodies: dict[Message, dict[str, Any]] = {}
        self.sent: dict[tuple[str, str, str], list[Message]] = {}  # by sender, receiver and kind
        self.history = History()
        self.servers: list[str] = []  # the members that have served a client, the latest last
        self.agreement = AgreementMonitor()
        self.violation: Violation | None = None
        self._remarks: dict[str, str] = {}
        self._shared = SharedObjects(spec.protocol)
        self.deciders: set[str] = set()
        self.acceptors: set[str] = set()  # as announced; they need not learn a decision
        self.leaders: list[tuple[str, Any]] = []  # as announced, with their terms
        self.longest_timer_s = 0.0
        self._disks: dict[str, list[Change]] = {member: [] for member in self.members}
        self._randoms = {member: Random(f"{seed}/{member}") for member in self.members}
        self._decided: set[tuple[Host, Any]] = set()  # slots
        self._tick_delays_s: dict[tuple[Host, str], float] = {}  # the longest, by handler
        self._next_id = 0
        for member in self.members:
            self.do("restart", member)
        self.steps.clear()

    @property
    def remarks(self) -> dict[str, str]:
        """By topic; a caller may add more. It compares whole fields, so read it after the run."""
        for host in self.hosts.values():
            self._remarks |= host.remarks()
        self._remarks |= self._shared.remarks()
        return self._remarks

    def do(
        self, action: Action, member: str, detail: Any = None, max_calls: int = 1
    ) -> Effects | None:
        """Execute a new step now."""
        return self.execute(Step(self._next_id, self.now, action, member, detail, max_calls))

    def deliver(self, message: Message) -> Effects | None:
        """Deliver a message now, after those that it cannot overtake."""
        if self.links and message.to not in self.down:
            for earlier in self.links.ahead_of(message):
                self.do("deliver", earlier.to, earlier)
        return self.execute(Step(self._next_id, self.now, "deliver", message.to, message))

    def fire_next(self, until_s: float) -> bool:
        """Fire the earliest timer, if one is due by this time."""
        due = []
        for member, host in self.hosts.items():
            for timer, deadline in host.timers.items():
                if (at_s := deadline / self.rates[member]) <= until_s:
                    due.append((at_s, member, timer))
        return bool(due) and self.do("fire", *min(due)[1:]) is not None

    def latest(self, route: tuple[str, str, str]) -> Message | None:
        """The latest message with this sender, receiver and kind that can arrive now."""
        sent = reversed(self.sent.get(route, []))
        return next(filter(self.links.allows, sent) if self.links else sent, None)

    def owed(self) -> list[Message]:
        """The messages that have yet to arrive because the model has no loss, the oldest first."""
        return list(self.links.undelivered) if self.links and not self.spec.faults.loss else []

    def nodes(self) -> dict[str, Any]:
        """The running nodes, with their clocks up to date, or an expired lease would look held."""
        nodes = {}
        for member, host in self.hosts.items():
            if member not in self.down:
                nodes[member], host.node.now = host.node, self.now * self.rates[member]
        return nodes

    def objection(self, predicates: Iterable[Predicate]) -> str:
        """Why one of the predicates does not hold now, or ""."""
        for predicate in predicates:
            if objection := predicate.objection(self.nodes()):
                return objection
        return ""

    def take_outbox(self) -> list[Message]:
        """The messages that were sent since the last call."""
        messages, self.outbox = self.outbox, []
        return messages

    def execute(self, step: Step) -> Effects | None:
        """Execute a step and return its effects, or skip it if it is impossible."""
        at_s, action, member, detail = step.at_s, step.action, step.member, step.detail
        if self.violation or (member in self.down and action not in ("restart", "lose")):
            return None
        if action == "deliver":
            if detail not in self.bodies:  # shrinking removed its cause
                if (detail := self.latest(detail.route)) is None:
                    return None
                step = replace(step, detail=detail)
            if self.links:
                if not self.links.allows(detail):
                    return None
                self.links.deliver(detail)
        elif action == "fire":
            if detail not in (timers := self.hosts[member].timers):  # or changed its fields
                if not (
                    similar := [key for key in timers if timer_name(key) == timer_name(detail)]
                ):
                    return None
                step = replace(step, detail=min(similar, key=lambda key: (timers[key], key)))
            at_s = max(at_s, timers[step.detail] / self.rates[member])
        elif action == "lose":
            may_lose = self.spec.faults.partial_sends and member in self.down
            if not (may_lose and self.links and (count := self.links.lose(member, *detail))):
                return None
            step = replace(step, detail=(detail[0], count))
        elif member in self.down:
            if self.links and any(message.sender == member for message in self.links.lost):
                return None
        elif action != "request" and member in self.hosts:
            if self.crashes_left < 1:
                return None
            self.crashes_left -= 1
        if step.id >= self._next_id:
            self._next_id = step.id + 1
        self.steps.append(step)
        return self._fire(step, at_s) if action == "fire" else self._call(step, at_s)

    def recover(self) -> None:
        """Prepare an unpickled cluster for further steps, if it can take any."""
        if not self.violation:
            for member, host in self.hosts.items():
                host.recover(self._disks[member])

    def fail(self, error: NodeError) -> None:
        """End the run with an error in the user's code."""
        self.violation = Violation(error.invariant, str(error), error)

    def check_history(self) -> None:
        """Record a history that is not linearizable. Raises TimeoutError if that is undecided."""
        if self.spec.linearizable and not self.violation and (anomaly := self.history.anomaly()):
            self.violation = Violation("linearizability", anomaly)

    def _call(self, step: Step, at_s: float) -> Effects:
        self.now = (at_s if at_s > self.now else self.now) + STEP_S  # noqa: FURB136 (faster)
        try:
            effects = self._call_handler(step, self.now * self.rates[step.member])
        except NodeError as error:
            self.fail(error)
            return Effects()
        self._apply(effects, step.member, step.id)
        if self.spec.always and len(self.hosts) == len(self.members):
            self._check_always()
        return effects

    def _fire(self, step: Step, at_s: float) -> Effects:
        """Call a timer's handler while its ticks are idle, and return the last call's effects."""
        timers, calls = self.hosts[step.member].timers, 1
        while True:
            before, decided = dict(timers), len(self._decided)
            effects = self._call(step, at_s)
            timer = _next_tick(step.detail, effects, before)
            if not timer or self.violation or len(self._decided) > decided:
                return effects
            at_s = timers[timer] / self.rates[step.member]
            if self._backs_off(step, at_s - self.now) or calls == step.max_calls:
                self.idle.add(step.id)
                return effects
            self.repeats[step.id], calls = calls, calls + 1
            if timer != step.detail:
                step = replace(step, detail=timer)

    def _backs_off(self, step: Step, delay_s: float) -> bool:
        """Note the delay after an idle tick, and return whether it exceeds all earlier ones."""
        if delay_s < MIN_BACKOFF_S:
            return False
        key = self.hosts[step.member], step.handler
        longest_s = self._tick_delays_s.get(key, delay_s)
        self._tick_delays_s[key] = max(longest_s, delay_s)
        return delay_s > 1.01 * longest_s  # despite rounding

    def _check_always(self) -> None:
        if not self.violation and (objection := self.objection(self.spec.always)):
            self.violation = Violation("always", objection)

    def _call_handler(self, step: Step, now: float) -> Effects:
        action, member, detail = step.action, step.member, step.detail
        if action == "deliver":
            return self.hosts[member].deliver(now, detail.sender, detail.kind, self.bodies[detail])
        if action == "fire":
            host = self.hosts[member]
            return host.fire(max(now, host.timers[detail]), detail)  # despite rounding
        if action == "request":
            op, key = detail
            return self.hosts[member].request(now, self.history.begin(op, key, len(self.steps)))
        if action in ("kill", "lose"):
            self.down.add(member)
            self.hosts[member].timers.clear()
            return Effects()
        self.down.discard(member)
        random, disk, crashed = self._randoms[member], self._disks[member], self.hosts.get(member)
        self.hosts[member] = host = Host(self.spec.protocol, member, self.members, random, disk)
        if crashed is not None:
            self._remarks |= crashed.remarks()
            host.journal.check_recovered(crashed.journal)
        return host.start(now)

    def _apply(self, effects: Effects, member: str, cause: int) -> None:
        if effects.changes:
            self._disks[member] += effects.changes
        for send in effects.sends:
            to, kind = send.to, send.kind
            similar = self.sent.setdefault((member, to, kind), [])
            number = similar[-1].number + 1 if similar and similar[-1].cause == cause else 0
            message = Message(member, to, kind, cause, number)
            similar.append(message)
            self.outbox.append(message)
            self.bodies[message] = send.fields
            if self.links:
                self.links.send(message)
        for reply in effects.replies:
            self.history.end(reply, len(self.steps))
            if not reply.refused and self.servers[-1:] != [member]:
                self.servers = [*(each for each in self.servers if each != member), member]
        if effects.timers:
            for deadline in effects.timers.values():
                delay_s = (deadline or 0) / self.rates[member] - self.now
                self.longest_timer_s = max(self.longest_timer_s, delay_s)
        for role, term in effects.announcements:
            if role.lower() == "leader":
                self.leaders.append((member, term))
            elif role.lower() == "acceptor":
                self.acceptors.add(member)
        for decision in effects.decisions:
            self.deciders.add(member)
            self._decided.add((self.hosts[member], decision[0]))
            if conflict := self.agreement.observe(member, decision):
                self.violation = self.violation or Violation("agreement", conflict)


def _next_tick(timer: str, effects: Effects, before: dict[str, float]) -> str | None:
    """The timer's new key, unless the call had another effect. Its fields may count the ticks."""
    if effects.sends or effects.replies or effects.announcements:
        return None
    if len(effects.timers) == 1 and effects.timers.get(timer) is not None:  # as usual, and faster
        return timer
    started = []
    for key, deadline in effects.timers.items():
        if deadline is None:
            return None
        if key == timer or deadline < before.get(key, math.inf):
            started.append(key)
    return started[0] if len(started) == 1 and timer_name(started[0]) == timer_name(timer) else None


def _clock_rates(members: list[str], drift: float, seed: int) -> dict[str, float]:
    """Most clocks are as slow or as fast as allowed, where a margin is the most likely to fail."""
    if not drift:
        return dict.fromkeys(members, 1.0)
    random = Random(f"{seed}/clocks")
    return {
        it: 1 + drift * random.choice([-1, -1, 1, 1, 1, random.uniform(-1, 1)]) for it in members
    }
