"""What the back ends for a `Node` class offer in addition to `Backend`."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence

from raycons.consensus.quorum import ReplicaId
from raycons.lab.experiments.node_backends.client import NodeClient
from raycons.lab.experiments.spec import ExperimentSpec
from raycons.lab.experiments.workload import Scheduler


class NodeBackend(ABC):
    """Reports what only running the user's code reveals."""

    spec: ExperimentSpec  # `has_leader` also becomes true once a member announces that it leads
    clients: list[NodeClient]

    @abstractmethod
    def remarks(self) -> list[str]:
        """The remarks on the nodes' state so far, including those of killed members."""

    @abstractmethod
    def with_clients(self, action: Callable[[Scheduler], None]) -> None:
        """Call the action with the clock of the `clients`, in the thread that runs them."""

    @abstractmethod
    def move_clients(self, homes: Sequence[ReplicaId]) -> None:
        """Put each connection next to another member. Call `set_links` afterwards."""
