"""Searches for an experiment in which a variant is unsafe, and shrinks it to a short program."""

import contextlib
import warnings
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, cast

from raycons.charts.events import Kind
from raycons.charts.markup import preformatted
from raycons.config import RaftSettings
from raycons.errors import Unavailable
from raycons.lab.checking.contract import Counterexample, Run
from raycons.lab.checking.intersection import MAX_MEMBERS, DisjointQuorums, find_disjoint_quorums
from raycons.lab.checking.program import FOLLOWERS, LEADER, Step, format_program
from raycons.lab.checking.scripts import MIXES, SIZES, Mix, Script
from raycons.lab.experiments.contract import ImpossibleStep
from raycons.lab.experiments.experiment import Experiment
from raycons.lab.experiments.spec import experiment_spec
from raycons.lab.experiments.verdict import INCONCLUSIVE, Verdict
from raycons.lab.variants.rules import Rules, overrides, public_methods
from raycons.util.numeric import real_number


@dataclass(frozen=True, repr=False)
class ExperimentCounterexample(Counterexample):
    """A counterexample whose steps are calls of `Experiment`."""

    _end_s: float  # on the back end's clock; almost any difference between two runs changes it

    @property
    def program(self) -> str:
        return format_program(self._protocol, self._options, self._steps)

    def replay(self) -> Experiment:
        trial = _Trial(self._protocol, self._options)
        trial.execute(self._steps)
        return trial.experiment

    def _repr_html_(self) -> str:
        return preformatted(repr(self)) + self.replay()._repr_html_()


class VariantSearch:
    """Implements `contract.Search`. Each seed draws a cluster and a script."""

    default_seeds = 200
    seeds_per_task = 2
    functions: Sequence[object] = ()

    def __init__(self, protocol: str | type[Rules], options: Mapping[str, Any]) -> None:
        """Raises BadArgument."""
        self.protocol = self.subject = protocol
        self._options = options
        shape: dict[str, Any] = {it: options.get(it) for it in ("replicas", "roles", "quorums")}
        rtt_ms = options.get("rtt_ms", 0)
        size = experiment_spec(protocol, rtt_ms=rtt_ms, **shape).settings.size
        self._draws_size = real_number(rtt_ms) is not None and not any(shape.values())
        self._sizes = SIZES if self._draws_size else (size,)
        self._disjoint = self._find_disjoint()

    def run(self, seed: int) -> Run:
        try:
            return self._run(seed, self._disjoint)
        except _TransferFailed:
            return self._run(seed, None)

    def _run(self, seed: int, disjoint: DisjointQuorums | None) -> Run:
        random, flaw = Random(f"{seed}/search"), str(self._disjoint or "")
        calls: Counter[str] = Counter()
        mix = MIXES[seed % len(MIXES)]
        options = {**self._draw_options(mix, random), "seed": seed}
        try:
            trial = _Trial(_counting(self.protocol, calls), options)
        except Unavailable as error:  # that is not unsafe, but checks nothing
            return Run(skipped=str(error), flaw=flaw)
        script = Script(trial.experiment, mix, random)
        trial.execute(script.steps(disjoint))
        exercised = {**self._exercised(trial.experiment), **calls}
        run = Run(exercised, recovered=script.has_recovered, flaw=flaw)
        try:
            verdict = trial.experiment.check()
        except TimeoutError:
            return run._replace(decided=False)
        if verdict.invariant == INCONCLUSIVE:
            return run._replace(idle=True, remarks={INCONCLUSIVE: verdict.explanation})
        return run._replace(violation=trial.counterexample(verdict, self.protocol))

    def reproduces(self, found: ExperimentCounterexample) -> bool:
        if (again := self._retry(found, found._steps)) is None:
            return False
        return (again.explanation, again._end_s) == (found.explanation, found._end_s)

    def shrink(self, found: ExperimentCounterexample) -> Counterexample:
        """Remove runs of steps, and then single ones (delta debugging)."""
        size = max(1, len(found._steps) // 2)
        while size:
            before, start = len(found._steps), 0
            while start < len(steps := found._steps):
                if shorter := self._retry(found, [*steps[:start], *steps[start + size :]]):
                    found = shorter
                else:
                    start += 1 if size <= 3 else size  # a round of a script has about three steps
            if size > 1 or len(found._steps) == before:
                size = max(3, size // 2) if size > 3 else size - 1
        return found

    def _retry(
        self, found: Counterexample, steps: Iterable[Step]
    ) -> ExperimentCounterexample | None:
        """The counterexample with these steps, if they violate the same property."""
        try:
            trial = _Trial(self.protocol, found._options)
            trial.execute(steps)
            again = trial.counterexample(trial.experiment.check(), self.protocol)
        except TimeoutError, _TransferFailed:
            return None
        return again if again and again.invariant == found.invariant else None

    def _find_disjoint(self) -> DisjointQuorums | None:
        if isinstance(self.protocol, str):
            return None
        reason = f"there are more than {MAX_MEMBERS} members"
        if max(self._sizes) <= MAX_MEMBERS:
            pairs = (find_disjoint_quorums(self.protocol, size) for size in self._sizes)
            try:
                return next(filter(None, pairs), None)
            except Exception as error:  # noqa: BLE001  it may need state; a run raises a real mistake
                reason = f"a rule raised {error!r} outside a run"
        warnings.warn(f"check cannot decide whether the quorums intersect: {reason}", stacklevel=5)
        return None

    def _draw_options(self, mix: Mix, random: Random) -> dict[str, Any]:
        options: dict[str, Any] = {"clients": mix.clients, "read_share": 0.3, "rtt_ms": 20}
        if self.protocol != "caspaxos":
            if random.random() < 0.3:
                options["pre_vote"] = False
            # Entries travel singly, so that a follower can get some but not all.
            if random.random() < 0.6 and not mix.leaves_gap:
                options["raft"] = RaftSettings(max_append_bytes=1, max_inflight_messages=1)
        options |= self._options
        if self._draws_size:
            options["replicas"] = (
                self._disjoint.size if self._disjoint else random.choice(mix.sizes)
            )
        return options

    def _exercised(self, experiment: Experiment) -> dict[str, int]:
        backend, size = experiment._backend, len(experiment.members)
        counts = {f"runs with {each} members": int(each == size) for each in self._sizes}
        if experiment._spec.has_leader:
            counts["elections"] = sum(
                event.kind is Kind.ROLE and event.text == "leader"
                for event in backend.events(messages=False)
                if event.at_s >= experiment._start_s
            )
            counts["commits"] = backend.commit_index()
        counts["operations"] = sum(call.ok for call in experiment._workload.calls)
        return counts


class _TransferFailed(Exception):
    """The step raised after it had changed the cluster, so no program can contain it."""


class _Trial:
    """An experiment, with the steps that had an effect on it."""

    def __init__(self, protocol: str | type[Rules], options: Mapping[str, Any]) -> None:
        self._protocol = protocol
        self._options = options
        self._steps: list[Step] = []
        with self._noting_program():
            self.experiment = Experiment(protocol, **options)

    def execute(self, script: Iterable[Step]) -> None:
        """Take the steps up to the first violation, and skip those that are impossible."""
        experiment = self.experiment
        for step in script:
            if experiment._backend.violations:
                break
            current = {LEADER: experiment.leader, FOLLOWERS: experiment.followers}
            arguments = [current.get(each, each) for each in step.arguments]
            before = experiment.now, len(experiment._faults)
            try:
                with self._noting_program(step), contextlib.suppress(ImpossibleStep):
                    getattr(experiment, step.method)(*arguments, **step.options)
            except Unavailable as error:
                if step.method == "transfer":
                    raise _TransferFailed from error
                step = Step("run", (step.options["timeout"],))
            if (experiment.now, len(experiment._faults)) != before:
                self._steps.append(step)

    def counterexample(
        self, verdict: Verdict, protocol: str | type[Rules]
    ) -> ExperimentCounterexample | None:
        """None if the run was safe."""
        options = self._options
        if verdict.invariant is None:
            return None
        finding = options["seed"], verdict.invariant, verdict.explanation
        end_s = self.experiment._backend.now
        return ExperimentCounterexample(*finding, protocol, options, self._steps, end_s)

    @contextlib.contextmanager
    def _noting_program(self, *current: Step) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            program = format_program(self._protocol, self._options, [*self._steps, *current])
            error.add_note(f"\nThis program raises the error:\n\n{program}\n")
            raise


def _counting(protocol: str | type[Rules], calls: Counter[str]) -> str | type[Rules]:
    """A subclass of a variant that counts the calls of each changed rule."""
    if isinstance(protocol, str):
        return protocol

    def counted(rule: str) -> Callable[..., Any]:
        name = f"calls of {rule}"
        calls[name] = 0

        def call(self: Rules, *arguments: Any, **named: Any) -> Any:
            calls[name] += 1
            return getattr(super(subclass, self), rule)(*arguments, **named)

        return call

    changed = {
        rule: counted(rule) for rule in public_methods(protocol) if overrides(protocol, rule)
    }
    subclass: Any = type(protocol.__name__, (protocol,), changed)
    return cast("type[Rules]", subclass)
