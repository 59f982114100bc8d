"""Gets a schedule past the idle ticks of a node that polls a deadline or counts ticks.

Repeating a timer that never has an effect is slow, and lets every lease expire. So the search
learns in a few trial runs which timers are worth repeating, and for how long.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from random import Random

from msgspec.structs import replace

from raycons.lab.checking.nodes.cluster import MAX_TIMER_CALLS, Cluster, Step
from raycons.lab.nodes.host import timer_name

EARLY_STOPS = 0.05  # the share of steps that may end between two idle ticks


class Ticks:
    """Fires the timers of one run. It spends up to `budget` calls on looking for longer waits."""

    def __init__(self, seed: int = 0, budget: int = 0, earlier: Ticks | None = None) -> None:
        # By the name of a timer that ticks, the most calls that it has needed to have an effect.
        self.calls: dict[str, int] = dict(earlier.calls) if earlier else {}
        self.timeout_s: float = earlier.timeout_s if earlier else 0.0  # the longest such wait
        self._random, self._budget = Random(f"{seed}/ticks"), budget

    def fire(self, cluster: Cluster, member: str, timer: str) -> bool:
        """Take one step, and return whether it had only idle ticks."""
        name, start_s, random = timer_name(timer), cluster.now, self._random
        limit = min(2 * self.calls.get(name, 0), MAX_TIMER_CALLS)
        if limit and random.random() < EARLY_STOPS:
            limit = random.randrange(limit // 2)
        elif self._budget > 0:
            limit = max(limit, self._budget // random.choice([2, 8, 32]))
        if cluster.do("fire", member, timer, limit or 1) is None:
            return False
        step = cluster.steps[-1].id
        repeats = cluster.repeats.get(step, 0)
        if step in cluster.idle:
            self._budget -= repeats
        elif repeats:
            self.calls[name] = max(self.calls.get(name, 0), repeats + 1)
            self.timeout_s = max(self.timeout_s, cluster.now - start_s)
        return step in cluster.idle


def foldings(cluster: Cluster, steps: list[Step]) -> Iterator[list[Step]]:
    """Ways to take the steps that a cluster has executed with fewer idle ones, the shortest first.

    Members tick in turns when their timers fire on time. Folding their ticks changes the clock, so
    the violation may not survive it.
    """
    merged: list[Step] = []
    waiting: dict[str, dict[str, Step]] = {member: {} for member in cluster.members}
    streaks, longest = Counter[tuple[str, str]](), Counter[str]()
    for step in steps:
        idle, name = waiting[step.member], step.handler
        if step.action == "fire":
            calls = 1 + cluster.repeats.get(step.id, 0)
            streaks[step.member, name] += calls
            longest[name] = max(longest[name], streaks[step.member, name])
            earlier = idle.pop(name, None)
            if step.id in cluster.idle:
                idle[name] = replace(step, max_calls=calls + (earlier.max_calls if earlier else 0))
                continue
            del streaks[step.member, name]
        merged += [*idle.values(), step]
        idle.clear()
    merged += [step for idle in waiting.values() for step in idle.values()]
    for index, step in enumerate(merged):
        if longest[step.handler] > 1 and step.id not in cluster.idle:
            merged[index] = replace(step, max_calls=max(step.max_calls, 2 * longest[step.handler]))
    if merged != steps:
        for folded in [step for step in merged if step.id not in cluster.idle], merged:
            yield folded
            yield [replace(step, at_s=0.0) for step in folded]
