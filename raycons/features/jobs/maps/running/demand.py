"""Shows Ray's autoscaler that a batch has work for more workers.

The autoscaler counts the tasks that wait. Runs of slow units must not wait in Ray's queue: there
they would go before a unit that is due again, and before the notice of a worker's death. So tasks
that do nothing wait in their place.
"""

import functools
from collections.abc import Callable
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
