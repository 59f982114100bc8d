"""Starts the members of a new cluster, or those of an existing one from their stores."""

import asyncio
import logging
from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from raycons.consensus.configuration import Configuration, Duty, Peer, Role, duties
from raycons.consensus.shapes import renumbered
from raycons.errors import ClusterError, MembersMissing
from raycons.runtime.cluster.hosts import (
    HostReport,
    destroy_everywhere,
    ineligible,
    usable,
    why_unusable,
)
from raycons.runtime.cluster.member_actors import ClusterSpec, MemberActors, may_have_executed
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.status import has_quorum
from raycons.runtime.cluster.supervision.initial_state import InitialState, load_backup
from raycons.runtime.cluster.supervision.placement import spread_replicas
from raycons.runtime.member.spec import MemberInfo, MemberState
from raycons.runtime.member.storage.layout import LogBase
from raycons.runtime.state_machines.contract import STAMPED_FORMAT, VERSION
from raycons.runtime.transport.contract import Address, PeerId

log = logging.getLogger(__name__)

# The states of a member without a configuration, which takes part in nothing.
NOT_BEGUN = (MemberState.VACANT, MemberState.MADE)


class _StartUncertain(ClusterError):
    """It is unknown whether enough members began to serve."""


async def create_cluster(
    cluster_spec: ClusterSpec, hosts: Sequence[HostReport], seed: InitialState | None = None
) -> MemberActors:
    """Create the members of a new cluster, on as many hosts as possible; each role separately.

    First every member creates its store, and with it its nonce. Then all living hosts record that
    the cluster exists. Then they get the state of a backup, if there is a `seed`. Then all members
    get the configuration that lists them. Nothing can be acknowledged before quorums have this
    configuration. Raises ClusterError; MembersMissing if no host may hold a replica.
    """
    allowed = usable(hosts)
    if not allowed:
        why = f"no host can hold a replica: {why_unusable(hosts) or 'Ray has no live node'}"
        if ineligible(hosts):  # a host that may hold one can still join
            raise MembersMissing(f"{why}; add a host, or change hosts=; nothing was created")
        raise ClusterError(why)
    nodes = {host.host: host.node for host in hosts}
    actors, settings = MemberActors(cluster_spec), cluster_spec.settings
    founders = dict(enumerate(duties(settings.roles, settings.replicas), 1))
    ids = [*founders]
    homes: dict[int, str] = {}
    for duty in Duty:
        alike = [id for id in ids if founders[id] == duty]
        homes.update(zip(alike, spread_replicas(len(alike), allowed), strict=True))
    hostnames = {host.host: host.hostname for host in hosts}
    actors.hostnames = {id: hostnames[home] for id, home in homes.items()}
    try:
        await _gather_members(actors.spawn(id, nodes[homes[id]], founders[id]) for id in ids)
        made = await _gather_members(actors.create_store(id) for id in ids)
        untold = await actors.write_markers(homes.values())
        _check_markers_written(untold, [host for host in hosts if host.host in homes.values()])
        base: tuple[LogBase, ...] = ()
        if seed is not None:
            await load_backup(actors, [id for id in ids if founders[id].applies], seed)
            base = (seed.base,)
        configuration = initial_configuration(made, settings)
        if seed is not None and seed.has_older_object:
            configuration = replace(configuration, version=STAMPED_FORMAT - 1)
        enough: Callable[[Collection[PeerId]], bool] = partial(has_quorum, configuration)
        if settings.roles is not None:
            enough = bool  # a few may be enough to acknowledge a write; missing ones are replaced
        began = await _gather_members(
            (actors.bootstrap(id, configuration, {}, *base) for id in ids), enough=enough
        )
    except _StartUncertain as error:
        # The cluster may serve, and may have acknowledged writes: the next start examines it.
        raise ClusterError(str(error)) from error
    except ClusterError:
        # The members with a configuration are no quorum, so nothing was or can be acknowledged.
        # Remove everything, so that the next attempt can succeed.
        await discard_cluster(actors)
        raise
    log.info(
        "event=cluster-founded name=%s uuid=%s homes=%s",
        cluster_spec.name,
        cluster_spec.uuid,
        homes,
    )
    await actors.send_addresses(_addresses(began))
    return actors


def _check_markers_written(untold: Mapping[str, str], homes: Sequence[HostReport]) -> None:
    """Raise ClusterError if a founder's host could record the cluster, but did not.

    Otherwise, if a later start found only that host, and its member had never begun, nothing would
    show that the cluster exists (`interrupted_start`).
    """
    for host in homes:
        if host.remembers and host.node in untold:
            raise ClusterError(
                f"{host.hostname} could not record the cluster: "
                f"{untold[host.node]}; nothing was created"
            )


async def discard_cluster(actors: MemberActors) -> None:
    """End a cluster that never acknowledged anything, and delete its data."""
    cluster_spec = actors.cluster_spec
    await actors.close_all()
    await destroy_everywhere(cluster_spec.name, cluster_spec.settings.path, cluster_spec.uuid)


async def _gather_members(
    calls: Iterable[Coroutine[Any, Any, MemberInfo]],
    *,
    enough: Callable[[Collection[PeerId]], bool] | None = None,
) -> list[MemberInfo]:
    """The results of the calls to members 1, 2, ..., once all have ended.

    Raises the ClusterError of a failed call, unless `enough` returns true for the members whose
    calls succeeded; the supervisor then replaces the others. Raises _StartUncertain if `enough`
    would return true only if calls whose outcome is unknown have succeeded, too.
    """
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    numbered = list(enumerate(outcomes, 1))
    failures = {id: outcome for id, outcome in numbered if isinstance(outcome, BaseException)}
    successes = {id: outcome for id, outcome in numbered if isinstance(outcome, MemberInfo)}
    for failure in failures.values():
        log.warning("event=founding-failed error=%s", failure)
    if failures and not (enough and enough(successes)):
        errors = {id: each for id, each in failures.items() if isinstance(each, ClusterError)}
        doubtful = {id: each for id, each in errors.items() if may_have_executed(each)}
        if enough and enough(successes.keys() | doubtful.keys()):
            first = next(iter(doubtful.values()))
            raise _StartUncertain(f"{first}; it may have started nonetheless: start again")
        raise next(iter(failures.values()))
    return list(successes.values())


def initial_configuration(made: Sequence[MemberInfo], settings: ClusterSettings) -> Configuration:
    """The first configuration of a cluster whose members have just made their stores."""
    peers = tuple(
        Peer(
            id=each.id,
            nonce=each.nonce,
            role=Role.VOTER if each.duty.accepts else Role.LEARNER,
            host=each.host,
            duty=each.duty,
        )
        for each in made
    )
    return Configuration(
        peers=peers,
        next_id=len(peers) + 1,
        version=VERSION,  # all founders have this release
        lease_s=settings.lease_s,
        window=settings.window,
        shape=renumbered(settings.quorums, [each.id for each in made if each.duty.accepts]),
    )


def _addresses(members: Sequence[MemberInfo]) -> dict[int, Address]:
    return {each.id: Address(*each.address) for each in members if each.address is not None}


async def resume_members(actors: MemberActors, hosts: Sequence[HostReport]) -> None:
    """Start an actor for every store of the cluster that a living host has and no actor serves.

    The stores found do not decide which members vote; the group's log does. A member that cannot
    start reports why in its status.
    """
    ours = [
        (store.id, host)
        for host in hosts
        for store in host.stores
        if store.uuid == actors.cluster_spec.uuid
    ]
    wanted = {id: host.node for id, host in ours if id not in actors.ids}
    outcomes = await asyncio.gather(
        *(actors.spawn(id, node) for id, node in wanted.items()), return_exceptions=True
    )
    up = [outcome for outcome in outcomes if isinstance(outcome, MemberInfo)]
    if any(each.state not in NOT_BEGUN for each in up):
        # This includes hosts that were away, or had an older release, when the cluster was created.
        await actors.write_markers({host.host for _, host in ours})
    for outcome in outcomes:
        if isinstance(outcome, BaseException):
            log.warning(
                "event=resume-failed cluster=%s error=%s", actors.cluster_spec.name, outcome
            )
    await actors.send_addresses(_addresses(up))
