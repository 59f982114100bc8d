"""Searches for an experiment in which a variant is unsafe, and shrinks it to a short program.

Each seed draws a cluster and a script of an experiment's own steps. Most bugs need a fault in the
moment after an election or a commit, which random times rarely hit. So scripts wait for these
events. That also keeps a step meaningful when the shrinker removes earlier ones.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence, Sized
from dataclasses import dataclass, field
from html import escape
from random import Random
from typing import Any, NamedTuple

import msgspec
import numpy

from raycons.config import RaftSettings
from raycons.consensus.quorum import Flexible, Grid, Weighted
from raycons.errors import BadArgument, Unavailable
from raycons.lab.experiments.contract import ImpossibleStep
from raycons.lab.experiments.experiment import Experiment
from raycons.lab.experiments.spec import check_count
from raycons.lab.experiments.verdict import Verdict
from raycons.lab.variants.rules import Rules

LEADER, FOLLOWERS = "x.leader", "x.followers"  # evaluated at the time of the step
ROUNDS = 6  # of faults in a script
MAX_VIOLATIONS = 3  # the search ends with this many
MAX_SKIPPED = 10  # or if so many seeds fail to start before one succeeds


class Step(NamedTuple):
    """A call of a method of `Experiment`."""

    method: str
    arguments: tuple[Any, ...] = ()
    options: Mapping[str, Any] = {}

    def __str__(self) -> str:
        return f"x.{self.method}({_source(self.arguments, self.options)})"


@dataclass(frozen=True)
class Counterexample:
    """An experiment that violates safety. Print it, or display it in a notebook for the picture."""

    seed: int
    """The seed that found it."""
    invariant: str
    """The violated property, such as "leader completeness"."""
    explanation: str
    """What went wrong, in plain words."""
    _protocol: str | type[Rules]
    _options: Mapping[str, Any]
    _steps: Sequence[Step]

    @property
    def program(self) -> str:
        """The Python code that reproduces the experiment and prints the violation."""
        start = f"x = raycons.lab.Experiment({_source([self._protocol], self._options)})"
        return "\n".join(["import raycons", start, *map(str, self._steps), "print(x.check())"])

    def replay(self) -> Experiment:
        """Run the program, and return the experiment, which you can inspect or continue."""
        experiment = Experiment(self._protocol, **self._options)
        _execute(experiment, self._steps)
        return experiment

    def __repr__(self) -> str:
        return f"{self.explanation}\n\n{self.program}"

    def _repr_html_(self) -> str:
        text = f'<pre style="white-space: pre-wrap">{escape(repr(self))}</pre>'
        return text + self.replay()._repr_html_()


@dataclass
class CheckResult:
    """The result of `check`. It is true if the search found no violation."""

    seeds: int = 0
    """The number of experiments that ran."""
    skipped: int = 0
    """The number of seeds skipped because their cluster never became available."""
    violations: list[Counterexample] = field(default_factory=list)
    """Up to three counterexamples, the shortest first."""

    def __bool__(self) -> bool:
        return not self.violations

    def __repr__(self) -> str:
        if not self.violations:
            skipped = f" In {self.skipped} more, the cluster never served." if self.skipped else ""
            return f"No violation in {self.seeds} seeds.{skipped}"
        count = f"{len(self.violations)} of {self.seeds} seeds violated safety"
        if len(self.violations) == MAX_VIOLATIONS:
            count += f" (the search stops after {MAX_VIOLATIONS} violations)"
        return f"{count}. The shortest counterexample:\n\n{self.violations[0]}"


def check(
    protocol: str | type[Rules], *, seeds: int = 200, first_seed: int = 0, **options: Any
) -> CheckResult:
    """Run a protocol through random faults in the simulator, and shrink the runs that are unsafe.

    This tests the properties of `Experiment.check`. It is not a proof, and it does not test
    liveness or membership changes.

    Args:
        protocol: a subclass of `Raft` or `MultiPaxos`, or the name of a protocol.
        seeds: the number of experiments. The search stops early after three violations.
        first_seed: the seed of the first one.
        **options: arguments of `Experiment` that all runs share, such as `replicas=5`. By default,
            the runs have three to five members, with and without pre-vote.

    Raises:
        Unavailable: no cluster became available, so nothing could be checked.
    """
    first_seed = check_count("first_seed", first_seed)
    if "backend" in options or "seed" in options:
        raise BadArgument("check always simulates its own seeds: leave out backend= and seed=")
    result = CheckResult()
    for seed in range(first_seed, first_seed + check_count("seeds", seeds, least=1)):
        random = Random(f"{seed}/search")
        drawn = {**_draw_options(random, protocol, options), **options, "seed": seed}
        try:
            experiment = Experiment(protocol, **drawn)
        except Unavailable:  # that is not unsafe, but checks nothing
            result.skipped += 1
            if not result.seeds and result.skipped == min(seeds, MAX_SKIPPED):
                raise
            continue
        steps = _execute(experiment, list(_draw_script(random, experiment)))
        result.seeds += 1
        if not (verdict := experiment.check()):
            result.violations.append(_shrink(protocol, drawn, steps, verdict))
            if len(result.violations) == MAX_VIOLATIONS:
                break
    result.violations.sort(key=lambda found: len(found._steps))
    return result


def _draw_options(random: Random, protocol: object, given: Mapping[str, Any]) -> dict[str, Any]:
    options: dict[str, Any] = {"clients": 2, "read_share": 0.3, "rtt_ms": 20}
    if given.get("roles") is None and given.get("quorums") is None:
        is_matrix = isinstance(given.get("rtt_ms"), Sized)
        options["replicas"] = len(given["rtt_ms"]) if is_matrix else random.choice([3, 3, 4, 5])
    if protocol != "caspaxos":
        if random.random() < 0.3:
            options["pre_vote"] = False
        if random.random() < 0.6:  # entries travel singly, so a follower can get some but not all
            options["raft"] = RaftSettings(max_append_bytes=1, max_inflight_messages=1)
    return options


def _draw_script(random: Random, experiment: Experiment) -> Iterator[Step]:
    """Rounds that each end the earlier faults, inject one, and wait."""
    members, spec = experiment.members, experiment._spec
    # The first election shows whether a variant has much longer timeouts.
    timeout_s = max(spec.settings.raft.election_timeout_s, experiment._start_s / 3)
    patience = {"timeout": round(6 * timeout_s, 1)}
    at_leader = random.choice([0.4, 0.8, 1.0])
    recovery = [Step("heal"), Step("restart"), Step("resume")]
    for _ in range(ROUNDS):
        if random.random() < 0.9:
            yield from recovery
        one, other = random.choice(members), random.choice(members)
        if random.random() < at_leader:
            yield Step(random.choice(["partition"] * 4 + ["kill", "pause"]), (LEADER,))
            if spec.has_leader:
                yield Step("wait_for", ("election",), patience)
                if random.random() < 0.4:
                    yield Step("wait_for", ("commit",), patience)
                if random.random() < 0.8:
                    continue
        else:
            side = tuple(sorted(random.sample(members, len(members) // 2)))
            yield random.choice(
                [
                    Step("partition", side),
                    Step("partition", (LEADER, one)),
                    Step("kill", random.choice([side, tuple(members)])),
                    Step("pause", (one,)),
                    Step("cut", (one, other), {"one_way": random.random() < 0.5}),
                    Step("delay", (one,), {"ms": random.choice([20, 100, 400])}),
                ]
            )
            if spec.has_leader and random.random() < 0.5:
                yield Step("time_out", (FOLLOWERS if random.random() < 0.5 else other,))
        yield Step("run", (round(timeout_s * random.choice([0.1, 0.5, 1, 3]), 3),))
    yield from recovery
    yield Step("run", (round(3 * timeout_s, 3),))


def _execute(experiment: Experiment, script: Sequence[Step]) -> list[Step]:
    """Run a script up to the first violation; returns an equivalent one whose steps all succeed."""
    done: list[Step] = []
    for step in script:
        if experiment._backend.violations:
            break
        current = {LEADER: experiment.leader, FOLLOWERS: experiment.followers}
        arguments = [current.get(each, each) for each in step.arguments]
        before = experiment.now, len(experiment._faults)
        try:
            with contextlib.suppress(ImpossibleStep):
                getattr(experiment, step.method)(*arguments, **step.options)
        except Unavailable:
            step = Step("run", (step.options["timeout"],))
        if (experiment.now, len(experiment._faults)) != before:
            done.append(step)
    return done


def _shrink(
    protocol: str | type[Rules], options: dict[str, Any], steps: list[Step], verdict: Verdict
) -> Counterexample:
    """Remove runs of steps, and then single ones, while the violation stays (delta debugging)."""
    assert verdict.invariant is not None
    invariant, size = verdict.invariant, max(1, len(steps) // 2)
    while size:
        before, start = len(steps), 0
        while start < len(steps):
            experiment = Experiment(protocol, **options)
            shorter = _execute(experiment, steps[:start] + steps[start + size :])
            if (again := experiment.check()).invariant == invariant:
                steps, verdict = shorter, again
            else:
                start += 1 if size <= 3 else size  # a round of the script has about three steps
        if size > 1 or len(steps) == before:
            size = max(3, size // 2) if size > 3 else size - 1
    return Counterexample(options["seed"], invariant, verdict.explanation, protocol, options, steps)


def _source(arguments: Sequence[Any], options: Mapping[str, Any]) -> str:
    """The arguments of a call as Python code.

    >>> _source([LEADER, "m2"], {"raft": RaftSettings(head_start=0)})
    'x.leader, "m2", raft=raycons.RaftSettings(head_start=0)'
    """
    named = (f"{name}={_literal(value)}" for name, value in options.items())
    return ", ".join([*map(_literal, arguments), *named])


def _literal(value: Any) -> str:
    match value:
        case str():
            return value if value in (LEADER, FOLLOWERS) else f'"{value}"'
        case type():
            return value.__name__
        case msgspec.Struct():
            fields = msgspec.structs.fields(value)
            given = {each.name: getattr(value, each.name) for each in fields}
            changed = {
                each.name: given[each.name] for each in fields if given[each.name] != each.default
            }
            return f"raycons.{type(value).__name__}({_source((), changed)})"
        case Flexible():
            sizes = {"prepare": value.prepare, "accept": value.accept}
            return f"raycons.Flexible({_source([sorted(value.acceptors)], sizes)})"
        case Grid():
            rows = [[min(row & column) for column in value.columns] for row in value.rows]
            return f"raycons.Grid({rows})"
        case Weighted():
            return f"raycons.Weighted({value.weights})"
    return repr(numpy.asarray(value).tolist())
