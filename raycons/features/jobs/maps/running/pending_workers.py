"""Tracks how long the workers of a batch have waited for Ray, which does not say so itself."""

from collections.abc import Collection, Hashable


class PendingWorkers:
    """Which of the tasks and actors under way Ray has started.

    >>> starts = PendingWorkers()
    >>> starts.submitted("first", now=1.0), starts.submitted("second", now=2.0)
    (None, None)
    >>> starts.waiting_s(now=5.0)
    4.0
    >>> starts.started("first", node="a")
    >>> starts.waiting_s(now=3600.0)  # the second one waits behind a long unit
    0.0
    >>> starts.nodes_died({"a"}, now=4000.0)
    >>> starts.waiting_s(now=4010.0)
    10.0
    """

    def __init__(self) -> None:
        self._waiting: set[Hashable] = set()
        self._started: dict[Hashable, str] = {}  # with their nodes
        self._changed_at = 0.0  # when the first one was submitted, or a started one ended

    def submitted(self, worker: Hashable, now: float) -> None:
        """Ray was asked for this worker."""
        if not (self._waiting or self._started):
            self._changed_at = now
        self._waiting.add(worker)

    def started(self, worker: Hashable, node: str = "") -> None:
        """The worker runs."""
        if worker in self._waiting:
            self._waiting.remove(worker)
            self._started[worker] = node

    def ended(self, worker: Hashable, now: float) -> None:
        """The worker has ended, or is no longer wanted."""
        self._waiting.discard(worker)
        if self._started.pop(worker, None) is not None:
            self._changed_at = now

    def nodes_died(self, nodes: Collection[str], now: float) -> None:
        """The tasks of these nodes wait again: Ray retries them without a notice."""
        for worker in [worker for worker, node in self._started.items() if node in nodes]:
            self.ended(worker, now)
            self._waiting.add(worker)

    def waiting_s(self, now: float) -> float:
        """How long some workers have waited while none ran."""
        return now - self._changed_at if self._waiting and not self._started else 0.0
