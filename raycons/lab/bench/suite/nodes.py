"""Records on which nodes members and clients run, how busy they are, and what limits them."""

import asyncio
from collections.abc import Sequence
from typing import Any

import ray

from raycons.lab.bench.suite.probes import Probe, probe
from raycons.lab.bench.suite.records import NodeUse
from raycons.runtime.cluster.naming import running_members
from raycons.runtime.member.ray_support.naming import NAMESPACE, member_name

PROBE_TIMEOUT_S = 30.0
# The share of a core, or of all cores of a host. Clients and members also wait for each other, so
# even a bottleneck is idle at times.
SATURATED = 0.85


async def probe_all(cluster: str, clients: Sequence[Any] = ()) -> list[Probe]:
    """Probe a cluster's members, and the actors `clients` or else this process."""
    members = await asyncio.to_thread(_member_actors, cluster)
    return await probe_actors(members, clients, here=not clients)


async def probe_actors(
    members: Sequence[Any], clients: Sequence[Any] = (), *, here: bool
) -> list[Probe]:
    """Probe these actors, and this process if clients run `here`."""
    async with asyncio.timeout(PROBE_TIMEOUT_S):
        remote = await asyncio.gather(
            *(actor.__ray_call__.remote(probe, True) for actor in members),
            *(actor.__ray_call__.remote(probe, False) for actor in clients),
        )
    return [*remote, probe(None, is_member=False)] if here else [*remote]


def _member_actors(cluster: str) -> list[Any]:
    names = [member_name(cluster, id) for id in sorted(running_members(cluster))]
    return [ray.get_actor(name, namespace=NAMESPACE) for name in names]


def node_use(before: Sequence[Probe], after: Sequence[Probe]) -> tuple[NodeUse, ...]:
    """The use of each node between two calls of `probe_all`; empty if the members changed."""
    pairs = _pairs(before, after)
    found = []
    for first, last in {old.node: (old, new) for old, new in pairs}.values():
        own_s = [
            new.own_s - old.own_s
            for old, new in pairs
            if (old.kernel, old.cpus) == (first.kernel, first.cpus)
        ]
        other_s = max(0.0, last.busy_s - first.busy_s - sum(own_s))
        here = [one.is_member for one in before if one.node == first.node]
        found.append(
            NodeUse(
                node=first.node,
                host=first.host,
                members=here.count(True),
                clients=here.count(False),
                cores=first.cores,
                processes=sum(map(first.shares_cores_with, before)),
                other_load_percent=round(
                    100 * min(1.0, other_s / (last.at_s - first.at_s) / len(first.cpus)), 1
                ),
            )
        )
    return tuple(found)


def bottleneck(before: Sequence[Probe], after: Sequence[Probe]) -> tuple[dict[str, float], str]:
    """The figures `client_cpu` and `member_cpu`, and `limited_by`; empty if the members changed.

    A process runs Python on one core. If it fills that core, a larger host would not help, so a
    saturated process takes precedence over a saturated host.
    """
    pairs = _pairs(before, after)
    if not pairs:
        return {}, ""
    shares = [(old, (new.own_s - old.own_s) / (new.at_s - old.at_s)) for old, new in pairs]
    client = max(share for one, share in shares if not one.is_member)
    member = max((share for one, share in shares if one.is_member), default=0.0)
    figures = {"client_cpu": round(client, 2), "member_cpu": round(member, 2)}
    if max(client, member) >= SATURATED:
        return figures, "clients" if client >= member else "member"
    for old, new in pairs:
        busy_s = new.busy_s + new.interrupts_s - old.busy_s - old.interrupts_s
        ours = sum(share for one, share in shares if old.shares_cores_with(one))
        if max(busy_s / (new.at_s - old.at_s) / len(old.cpus), ours / old.cores) >= SATURATED:
            return figures, "host"
    return figures, "none"


def _pairs(before: Sequence[Probe], after: Sequence[Probe]) -> list[tuple[Probe, Probe]]:
    if [one.node for one in before] != [one.node for one in after]:
        return []
    return list(zip(before, after, strict=True))
