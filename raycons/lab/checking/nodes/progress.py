"""Ends the faults, and demands that the cluster converges and serves again.

Earlier messages are lost, if the model allows that. The others arrive at once and in the order of
their link, and timers fire on time. Clients try every running member, so their reads also reveal
lost writes and stale replicas.
"""

from collections import Counter
from collections.abc import Callable
from random import Random

from raycons.lab.checking.nodes.cluster import MAX_TIMER_CALLS, Cluster, Violation
from raycons.lab.experiments.verdict import INCONCLUSIVE

MIN_PATIENCE_S = 10.0
PATIENCE_IN_TIMERS = 20  # times the longest timer that the protocol has set
PATIENCE_IN_RUNS = 4  # times the run so far, if a node polls
QUIET_MESSAGES_PER_LINK = 50  # a cluster that sends more in that time is not backing off
MAX_PATIENCE_GROWTH = 100  # through later timers, which a backoff could lengthen forever
MAX_MESSAGES_PER_LINK = 1000  # on average, caused by one timer or request
STABLE_IN_TIMERS = 3  # for so long, `eventually` must stay true
LONG_WATCH_SEEDS = 11  # one seed in so many watches it for the whole patience

_UNCHECKED = (
    f"A run reached its limit of {MAX_TIMER_CALLS:,} timer calls per member before its deadline, "
    "so it could not check that {}. Lengthen the shortest timer."
)
PROGRESS_UNKNOWN = Violation(INCONCLUSIVE, _UNCHECKED.format("the protocol makes progress"))


def settle(cluster: Cluster, must_decide: bool = False) -> Violation | None:
    """Run until `eventually` holds and each kind of request succeeds, or return a violation.

    That is INCONCLUSIVE if the timer calls ran out before the deadline. A node that polls gets
    further time for a backoff, as long as the timer calls last.
    """
    cluster.outbox = cluster.owed()
    spec, random = cluster.spec, Random(f"{cluster.seed}/settle")
    # A deadline that a node polls is invisible, but no backoff is much longer than the run so far.
    backoff_s = PATIENCE_IN_RUNS * cluster.now if cluster.idle or cluster.repeats else 0.0
    drain(cluster, random)
    must_decide = must_decide or spec.must_decide or bool(cluster.deciders and not spec.operations)
    # This comes before any request, because a new write could repair replicas that had diverged.
    if spec.eventually or not (spec.operations or must_decide):
        if (failure := _converge(cluster, random, backoff_s)) and not cluster.violation:
            return failure
    keys = sorted({request.key for request in cluster.history.requests.values()}) or ["x"]
    reads = [("get", key) for key in keys if "get" in cluster.operations]
    writes = [(op, keys[0]) for op in ("append", "put") if op in cluster.operations]
    goals: list[tuple[str, str] | None] = [*reads, *writes[:1], *reads[:1], *writes[1:]]
    for request in [None] * must_decide + goals:
        start_s, start = cluster.now, len(cluster.steps)
        if not (outcome := _pursue(cluster, random, request, backoff_s)) and not cluster.violation:
            if outcome is None:
                return PROGRESS_UNKNOWN
            nobody = "No running member" if cluster.down else "No member"
            missing = f"No {request[0]} succeeded" if request else f"{nobody} called decide"
            text = f"{missing} in {cluster.now - start_s:.3g} s, {_circumstances(cluster)}."
            if not request and not cluster.down:
                text += " There were no clients, because the class has no on_request or operations."
            handlers = Counter(step.handler for step in cluster.steps[start:]).most_common()
            calls = ", ".join(f"{name} ({count:,})" for name, count in handlers)
            return Violation("progress", f"{text} Calls in that time: {calls or 'none'}.")
    return None


def patience(cluster: Cluster) -> float:
    """The seconds within which progress is due."""
    return max(MIN_PATIENCE_S, PATIENCE_IN_TIMERS * cluster.longest_timer_s)


def _circumstances(cluster: Cluster) -> str:
    if cluster.down:
        return f"with {' and '.join(sorted(cluster.down))} down and no other faults"
    return "although the faults had ended"


def _converge(cluster: Cluster, random: Random, backoff_s: float) -> Violation | None:
    """Run without clients until `eventually` has stayed true, or is false after the deadline."""
    start_s, patience_s = cluster.now, patience(cluster)
    max_patience_s = MAX_PATIENCE_GROWTH * patience_s
    watch_s = 0.0 if cluster.seed % LONG_WATCH_SEEDS else patience_s
    stable_at_s: float | None = None  # while it is true
    objection, false_at_s, relapses = "", start_s, 0

    def observe() -> None:
        nonlocal stable_at_s, objection, false_at_s, relapses
        if cluster.violation:
            return
        if found := cluster.objection(cluster.spec.eventually):
            relapses += stable_at_s is not None
            stable_at_s, objection, false_at_s = None, found, cluster.now
        elif stable_at_s is None:
            stable_at_s = cluster.now + max(watch_s, STABLE_IN_TIMERS * cluster.longest_timer_s)

    observe()
    for _ in range(MAX_TIMER_CALLS * len(cluster.members)):
        until_s = start_s + max(patience_s, backoff_s) if stable_at_s is None else stable_at_s
        if not (fired := cluster.fire_next(until_s)):
            cluster.now = max(cluster.now, until_s)
        observe()
        drain(cluster, random, observe)
        if cluster.violation or (not fired and stable_at_s == until_s):
            return None
        patience_s = min(patience(cluster), max_patience_s)
        if false_at_s >= start_s + max(patience_s, backoff_s):
            break
    else:
        if stable_at_s is not None and (not relapses or false_at_s < (start_s + cluster.now) / 2):
            claim = f"the predicates stay true after {cluster.now - start_s:.3g} s"
            cluster.remarks["timer calls"] = _UNCHECKED.format(claim)
            return None
        if false_at_s < start_s + patience_s:
            return Violation(INCONCLUSIVE, _UNCHECKED.format("eventually= becomes and stays true"))
    outcome = "did not stay true" if relapses else "did not become true"
    text = f"A predicate {outcome} in {cluster.now - start_s:.3g} s without clients"
    return Violation("eventually", f"{text}, {_circumstances(cluster)}: {objection}")


def _pursue(
    cluster: Cluster, random: Random, request: tuple[str, str] | None, backoff_s: float
) -> bool | None:
    """Retry a request with backoff until it succeeds. Without one, wait for a decision.

    Returns None if the timer calls run out first.
    """
    history, gap_s = cluster.history, 0.05
    first = len(history.requests) + 1
    due_s = cluster.now + patience(cluster)
    end_s = max(due_s, cluster.now + backoff_s)
    timers_left = MAX_TIMER_CALLS * len(cluster.members)
    max_messages = len(cluster.bodies) + QUIET_MESSAGES_PER_LINK * len(cluster.members) ** 2

    def is_done() -> bool:
        if request is None:
            return bool(cluster.deciders - cluster.down)
        return any(map(history.succeeded, range(first, len(history.requests) + 1)))

    while cluster.now < end_s and not cluster.violation:
        for member in cluster.members:
            if request and (request[0] == "get" or not is_done()):
                cluster.do("request", member, request)
                drain(cluster, random)
        if request and is_done():
            return True
        if len(cluster.bodies) > max_messages:
            end_s = due_s
        retry_s, gap_s = min(cluster.now + gap_s, end_s), gap_s * 1.5
        while timers_left and cluster.fire_next(retry_s):
            timers_left -= 1
            drain(cluster, random)
        if is_done():
            return True
        if not timers_left:
            return None if cluster.now < due_s else False
        cluster.now = max(cluster.now, retry_s)
    return False


def drain(cluster: Cluster, random: Random, observe: Callable[[], None] | None = None) -> None:
    """Deliver messages until there are none, or report a storm."""
    limit = len(cluster.bodies) + MAX_MESSAGES_PER_LINK * len(cluster.members) ** 2
    while (waiting := cluster.outbox) and not cluster.violation:
        if len(cluster.bodies) > limit:
            cluster.fail(cluster.hosts[waiting[-1].sender].storm())
            return
        # Links take random turns, because rivals in lockstep could preempt each other forever.
        chosen = random.choice(waiting)
        for index, message in enumerate(waiting):
            if message.to == chosen.to and message.sender == chosen.sender:
                cluster.deliver(waiting.pop(index))
                break
        if observe:
            observe()
