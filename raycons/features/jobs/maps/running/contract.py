"""What a scheduler asks of the processes that do its work, and how these can end."""

from typing import Protocol

from raycons.features.jobs.maps.core.blame import DeathCause
from raycons.features.jobs.maps.core.planner import Run, RunReport
from raycons.features.jobs.maps.core.runs import RunStart
from raycons.features.jobs.maps.core.streaks import Replacement
from raycons.features.jobs.maps.storage.row_records import Ending
from raycons.features.jobs.maps.storage.spec import BatchSpec


class WorkerDied(Exception):
    """The process of a run has ended in the middle of it, for this reason."""

    cause = DeathCause.CRASH


class UnattributedDeath(WorkerDied):
    """The host lacked memory, or the process had several runs."""

    cause = DeathCause.SHARED


class WorkerLost(WorkerDied):
    """The host has gone, as in a preemption, or the scheduler that had started the run."""

    cause = DeathCause.LOST


class WorkerKilled(Exception):
    """`kill` has ended the process of a run, for this run or for another one in it."""

    def __init__(self, *, is_shared: bool = False) -> None:
        self.is_shared = is_shared  # whether the process had several runs


class Executor(Protocol):
    """The processes that carry out runs."""

    shortage: str  # why `slots` found no run begun, or no room for one; "": nothing keeps them
    has_single_calls: bool  # whether `slots` found that each run must have one call
    draining: frozenset[str]  # the nodes that `slots` found about to be removed
    starts: dict[int, RunStart]  # of the runs that have a process, by their numbers

    async def slots(self, spec: BatchSpec) -> int:
        """How many workers there is room for."""

    def ask_for(self, slots: int, spec: BatchSpec) -> None:
        """There is work for so many more workers."""

    async def execute(self, run: Run, spec: BatchSpec, *, alone: bool) -> RunReport:
        """Carry out a run; `alone`: in a process without other runs.

        Raises WorkerDied, WorkerKilled, JobDeleted, or what kept the run from beginning.
        """

    async def finish(self, spec: BatchSpec) -> Ending:
        """Carry out the last step where units could run, and `stop`; raises what that raises."""

    def has_begun(self, run: Run) -> None:
        """All units of this run have begun, so its worker may have room for another one."""

    def kill(self, run: Run) -> None:
        """End the process of this run at once."""

    def replace(self, replacement: Replacement) -> None:
        """Give a worker no more runs, and end its process after those that it has."""

    def stop(self) -> None:
        """End all runs at once, and free the resources of their processes."""
