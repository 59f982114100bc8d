"""Runs a `Node` class through one schedule per seed, and turns violations into scenarios."""

import contextlib
import os
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from random import Random
from typing import Any

from raycons.arguments import check_int
from raycons.errors import BadArgument
from raycons.lab.checking.contract import Counterexample, Run
from raycons.lab.checking.nodes.cluster import MAX_TIMER_CALLS, Cluster, Step, Violation
from raycons.lab.checking.nodes.faults import check_switch
from raycons.lab.checking.nodes.healthy import HealthyRun
from raycons.lab.checking.nodes.leader_changes import LeaderChanges
from raycons.lab.checking.nodes.members_down import unpromised_remarks, with_members_down
from raycons.lab.checking.nodes.prints import captured_prints
from raycons.lab.checking.nodes.progress import PROGRESS_UNKNOWN, drain, settle
from raycons.lab.checking.nodes.scenario import Scenario
from raycons.lab.checking.nodes.schedules import Bursts, Duel, Phases, Races, Schedule, Timed
from raycons.lab.checking.nodes.shrinking import shrink
from raycons.lab.checking.nodes.specification import Specification
from raycons.lab.checking.nodes.ticks import Ticks, foldings
from raycons.lab.checking.program import Step as Call
from raycons.lab.experiments.verdict import INCONCLUSIVE
from raycons.lab.nodes.agreement import rival_leader_remarks
from raycons.lab.nodes.inspection import real_clock_remarks, refers_to
from raycons.lab.nodes.mistakes import NodeError
from raycons.lab.nodes.node import Node

OPTIONS = ("replicas", "keys", "liveness", "faults", "always", "eventually", "linearizable")
# Seeds take turns.
SCHEDULES = [
    it for other in (Duel, Bursts, Phases, Races, Duel, Timed) for it in (other, LeaderChanges)
]
TRIALS = Races, LeaderChanges, Bursts  # to learn which timers tick
TICK_BUDGET = 1000  # calls of timers that are not known to tick, in a trial run
TICK_SEEDS = 7  # and with one seed in so many, since a timeout may only change the node's fields
SHORTER_RUNS = 90  # to try before shrinking
SHRINK_BUDGET = 60_000  # steps in all replays of one counterexample
TICKS_PER_STEP = 10  # in that budget
PROGRESS_UNCHECKED = (
    "Progress was not checked, because the class has no clients and never called decide. State its "
    "goal with eventually=, or pass liveness=False."
)
HELPER_NEVER_DECIDED = (
    "Progress was not checked. A helper calls decide, but no run reached that call. If it should "
    "have, the protocol is stuck. Otherwise state its goal with eventually=, or pass "
    "liveness=False."
)


@dataclass(frozen=True, repr=False)
class NodeCounterexample(Counterexample):
    """A counterexample whose program is a `Scenario`. Its `_protocol` is a `Specification`."""

    _settles: bool  # whether the violation appears only when the faults end, after the steps

    @property
    def program(self) -> str:
        """Python code for a test, which fails until the bug is fixed."""
        options = [f"{name}={value}" for name, value in self._options.items()]
        arguments = [self._protocol.protocol.__name__, *options, *self._protocol.source()]
        start = f"x = raycons.lab.Scenario({', '.join(arguments)})"
        end = r'assert x.check(), f"{x.check()}\n\n{x}"'
        with captured_prints():
            return "\n".join(["import raycons", start, *map(str, self._calls()), end])

    @captured_prints()
    def replay(self) -> Scenario:
        """Take the steps, and return the scenario, which you can inspect or continue."""
        scenario = Scenario(self._protocol.protocol, **self._options, **self._protocol.arguments())
        for call in self._calls():
            getattr(scenario, call.method)(*call.arguments, **call.options)
        return scenario

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the diagram to a .svg, .png or .pdf file, or the player to a .html file."""
        self.replay()._transcript.save(path, self._repr_html_)

    def __repr__(self) -> str:
        scenario = self.replay()
        remarks = "".join(f"\nRemark: {text}" for text in scenario._cluster.remarks.values())
        return f"{self.explanation}{remarks}\n\n{scenario}\n\n{self.program}"

    def _repr_html_(self) -> str:
        return self.replay()._transcript.html(self.explanation, self.program)

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        if isinstance(self._protocol, type):  # 0.5.0 stored only the class
            vars(self)["_protocol"] = Specification(self._protocol)

    def _calls(self) -> Iterator[Call]:
        cluster = Cluster(self._protocol, **self._options)
        for step in self._steps:
            at_s, action, member, detail = step.at_s, step.action, step.member, step.detail
            if at_s > cluster.now:
                yield Call("advance_to", (at_s,))
            if action == "deliver":
                older = cluster.sent.get(detail.route, [])[:-1]
                number = [older.index(detail) + 1] if detail in older else []
                yield Call(action, (*detail.route, *number))
            elif action != "fire":
                yield Call(action, (member, *(detail or ())))
            cluster.execute(step)
            if repeats := cluster.repeats.get(step.id):
                ends_itself = step.id not in cluster.idle and repeats < MAX_TIMER_CALLS
                limit = {} if ends_itself and not cluster.violation else {"limit": repeats + 1}
                yield Call("tick", (member, detail), limit)
            elif action == "fire":
                yield Call(action, (member, detail))
        if self._settles:
            yield Call("settle", (), {"must_decide": True} if self._protocol.decides_unseen else {})


class NodeSearch:
    """Implements `contract.Search`."""

    default_seeds = 4000
    seeds_per_task = 50

    def __init__(self, protocol: type[Node], options: Mapping[str, Any]) -> None:
        if unknown := sorted(set(options) - set(OPTIONS)):
            raise BadArgument(
                f"{unknown[0]}= does not apply to a Node; there are {'=, '.join(OPTIONS)}="
            )
        promises = {name: options[name] for name in OPTIONS[3:] if name in options}
        self.protocol, self.subject = protocol, Specification(protocol, **promises)
        self.functions: Sequence[object] = [each.function for each in self.subject.predicates]
        size = protocol.replicas if options.get("replicas") is None else options["replicas"]
        self._sizes = [] if size is None else [check_int("replicas", size, least=1)]
        down, most = self.subject.faults.tolerates, max(self._sizes or Schedule.sizes)
        if isinstance(down, int) and down >= most:
            raise BadArgument(f"tolerates={down} leaves none of {most} members; raise replicas=")
        self._model = self.subject.faults.describe()
        self._remarks = {text: text for text in real_clock_remarks(protocol)}
        keys = check_int("keys", options.get("keys", 1), least=1)
        self._keys = ["x", *(f"x{number + 1}" for number in range(1, keys))]
        self._liveness = check_switch("liveness", options.get("liveness", True))

    @captured_prints()
    def run(self, seed: int) -> Run:
        """See Search. Raises NodeError if the class uses the interface incorrectly."""
        random, schedule = Random(f"{seed}/search"), SCHEDULES[seed % len(SCHEDULES)]
        options = {"replicas": random.choice(self._sizes or schedule.sizes), "seed": seed}
        ticks = Ticks(seed, 0 if (seed + 1) % TICK_SEEDS else TICK_BUDGET, self._ticks)
        cluster = Cluster(self.subject, **options)
        if cluster.outbox:  # losing these messages would hide a storm that on_start causes
            drain(calm := Cluster(self.subject, **options), random)
            error = calm.violation.error if calm.violation else None
            if error is not None and error.invariant == "message storm":
                raise error
        schedule(cluster, random, self._keys, ticks).run()
        steps = list(cluster.steps)
        run, faults = self._finish(cluster), self.subject.faults
        remarks = {**self._remarks, **run.remarks}
        for text in rival_leader_remarks(cluster.leaders):
            remarks["leaders"] = f"{text} This first happened with seed {seed}."
        if run.violation is None and run.recovered and faults.max_down(len(cluster.members)):
            if faults.tolerates:
                reduced = with_members_down(self.subject, cluster, steps, random)
                down = self._finish(reduced)
                remarks = {**down.remarks, **remarks}
                run = down._replace(
                    exercised=run.exercised,
                    idle=run.idle,
                    decided=run.decided and down.decided,
                    outdated=run.outdated or down.outdated,
                )
            if self._liveness and run.violation is None:
                remarks |= unpromised_remarks(cluster, steps, random)
        spec = self.subject
        has_goal = bool(spec.operations or spec.must_decide or spec.eventually)
        if self._liveness and not has_goal:
            remarks["progress"] = self._progress_remark
        learners = [it for it in cluster.members if it not in cluster.acceptors - cluster.deciders]
        return run._replace(
            model=self._model,
            remarks=remarks,
            deciders={member: member in cluster.deciders for member in learners},
            progress_checked=self._liveness and has_goal,
        )

    @captured_prints()
    def run_healthy(self, seed: int) -> Run:
        """Run without faults. A lack of progress is only a remark here."""
        if not self._liveness:
            return Run()
        cluster = Cluster(self.subject, min(self._sizes or Schedule.sizes), seed)
        remarks = HealthyRun(cluster, self._ticks.timeout_s).run()
        run = self._judge(cluster, list(cluster.steps), None)
        return run._replace(remarks={**run.remarks, **remarks})

    def require_decisions(self) -> None:
        """Demand a call of `decide` in every run, after one has shown that the class makes any."""
        self.subject.must_decide = self.subject.decides_unseen = True

    @cached_property
    def _progress_remark(self) -> str:
        return HELPER_NEVER_DECIDED if refers_to(self.protocol, "decide") else PROGRESS_UNCHECKED

    @cached_property
    def _ticks(self) -> Ticks:
        """What the trial runs learn. Their seeds are fixed, so a run depends only on its own."""
        spec, ticks = Specification(self.protocol, self.subject.faults), Ticks()
        for seed, schedule in enumerate(TRIALS):
            cluster = Cluster(spec, min(self._sizes or Schedule.sizes), seed)
            ticks = Ticks(seed, TICK_BUDGET, ticks)
            schedule(cluster, Random(f"{seed}/trial"), self._keys, ticks).run()
            self._remarks |= cluster.remarks
        return ticks

    def _finish(self, cluster: Cluster) -> Run:
        """End the faults, and judge the run."""
        faulty_steps = list(cluster.steps)
        return self._judge(cluster, faulty_steps, settle(cluster))

    def _judge(self, cluster: Cluster, faulty_steps: list[Step], stall: Violation | None) -> Run:
        spec, decided = self.subject, True
        try:
            cluster.check_history()
        except TimeoutError:
            decided = False
        outdated = bool(cluster.deciders) and not (spec.operations or spec.must_decide)
        run = Run(_exercised(cluster), remarks=cluster.remarks, outdated=outdated)
        is_progress = stall is not None and (
            stall.invariant == "progress" or stall is PROGRESS_UNKNOWN
        )
        violation = cluster.violation or (None if is_progress and not self._liveness else stall)
        if violation is None:
            if stall is PROGRESS_UNKNOWN:
                cluster.remarks["timer calls"] = stall.explanation
            idle = not (cluster.servers or cluster.deciders or spec.predicates)
            return run._replace(recovered=stall is None, decided=decided, idle=idle)
        if violation.invariant == INCONCLUSIVE:
            flaw = violation.explanation
            return run._replace(recovered=False, decided=decided, flaw=flaw, exhausted=True)
        invariant, explanation, error = violation
        settles = violation is stall or (
            invariant == "message storm" and cluster.steps != faulty_steps
        )
        steps = faulty_steps if settles else cluster.steps
        options = {"replicas": len(cluster.members), "seed": cluster.seed}
        found = NodeCounterexample(
            cluster.seed, invariant, explanation, self.subject, options, steps, settles
        )
        if error is not None and isinstance(error.__cause__, NodeError | None):
            found = self.shrink(found)
            mistake = NodeError(found.explanation)
            mistake.invariant = invariant
            mistake.add_note(f"\n{found.replay()}\n")
            raise mistake
        return run._replace(violation=found)

    @captured_prints()
    def reproduces(self, found: NodeCounterexample) -> bool:
        cluster, executed = _replay(found, found._steps)
        expected = found.invariant, found.explanation
        return executed == found._steps and (cluster.violation or ())[:2] == expected

    @captured_prints()
    def shrink(self, found: NodeCounterexample) -> NodeCounterexample:
        found = _fold(found)
        if not found._settles:
            found = self._find_shorter_run(found)
        budget, explanation = SHRINK_BUDGET, found.explanation

        def attempt(steps: list[Step]) -> list[Step] | None:
            nonlocal budget, explanation
            if budget < 0:
                return None
            cluster, executed = _replay(found, steps)
            active = len(cluster.steps) - len(cluster.idle)
            budget -= max(active, len(cluster.bodies) // len(cluster.members))
            budget -= (len(cluster.idle) + sum(cluster.repeats.values())) // TICKS_PER_STEP
            if cluster.violation is None or cluster.violation.invariant != found.invariant:
                return None
            explanation = cluster.violation.explanation
            return executed

        steps = shrink(list(found._steps), attempt)
        return replace(found, explanation=explanation, _steps=steps)

    def _find_shorter_run(self, found: NodeCounterexample) -> NodeCounterexample:
        """Removing steps cannot undo a detour, or a cluster that is larger than necessary."""
        random = Random(f"{found.seed}/shorter")
        for number in range(SHORTER_RUNS):
            size = random.choice([min(self._sizes or Schedule.sizes), found._options["replicas"]])
            options = {**found._options, "replicas": size}
            cluster = Cluster(self.subject, **options)
            ticks = Ticks(number, earlier=self._ticks)
            random.choice(SCHEDULES)(cluster, random, self._keys, ticks).run(
                len(found._steps) * 3 // 4 + 1
            )
            with contextlib.suppress(TimeoutError):
                cluster.check_history()
            if cluster.violation and cluster.violation.invariant == found.invariant:
                text = cluster.violation.explanation
                other = replace(found, explanation=text, _options=options, _steps=cluster.steps)
                found = min(_fold(other), found, key=lambda each: len(each._steps))
        return found


def _fold(found: NodeCounterexample) -> NodeCounterexample:
    """Fold the idle ticks, if the violation survives that."""
    for steps in foldings(*_replay(found, found._steps)):
        cluster, executed = _replay(found, steps)
        if cluster.violation and cluster.violation.invariant == found.invariant:
            return replace(found, explanation=cluster.violation.explanation, _steps=executed)
    return found


def _replay(found: NodeCounterexample, steps: Sequence[Step]) -> tuple[Cluster, list[Step]]:
    """The cluster after the steps, and those of them that were possible."""
    cluster = Cluster(found._protocol, **found._options)
    for step in steps:
        cluster.execute(step)
    executed = list(cluster.steps)
    if found._settles:
        cluster.violation = settle(cluster) or cluster.violation
    elif found.invariant == "linearizability":
        with contextlib.suppress(TimeoutError):
            cluster.check_history()
    return cluster, executed


def _exercised(cluster: Cluster) -> dict[str, int]:
    kinds = Counter([step.detail.kind for step in cluster.steps if step.action == "deliver"])
    calls = Counter[str]()
    for step in cluster.steps:
        if step.action not in ("deliver", "lose"):
            calls[step.handler] += 1 + cluster.repeats.get(step.id, 0)
    spec, history = cluster.spec, cluster.history
    totals = {
        "answered requests": sum(map(history.succeeded, history.replies)),
        "decided slots": len(cluster.agreement.decided),
        "crashes": calls["on_start"],
    }
    if spec.faults.crashes == 0:
        del totals["crashes"]
    if cluster.leaders:  # not every protocol has them
        totals["elections"] = len(cluster.leaders)
    for name in dir(spec.protocol):
        if name.startswith("on_") and name != "on_start":
            totals[f"calls of {name}"] = calls.get(name, 0) + kinds.get(name[3:], 0)
    return totals
