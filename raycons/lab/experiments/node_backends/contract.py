"""What the back ends for a `Node` class offer in addition to `Backend`."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence

from raycons.consensus.quorum import ReplicaId
from raycons.lab.experiments.node_backends.client import NodeClient
from raycons.lab.experiments.workload import Scheduler


class NodeBackend(ABC):
    """Reports what only running the user's code reveals."""

    @property
    @abstractmethod
    def has_leader(self) -> bool:
        """Whether inspection expects announcements, or a member has announced that it leads."""

    @abstractmethod
    def remarks(self) -> list[str]:
        """The remarks on the nodes' state so far, including those of killed members."""

    @abstractmethod
    def with_clients(self, action: Callable[[Sequence[NodeClient], Scheduler], None]) -> None:
        """Call the action with the connections and their clock, in the thread that runs them."""

    @abstractmethod
    def move_clients(self, homes: Sequence[ReplicaId]) -> None:
        """Put each connection next to another member. Call `set_links` afterwards."""
