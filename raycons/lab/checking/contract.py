"""The interface between `check` and a search, which knows how to break one kind of protocol."""

import os
import pkgutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol


@dataclass(frozen=True)
class Counterexample:
    """A run that violates a property. Print it, or display it in a notebook for the picture."""

    seed: int
    """The seed that found it."""
    invariant: str
    """The violated property, such as "leader completeness"."""
    explanation: str
    """What went wrong, in plain words."""
    _protocol: Any
    _options: Mapping[str, Any]
    _steps: Sequence[Any]

    @property
    def program(self) -> str:
        """The Python code that reproduces the violation."""
        raise NotImplementedError

    def replay(self) -> Any:
        """Run the program, and return its experiment, which you can inspect or continue."""
        raise NotImplementedError

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the picture of the replay to a .svg, .png, .pdf or .html file."""
        self.replay().save(path)

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        if type(self) is Counterexample:  # 0.4.0 checked only variants, and had no subclasses
            # Resolve the name that a pickle of today would contain.
            name = "raycons.lab.checking.variant_search:ExperimentCounterexample"
            object.__setattr__(self, "__class__", pkgutil.resolve_name(name))
            vars(self)["_end_s"] = 0.0

    def __repr__(self) -> str:
        return f"{self.explanation}\n\n{self.program}"


class Run(NamedTuple):
    """The outcome of one seed. It must be picklable."""

    exercised: Mapping[str, int] = {}  # by a plural, such as "elections"; zeros are reported, too
    violation: Counterexample | None = None  # not shrunk yet
    recovered: bool = True  # whether the cluster served again after the faults
    decided: bool = True  # whether the linearizability checker finished
    skipped: str = ""  # why the cluster never started, so that nothing was checked
    flaw: str = ""  # a reason not to pass, even if no run shows a violation
    idle: bool = False  # whether nothing was answered or decided, so that safety was trivial
    model: str = ""  # the faults that it could have, in plain words
    remarks: Mapping[str, str] = {}  # by topic; the result keeps the first of each
    deciders: Mapping[str, bool] = {}  # whether each member called `decide`
    progress_checked: bool = True  # whether a stall would have been a violation
    exhausted: bool = False  # whether it ran out of timer calls; `flaw` then says so
    outdated: bool = False  # whether it called `decide`, which the search did not require so far


class Search(Protocol):
    """Runs one protocol with fixed options. It is pickled for `parallel=`.

    An exception in the user's code propagates, with the steps so far as a note (`add_note`).
    """

    protocol: Any  # the user's class, or a name
    subject: Any  # the `_protocol` of its counterexamples
    functions: Sequence[object]  # the user's code outside the class
    default_seeds: int
    seeds_per_task: int  # about half a second of work

    def run(self, seed: int) -> Run:
        """Try one schedule, which depends only on the seed."""

    def reproduces(self, found: Any) -> bool:
        """Whether a replay of this search's counterexample ends exactly as the run did."""

    def shrink(self, found: Any) -> Counterexample:
        """Remove the steps that the violation does not need."""
