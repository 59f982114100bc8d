"""A run without faults, in which messages take a little time, as they do in an experiment.

The other runs hide two kinds of bugs. Their faults excuse any number of elections. Once the faults
end, messages take no time, so the first candidate wins even if all have the same timeout.
"""

from collections import deque
from random import Random

from raycons.lab.checking.nodes.cluster import MAX_TIMER_CALLS, Cluster
from raycons.lab.checking.nodes.links import Message
from raycons.lab.checking.nodes.progress import patience

MAX_LATENCY_S = 0.001
LATENCY_IN_TIMEOUTS = 0.02  # if that is less
REQUESTS_PER_MEMBER = 10  # until the deadline
MAX_LEADER_CHANGES = 2  # after the first progress; a preferred leader may still take over


class HealthyRun:
    """A client tries one member after another. Once it is served, the cluster is left alone."""

    def __init__(self, cluster: Cluster, timeout_s: float) -> None:
        self._cluster, self._random = cluster, Random(f"{cluster.seed}/healthy")
        timeout_s = max(timeout_s, cluster.longest_timer_s)
        self._latency_s = min(MAX_LATENCY_S, LATENCY_IN_TIMEOUTS * timeout_s) or MAX_LATENCY_S
        # Each with its time of arrival, and the member whose timer led to it, if any.
        self._in_flight: deque[tuple[float, Message, str]] = deque()
        self._elections = 0  # that replaced a leader
        self._handovers: set[str] = set()  # the kinds of messages that a leader's timer has sent
        self._max_steps = 2 * MAX_TIMER_CALLS * len(cluster.members)

    def run(self) -> dict[str, str]:
        """Take the steps, and return the remarks by topic."""
        cluster = self._cluster
        setting = f"In a run without faults, with a latency of {1000 * self._latency_s:.2g} ms,"
        turns = cluster.members * REQUESTS_PER_MEMBER
        for number, member in enumerate(turns, 1):
            if cluster.operations:  # a write if possible, since a read may need no leader
                cluster.do("request", member, (min(cluster.operations, key="get".__eq__), "x"))
            has_ended = not self._run_until(patience(cluster) * number / len(turns))
            if cluster.violation:
                return {}
            if not (missing := self._missing()) or has_ended:
                break
        if missing and cluster.now < patience(cluster) / 2 and has_ended:
            return {
                "healthy": f"{setting} timer calls or messages reached their limit after "
                f"{cluster.now:.3g} s, so progress was not checked."
            }
        if missing:
            return {
                "healthy": f"{setting} {missing} in {cluster.now:.3g} s. If members time out "
                "together and preempt each other, draw their timeouts from self.random."
            }
        start_s, self._elections = cluster.now, 0
        self._run_until(start_s + patience(cluster) / 2)
        if self._elections <= MAX_LEADER_CHANGES:
            return {}
        return {
            "healthy": f"{setting} {self._elections} elections replaced a working leader in "
            f"{cluster.now - start_s:.3g} s. Check that heartbeats reset the election timer, and "
            "arrive well before it expires."
        }

    def _missing(self) -> str:
        """The progress that the cluster has yet to make, or ""."""
        cluster = self._cluster
        if cluster.operations:
            return "" if cluster.servers else "no request succeeded"
        if cluster.spec.must_decide:
            return "" if cluster.deciders else "no member called decide"
        return "eventually= did not become true" * bool(cluster.objection(cluster.spec.eventually))

    def _run_until(self, end_s: float) -> bool:
        """Return False if a violation or the limit on steps ends the run first."""
        cluster, in_flight = self._cluster, self._in_flight
        origin = timed_out = ""  # the second only if the last step was that member's timer
        while max(len(cluster.steps), len(cluster.bodies)) < self._max_steps:
            if cluster.violation:
                break
            for message in cluster.take_outbox():
                delay_s = self._latency_s * self._random.uniform(0.8, 1.2)
                in_flight.append((cluster.now + delay_s, message, origin))
                if cluster.leaders and cluster.leaders[-1][0] == message.sender == timed_out:
                    self._handovers.add(message.kind)
            next_s = min(in_flight[0][0], end_s) if in_flight else end_s
            if cluster.fire_next(next_s):
                origin = timed_out = cluster.steps[-1].member
                continue
            cluster.now = max(cluster.now, next_s)
            if next_s == end_s:
                return True
            _, message, origin = in_flight.popleft()
            self._deliver(message, origin)
            timed_out = ""
        return False

    def _deliver(self, message: Message, origin: str) -> None:
        """Count an election if a follower's timer has led to a message that makes a new leader.

        Leaders that take turns on purpose hand over, perhaps with the same message as everyone
        else, or begin their turn without asking anyone.
        """
        leaders = self._cluster.leaders
        old = leaders[-1][0] if leaders else ""
        self._cluster.deliver(message)
        is_handover = origin in ("", old) or message.kind in self._handovers
        if old and leaders[-1][0] != old and not is_handover:
            self._elections += 1
