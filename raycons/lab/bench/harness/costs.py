"""Messages and CPU time per commit, which depend less on the hardware than throughput does."""

from collections.abc import Mapping
from typing import NamedTuple

from raycons.aio import AsyncCluster
from raycons.lab.bench.measures import messages_per_commit
from raycons.runtime.cluster.member_actors import MemberActors

COSTS = (
    "messages_per_commit",
    "cpu_per_commit_us",
    "leader_cpu_per_commit_us",
    "busiest_cpu_per_commit_us",
)


class Usage(NamedTuple):
    """The totals of a member's process since its start."""

    messages: int  # sent to other members
    cpu_s: float
    leads: bool = False


# By a member's id and pid; None if the member does not serve.
Usages = Mapping[tuple[int, int], Usage | None]


async def read_usage(cluster: AsyncCluster) -> Usages:
    """Read the counters of all members."""
    actors = MemberActors(cluster.cluster_spec)
    await actors.refresh()
    return {
        (id, status.get("pid", 0)): (
            Usage(status["messages_sent"], status["processor_s"], status.get("role") == "leader")
            if status.keys() >= {"messages_sent", "processor_s"}
            else None
        )
        for id, status in (await actors.statuses()).items()
    }


def costs_per_commit(before: Usages, after: Usages, commits: int) -> dict[str, float]:
    """The costs of all members, the busiest and the leader; empty if one was silent or restarted.

    The leader's cost is missing unless the same member led before and after.

    >>> before = {(1, 70): Usage(10, 1.0), (2, 71): Usage(0, 2.0)}
    >>> costs_per_commit(before, {(1, 70): Usage(40, 1.5), (2, 71): Usage(20, 2.1)}, 100)
    {'messages_per_commit': 0.5, 'cpu_per_commit_us': 6000.0, 'busiest_cpu_per_commit_us': 5000.0}
    >>> costs_per_commit(before, {(1, 70): Usage(40, 1.5), (2, 99): Usage(20, 0.1)}, 100)
    {}
    """
    pairs = [(old, new) for key, old in before.items() if old and (new := after.get(key))]
    if not commits or not 0 < len(pairs) == len(before) == len(after):
        return {}
    messages = sum(new.messages - old.messages for old, new in pairs)
    cpu_us = [1e6 * (new.cpu_s - old.cpu_s) / commits for old, new in pairs]
    costs = {
        "messages_per_commit": messages_per_commit(messages, commits),
        "cpu_per_commit_us": round(sum(cpu_us), 1),
        "busiest_cpu_per_commit_us": round(max(cpu_us), 1),
    }
    for (old, new), used_us in zip(pairs, cpu_us, strict=True):
        if old.leads and new.leads:
            costs["leader_cpu_per_commit_us"] = round(used_us, 1)
    return costs
