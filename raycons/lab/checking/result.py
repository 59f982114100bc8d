"""What a check found, and how much it exercised."""

import re
from dataclasses import dataclass, field

from raycons.charts.markup import preformatted
from raycons.lab.checking.contract import Counterexample, Run

MAX_VIOLATIONS = 3  # the search ends with this many

last_failure: CheckResult | None = None  # the last one that tested false, for the pytest plugin


@dataclass
class CheckResult:
    """The result of `check`. It is true unless it has violations, flaws or undecided runs.

    With `strict`, a remark also makes it false.
    """

    seeds: int = 0
    """The number of runs."""
    skipped: int = 0
    """The number of seeds skipped because their cluster never became available."""
    violations: list[Counterexample] = field(default_factory=list)
    """Up to three counterexamples, the shortest first, and those of progress last."""
    exercised: dict[str, int] = field(default_factory=dict)
    """Totals over all runs, such as "elections", "commits" and "calls of may_commit"."""
    unrecovered: list[int] = field(default_factory=list)
    """The seeds whose cluster did not serve again after the faults had ended."""
    undecided: list[int] = field(default_factory=list)
    """The seeds whose history the linearizability checker could not decide in time."""
    flaws: list[str] = field(default_factory=list)
    """Other reasons not to pass, such as disjoint quorums, or running out of timer calls."""
    idle: int = 0
    """The number of runs that checked nothing, for example without a reply. Not all may be idle."""
    model: str = ""
    """The faults that a `Node` was checked against, in plain words."""
    strict: bool = False
    """Whether a remark makes the result false."""
    progress_checked: bool = True
    """False with `liveness=False`, or if a `Node` has no clients, `decide` or `eventually`."""
    _remarks: dict[str, str] = field(default_factory=dict, init=False)
    _deciders: dict[str, bool] = field(default_factory=dict, init=False)

    @property
    def remarks(self) -> list[str]:
        """What looks wrong with a `Node`. It changes the verdict only with `strict`."""
        remarks = list(self._remarks.values())
        silent = [member for member, has_decided in self._deciders.items() if not has_decided]
        if 0 < len(silent) < len(self._deciders) and not self.violations:
            remarks.append(f"Some members never called decide in any run: {', '.join(silent)}.")
        return remarks

    def _add(self, seed: int, run: Run) -> None:
        if run.flaw and run.flaw not in self.flaws:
            self.flaws.append(run.flaw)
        if run.skipped:
            self.skipped += 1
            return
        self.seeds += 1
        self.idle += run.idle
        self.model = run.model
        self.progress_checked &= run.progress_checked
        for topic, remark in run.remarks.items():
            self._remarks.setdefault(topic, remark)
        for member, has_decided in run.deciders.items():
            self._deciders[member] = has_decided or self._deciders.get(member, False)
        for name, count in run.exercised.items():
            self.exercised[name] = self.exercised.get(name, 0) + count
        if run.violation is not None:
            self.violations.append(run.violation)
            return
        if not run.recovered:
            self.unrecovered.append(seed)
        if not run.decided:
            self.undecided.append(seed)

    def __setstate__(self, state: dict[str, object]) -> None:
        vars(self).update(vars(CheckResult()) | state)  # earlier releases had fewer fields

    def __bool__(self) -> bool:
        global last_failure
        if self.violations or self._is_inconclusive() or (self.strict and self.remarks):
            last_failure = self
            return False
        return True

    def __repr__(self) -> str:
        return "\n\n".join([self._summary(), *map(repr, self.violations[:1])])

    def _repr_html_(self) -> str | None:
        draw = getattr(self.violations[0], "_repr_html_", None) if self.violations else None
        if draw is None:
            return None
        return preformatted(self._summary()) + str(draw())

    def _is_inconclusive(self) -> bool:
        return bool(self.flaws or self.undecided) or 0 < self.seeds == self.idle

    def _summary(self) -> str:
        seeds = _count(self.seeds, "seeds")
        notes = [f"Remark: {remark}" for remark in self.remarks]
        notes += [f"Fault model: {self.model}."] if self.model else []
        if self.violations:
            count = f"{len(self.violations)} of {seeds} found a violation"
            if len(self.violations) == MAX_VIOLATIONS:
                count += f" (the search stops after {MAX_VIOLATIONS})"
            parts = [f"{count}.", *notes, "The shortest counterexample:"]
            return "\n".join([*self.flaws, ("\n" if notes else " ").join(parts)])
        verdict = f"No violation in {seeds}." if self else f"Inconclusive after {seeds}."
        if not self and not self._is_inconclusive():
            verdict = f"Failed after {seeds}: no violation, but strict=True allows no remarks."
        lines = [verdict, *self.flaws, *notes]
        if not self.progress_checked and "progress" not in self._remarks:
            lines.append("Progress was not checked.")
        if done := [_count(count, name) for name, count in self.exercised.items() if count]:
            lines.append(f"Exercised: {', '.join(done)}.")
        if missing := [name for name, count in self.exercised.items() if not count]:
            lines.append(f"Never exercised: {', '.join(missing)}.")
        for which, what in (
            (self.unrecovered, "The cluster did not recover from the faults"),
            (self.undecided, "The checker could not decide the history"),
        ):
            if which:
                lines.append(f"{what} in {_count(len(which), 'runs')}, first with seed {which[0]}.")
        if self.skipped:
            lines.append(f"Skipped {_count(self.skipped, 'seeds')} whose cluster never served.")
        return "\n".join(lines)


def _count(number: int, plural: str) -> str:
    """A number with its noun.

    >>> _count(1200, "commits"), _count(1, "calls of may_commit")
    ('1,200 commits', '1 call of may_commit')
    """
    singular = re.sub(r"(?<=sh)es\b|s\b", "", plural, count=1)
    return f"{number:,} {singular if number == 1 else plural}"
