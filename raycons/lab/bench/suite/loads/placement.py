"""Decides how many processes run the clients of a load, and on which nodes."""

from collections.abc import Sequence

from raycons.lab.bench.suite.probes import Probe

# Unless the user asks for more. Clients need at most about twice the CPU time of the leader.
MAX_PROCESSES = 4
USUAL_MEMBERS = 3


def client_nodes(nodes: Sequence[Probe], members: Sequence[Probe], count: int) -> list[Probe]:
    """A node for each of `count` processes: without a member if possible, and the least busy."""
    chosen: list[Probe] = []
    taken = {member.node for member in members}
    spare = [node for node in nodes if node.node not in taken] or nodes
    for _ in range(count):
        running = [*members, *chosen]
        ranks = [(-_free_cores(node, running), chosen.count(node)) for node in spare]
        chosen.append(spare[ranks.index(min(ranks))])
    return chosen


def affordable_processes(nodes: Sequence[Probe]) -> int:
    """How many client processes get a core of their own next to the usual cluster; at least one.

    Larger clusters get as many, or a comparison of clusters would also compare their clients.
    """
    members = [nodes[number % len(nodes)] for number in range(USUAL_MEMBERS)]
    chosen = client_nodes(nodes, members, MAX_PROCESSES)
    free = (_free_cores(node, [*members, *chosen[:place]]) for place, node in enumerate(chosen))
    return max(1, sum(cores >= 1 for cores in free))


def _free_cores(node: Probe, running: Sequence[Probe]) -> float:
    return node.cores - sum(map(node.shares_cores_with, running))
