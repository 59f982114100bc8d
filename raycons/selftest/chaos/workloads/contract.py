"""What a run needs of a workload."""

from collections.abc import Callable
from typing import Protocol

from raycons.aio import AsyncCluster
from raycons.lab.chaos.proofs import Proof

PAUSE_S = 0.1  # after an operation that was not acknowledged
FINISH_S = 90.0  # for the work that is left after the last fault

Handle = Callable[[], AsyncCluster]  # returns the current one: a full stop closes it
Stopped = Callable[[], bool]


class FeatureWorkload(Protocol):
    """The clients of one feature, and their records."""

    async def run(self, stopped: Stopped) -> None:
        """Run the clients until `stopped`."""

    async def proof(self) -> Proof:
        """Finish the work that is left, and check the records; raises RayconsError."""

    async def clear(self) -> None:
        """Delete what the clients have stored apart from keys with the run's prefix."""
