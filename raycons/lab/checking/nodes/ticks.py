"""Gets a schedule past the idle ticks of a node that polls a deadline or counts ticks.

Repeating a timer that never has an effect is slow, and lets every lease expire. So the search
learns in a few trial runs which timers are worth repeating, and for how long. Even those timers can
stay idle for good, for example after a decision, so a run rarely repeats them in vain again.
"""

from collections import Counter
from collections.abc import Iterator
from random import Random

from msgspec.structs import replace

from raycons.lab.checking.nodes.cluster import MAX_TIMER_CALLS, Cluster, Step
from raycons.lab.nodes.host import Host, timer_name

EARLY_STOPS = 0.05  # the share of steps that may end between two idle ticks
STEPS_PER_RETRY = 40  # a run earns another try of a timer that stayed idle with so many steps


class Ticks:
    """Fires the timers of one run. It spends up to `budget` calls on looking for longer waits."""

    def __init__(self, seed: int = 0, budget: int = 0, earlier: Ticks | None = None) -> None:
        # By the name of a timer that ticks, the most calls that it has needed to have an effect.
        self.calls: dict[str, int] = dict(earlier.calls) if earlier else {}
        self.timeout_s: float = earlier.timeout_s if earlier else 0.0  # the longest such wait
        self._random, self._budget = Random(f"{seed}/ticks"), budget
        self._dormant: set[tuple[Host, str]] = set()  # stayed idle, and have had no effect since
        self._retries = 0  # of those, in vain
        self._expired: set[tuple[str, str, str]] = set()  # by member, timer and message kind

    def fire(self, cluster: Cluster, member: str, timer: str) -> bool:
        """Take one step, and return whether it had only idle ticks."""
        name, start_s, random = timer_name(timer), cluster.now, self._random
        limit = usual = min(2 * self.calls.get(name, 0), MAX_TIMER_CALLS)
        is_dormant = (key := (cluster.hosts[member], name)) in self._dormant
        may_retry = len(cluster.steps) - len(cluster.idle) >= self._retries * STEPS_PER_RETRY
        if is_dormant and not may_retry and self._budget <= 0:
            limit = 1
        elif limit and random.random() < EARLY_STOPS:
            limit = random.randrange(limit // 2)
        elif self._budget > 0:
            limit = max(limit, self._budget // random.choice([2, 8, 32]))
        if (effects := cluster.do("fire", member, timer, limit or 1)) is None:
            return False
        step = cluster.steps[-1].id
        repeats, is_idle = cluster.repeats.get(step, 0), step in cluster.idle
        if is_idle or repeats >= usual:
            self._budget -= repeats
        if is_idle:
            if 0 < usual <= limit:
                self._dormant.add(key)
                self._retries += is_dormant
            return True
        self._dormant.discard(key)
        # Learn only from the first timeout of each kind, or the limit would chase a backoff.
        timeout = member, name, effects.sends[0].kind if effects.sends else ""
        if repeats and not (usual and timeout in self._expired):
            self.calls[name] = max(self.calls.get(name, 0), repeats + 1)
            self.timeout_s = max(self.timeout_s, cluster.now - start_s)
        self._expired.add(timeout)
        return False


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
