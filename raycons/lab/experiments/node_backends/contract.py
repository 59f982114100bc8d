"""What the back ends for a `Node` class offer in addition to `Backend`."""

from __future__ import annotations

from abc import ABC, abstractmethod


class NodeBackend(ABC):
    """Reports what only running the user's code reveals."""

    @property
    @abstractmethod
    def has_leader(self) -> bool:
        """Whether inspection expects announcements, or a member has announced that it leads."""

    @abstractmethod
    def remarks(self) -> list[str]:
        """The remarks on the nodes' state so far, including those of killed members."""
