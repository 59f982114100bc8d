"""Chooses the host of each replica: pure functions of what the hosts report."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from raycons.consensus.quorum import ReplicaId

HostId = str


def spread_replicas(replicas: int, hosts: Sequence[HostId]) -> list[HostId]:
    """Hosts for a new cluster's replicas: one on each host, then a second round, and so on.

    >>> spread_replicas(3, ["a", "b"])
    ['a', 'b', 'a']

    Raises ValueError without hosts.
    """
    if not hosts:
        raise ValueError("no host can hold a replica")
    return [hosts[number % len(hosts)] for number in range(replicas)]


def host_for_replacement(
    alive: Iterable[HostId], voters: Iterable[HostId], lost: HostId
) -> HostId | None:
    """A host for the successor of a voter that was on `lost`; None: wait.

    The loss of a host with two voters would take both. So a host with another voter is not used,
    unless voters already share hosts. Then no host may get more voters than the fullest one had
    before.

    >>> host_for_replacement(["a", "b", "c"], ["a", "b", "gone"], "gone")
    'c'
    >>> host_for_replacement(["a", "b"], ["a", "b", "gone"], "gone") is None
    True
    >>> host_for_replacement(["a"], ["a", "a", "a"], "a")
    'a'
    """
    load = Counter(voters)
    fullest = max(load.values(), default=1)
    load[lost] -= 1
    fitting = [host for host in alive if load[host] + 1 <= fullest]
    return min(fitting, key=lambda host: (load[host], host), default=None)


def host_for_addition(alive: Iterable[HostId], voters: Iterable[HostId]) -> HostId | None:
    """The host with the fewest voters, for one more; None if no host is alive.

    >>> host_for_addition(["a", "b"], ["a", "a", "b"])
    'b'
    """
    load = Counter(voters)
    return min(alive, key=lambda host: (load[host], host), default=None)


def host_for_rebalancing(
    alive: Iterable[HostId], homes: Mapping[ReplicaId, HostId], leader: ReplicaId
) -> tuple[ReplicaId, HostId] | None:
    """A member and the host that it can move to, so that fewer members share a host; None: no such
    move.

    The leader moves last, because the group must then elect another one.

    >>> host_for_rebalancing(["a", "b"], {1: "a", 2: "a", 3: "a"}, leader=1)
    (2, 'b')
    >>> host_for_rebalancing(["a", "b"], {1: "a", 2: "b", 3: "a"}, leader=1) is None
    True
    """
    load = Counter(homes.values())
    free = host_for_addition(alive, homes.values())
    crowded = max(load, key=lambda host: (load[host], host), default=None)
    if free is None or crowded is None or load[crowded] - load[free] < 2:
        return None
    there = (id for id, host in homes.items() if host == crowded)
    return min(there, key=lambda id: (id == leader, id)), free
