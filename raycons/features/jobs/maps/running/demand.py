"""What a batch still wants from Ray: workers that have not started, and room for more.

The autoscaler counts the tasks that wait. Runs of slow units must not wait in Ray's queue: there
they would go before a unit that is due again, and before the notice of a worker's death. So tasks
that do nothing wait in their place.
"""

import functools
from collections.abc import Callable, Collection, Hashable
from typing import Any

RENEW_S = 2.0  # each slot that becomes free runs them all, so they are not replaced at once

_PLACEMENT_OPTIONS = (
    "accelerator_type",
    "fallback_strategy",
    "label_selector",
    "memory",
    "num_cpus",
    "num_gpus",
    "placement_group",
    "placement_group_bundle_index",
    "resources",
    "runtime_env",
    "scheduling_strategy",
)


class AutoscalerDemand:
    """The placeholders of one batch."""

    def __init__(self) -> None:
        self._tasks: dict[Any, Any] = {}  # references, by their futures
        self._renewed_at: float | None = None

    def keep(self, count: int, options: Callable[[], dict[str, Any]], now: float) -> None:
        """Have `count` placeholders wait for what workers with these options need."""
        if not count:
            self.drop()
        elif self._renewed_at is None:  # a short batch needs none
            self._renewed_at = now
        elif now - self._renewed_at >= RENEW_S:
            self._renewed_at = now
            self._tasks = {
                future: task for future, task in self._tasks.items() if not future.done()
            }
            needs = {name: value for name, value in options().items() if name in _PLACEMENT_OPTIONS}
            for _ in range(count - len(self._tasks)):
                task = _placeholder().options(**needs).remote()
                self._tasks[task.future()] = task

    def drop(self) -> None:
        """Have none wait."""
        import ray

        for task in self._tasks.values():
            ray.cancel(task)
        self._tasks, self._renewed_at = {}, None


@functools.cache
def _placeholder() -> Any:
    import ray

    def placeholder() -> None:
        pass

    return ray.remote(max_calls=0, max_retries=0)(placeholder)


class PendingWorkers:
    """Tracks how long the tasks and actors of a batch have waited for Ray, which does not say so.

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
