"""Detects a step that needs its own result, and so would wait for itself forever.

While a step runs, its program holds the lock of that step. The list of running steps is passed on
to the code that the step calls: code in the same thread or coroutine, steps in Ray tasks
(`once.remote`), and tasks that get the cluster's handle as an argument.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import NamedTuple

from raycons.errors import Deadlock
from raycons.features.locks.claimants import Claimant


class RunningStep(NamedTuple):
    """A step while it runs."""

    cluster: str  # its uuid
    name: str
    token: int  # the fencing token of the lock of this step


RunningSteps = tuple[RunningStep, ...]  # the outermost first

_running_steps: ContextVar[RunningSteps] = ContextVar("raycons-steps", default=())


def running_steps() -> RunningSteps:
    """The steps in which the caller runs."""
    return _running_steps.get()


@contextmanager
def inside_steps(*more: RunningStep) -> Iterator[None]:
    """Run a block in these steps, too."""
    known = _running_steps.get()
    before = _running_steps.set((*known, *(run for run in more if run not in known)))
    try:
        yield
    finally:
        _running_steps.reset(before)


def check_deadlock(
    cluster: str, name: str, claimants: Iterable[Claimant], runs: RunningSteps
) -> None:
    """Raise Deadlock if one of these runs holds the lock of the step whose result it wants."""
    tokens = {claimant.token for claimant in claimants if claimant.holds}
    for place, run in enumerate(runs):
        if (run.cluster, run.name) == (cluster, name) and run.token in tokens:
            way = " calls ".join(repr(each.name) for each in (*runs[place:], run))
            raise Deadlock(
                f"step {name!r} would wait for its own result: {way}; give the inner step another "
                "name, or call its function directly"
            )
