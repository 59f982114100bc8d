"""Steps that are called in steps: one that needs its own result would wait for itself forever.

While a step runs, its program holds the lock of that step. What the step calls knows of it: code in
the same thread or coroutine, steps in Ray tasks (`once.remote`), and tasks that get the handle of
the cluster as an argument.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import NamedTuple

from raycons.errors import Deadlock
from raycons.locks.claimants import Claimant


class Run(NamedTuple):
    """A step while it runs."""

    cluster: str  # its uuid
    name: str
    token: int  # the fencing token of the lock of this step


Runs = tuple[Run, ...]  # the outermost first

_runs: ContextVar[Runs] = ContextVar("raycons-steps", default=())


def runs() -> Runs:
    """The steps in which the caller runs."""
    return _runs.get()


@contextmanager
def inside(*more: Run) -> Iterator[None]:
    """Run a block in these steps, too."""
    known = _runs.get()
    before = _runs.set((*known, *(run for run in more if run not in known)))
    try:
        yield
    finally:
        _runs.reset(before)


def refuse_circle(cluster: str, name: str, claimants: Iterable[Claimant], runs: Runs) -> None:
    """Raise Deadlock if one of these runs holds the lock of the step whose result it wants."""
    tokens = {claimant.token for claimant in claimants if claimant.holds}
    for place, run in enumerate(runs):
        if (run.cluster, run.name) == (cluster, name) and run.token in tokens:
            way = " calls ".join(repr(each.name) for each in (*runs[place:], run))
            raise Deadlock(
                f"step {name!r} would wait for its own result: {way}; give the inner step another "
                "name, or call its function directly"
            )
