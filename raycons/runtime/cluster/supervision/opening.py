"""Creates a cluster or resumes it from its stores, and waits for a leader."""

import asyncio
import secrets
from collections.abc import Callable, Collection, Sequence
from functools import partial
from statistics import mode
from typing import NoReturn

import msgspec

from raycons.errors import (
    ClusterError,
    ClusterExists,
    ClusterNotFound,
    MembersMissing,
    StoreFormatMismatch,
)
from raycons.runtime.cluster.hosts import (
    HostReport,
    StoreReport,
    inspect_hosts,
    kill_orphans_everywhere,
)
from raycons.runtime.cluster.lost_quorum import can_back_up_stores
from raycons.runtime.cluster.member_actors import ClusterSpec, MemberActors, new_uuid
from raycons.runtime.cluster.objects import check_code_can_run
from raycons.runtime.cluster.reports import Statuses
from raycons.runtime.cluster.settings import (
    BOUND_TO_DATA,
    COMPARED,
    ClusterSettings,
    differences,
    settings_for_resume,
)
from raycons.runtime.cluster.status import leader_status, newest_configuration
from raycons.runtime.cluster.store_holders import cluster_held_error
from raycons.runtime.cluster.supervision.creation import (
    create_cluster,
    discard_cluster,
    resume_members,
)
from raycons.runtime.cluster.supervision.initial_state import InitialState
from raycons.runtime.cluster.supervision.interrupted_start import clear_interrupted_start
from raycons.runtime.cluster.supervision.lost_settings import defaults_warning, rebuild_settings
from raycons.runtime.cluster.supervision.slow_disks import slow_disk_warning
from raycons.runtime.member.clock import boottime

SETTLE_S = 0.05  # between two checks while a caller waits


def check_same_settings(
    name: str, has: ClusterSettings, asked: ClusterSettings, names: Sequence[str], how: str
) -> None:
    """Raise ClusterExists if the settings differ in one of `names`; `how` describes the cluster."""
    where = differences(has, asked, names)
    if where:
        raise ClusterExists(
            f"cluster {name!r} {how} with other settings: {where}; omit them to use it as is, or "
            "use another name"
        )


def raise_name_in_use(name: str, how: str) -> NoReturn:
    """Raise ClusterExists because the name of a restored cluster is in use."""
    raise ClusterExists(
        f"there is already a cluster {name!r}, which {how}: restore the backup under another "
        "name; nothing was changed"
    )


async def create_or_resume(
    name: str,
    settings: ClusterSettings,
    hosts: Sequence[HostReport],
    asked: Collection[str] = COMPARED,
    seed: InitialState | None = None,
    may_create: bool = True,
) -> MemberActors:
    """Start the cluster on the living hosts: from its stores, or as a new one if there are none.

    With the `seed` of a backup, the cluster must be new. Unless it `may_create` one, it raises
    ClusterNotFound if there is none.

    `asked` names the settings that the user chose; a stopped cluster keeps its own values for the
    others. Stores from an interrupted first start contain nothing, and are replaced by a new
    cluster.

    Raises ClusterExists if it was stopped with other settings, or is in another place; ClusterHeld
    if it runs in another Ray; MembersMissing if no store was found, but some node did not answer,
    or remembers the cluster; StoreFormatMismatch if another release stopped it; ClusterError if it
    cannot be created.
    """

    async def again(settings: ClusterSettings, asked: Collection[str]) -> MemberActors:
        found = await inspect_hosts(name, settings)
        return await create_or_resume(name, settings, found, asked, seed, may_create)

    await free_stores(name, settings, hosts)
    stores = [store for host in hosts for store in host.stores]
    # With the secret of the last start, clients of other processes can come back by themselves.
    secret = mode([store.secret for store in stores if store.secret] or [secrets.token_bytes(32)])
    cluster_spec = partial(ClusterSpec, name=name, secret=secret)
    if not stores:
        _check_all_nodes_seen(name, hosts)
        _check_no_other_root(name, hosts)
        there = _with_recorded_root(hosts, settings) if "path" not in asked else settings
        if there != settings:
            return await again(there, {*asked, "path"})
        _check_no_marker(name, settings, hosts)
        if not may_create:
            raise ClusterNotFound(f"no host has data for cluster {name!r}")
        return await create_cluster(cluster_spec(uuid=new_uuid(), settings=settings), hosts, seed)
    uuid, before = _stopped_cluster(name, stores)
    cautions: tuple[str, ...] = ()
    if before is None:
        cautions = defaults_warning(name, asked)
        before = await rebuild_settings(name, uuid, settings, hosts)
    if before is None:  # its first start was interrupted
        await discard_cluster(MemberActors(cluster_spec(uuid=uuid, settings=settings)))
        return await again(settings, asked)
    if seed is None:
        bound = [each for each in BOUND_TO_DATA if each in asked]
        check_same_settings(name, before, settings, bound, "was stopped")
    present = settings_for_resume(before, settings, {*asked, "path"})  # the stores may have moved
    actors = MemberActors(cluster_spec(uuid=uuid, settings=present), cautions)
    await resume_members(actors, hosts)
    if await clear_interrupted_start(actors, hosts):
        return await again(settings, asked)
    if seed is not None:  # only the members could tell that this is no interrupted restore
        await actors.close_all()
        raise_name_in_use(name, "was stopped")
    return actors


def _with_recorded_root(hosts: Sequence[HostReport], settings: ClusterSettings) -> ClusterSettings:
    """The settings, with the data root that a host has recorded for the cluster, if any has."""
    known = (host.marker for host in hosts if host.marker is not None and not host.marker.problem)
    marker = next(known, None)
    return msgspec.structs.replace(settings, path=marker.path) if marker is not None else settings


async def free_stores(name: str, settings: ClusterSettings, hosts: Sequence[HostReport]) -> None:
    """End the members of dead Rays that still hold stores of the cluster.

    Raises ClusterHeld if a member of a living Ray holds one.
    """
    held = [(host, store.holder) for host in hosts for store in host.stores if store.holder]
    for host, holder in held:
        if not holder.orphaned:
            raise cluster_held_error(name, host.hostname, holder)
    if held:
        await kill_orphans_everywhere(name, settings.path)


def _check_all_nodes_seen(name: str, hosts: Sequence[HostReport]) -> None:
    """Raise MembersMissing if an unseen node may have the cluster that is about to be created."""
    silent = ", ".join(host.node for host in hosts if host.silent)
    if silent:
        raise MembersMissing(
            f"no store of cluster {name!r} was found, but Ray's nodes {silent} did not report "
            "their stores; start again when they answer or are gone: nothing was created"
        )


def _check_no_other_root(name: str, hosts: Sequence[HostReport]) -> None:
    """Raise ClusterExists if a stopped cluster of the name is in another place."""
    places = ", ".join(f"{host.elsewhere} on {host.hostname}" for host in hosts if host.elsewhere)
    if places:
        raise ClusterExists(
            f"a cluster named {name!r} was stopped before, and its stores are in {places}: start "
            "it without path=, or use another name; nothing was created"
        )


def _check_no_marker(name: str, settings: ClusterSettings, hosts: Sequence[HostReport]) -> None:
    """Raise ClusterExists or MembersMissing if a host remembers a cluster of the name.

    This includes hosts that were down when the cluster was destroyed. An unnecessary refusal, which
    names the remedy, is better than a second cluster beside the data of the first.
    """
    for host in hosts:
        marker = host.marker
        if marker is None:
            continue
        if marker.problem:
            raise MembersMissing(
                f"no store of cluster {name!r} was found, but {host.hostname} holds a marker that "
                f"cannot be read: {marker.problem}; nothing was created. Bring back the hosts that "
                "hold its stores and start again, or use another name"
            )
        if marker.path != settings.path:
            place = marker.path or "the default place"
            remedy = f"with path={marker.path!r}" if marker.path else "without path="
            raise ClusterExists(
                f"a cluster named {name!r} was stopped before (uuid {marker.uuid}), and its "
                f"stores are in {place}, according to {host.hostname}: start it {remedy}, or use "
                "another name; nothing was created"
            )
        live = ", ".join(each.host or f"{each.hostname} ({each.problem})" for each in hosts)
        raise MembersMissing(
            f"cluster {name!r} (uuid {marker.uuid}) exists, according to {host.hostname}, but no "
            "live host has any of its stores: its members are, or were, on hosts "
            f"{', '.join(marker.hosts)}; the live hosts are {live}. Bring them back and start "
            "again, or use another name; nothing was created"
        )


def _stopped_cluster(
    name: str, stores: Sequence[StoreReport]
) -> tuple[str, ClusterSettings | None]:
    """The identity of the stores' cluster, and its settings if a store has them."""
    uuids = sorted({store.uuid for store in stores if store.uuid})
    if not uuids:
        if all(store.other_format for store in stores):
            raise StoreFormatMismatch(
                f"cluster {name!r} was stopped by another version of raycons: {stores[0].problem}; "
                "nothing was changed"
            )
        problems = "; ".join(f"{store.path}: {store.problem}" for store in stores)
        raise MembersMissing(
            f"stores of cluster {name!r} were found, but none of them can be read: {problems}; "
            "bring back a host that holds another one, or put a copy in its place; nothing was "
            "changed"
        )
    if len(uuids) > 1:
        places = "; ".join(f"{store.path} belongs to {store.uuid}" for store in stores)
        raise ClusterError(
            f"the hosts hold stores of {len(uuids)} clusters named {name!r}: {places}; move the "
            "directories of all but one away"
        )
    return uuids[0], next((store.settings for store in stores if store.settings is not None), None)


async def wait_for_leader(
    actors: MemberActors, deadline: float, waits: Callable[[str], None] = lambda what: None
) -> Statuses:
    """Wait until a member leads; return the status of each member then.

    `waits` hears what is missing meanwhile. Raises MembersMissing at the deadline, and
    PythonMismatch.
    """
    cluster_spec = actors.cluster_spec
    while True:
        statuses = await actors.statuses()
        if leader_status(statuses) is not None:
            return statuses
        check_code_can_run(statuses)
        if boottime() >= deadline:
            slow = slow_disk_warning(cluster_spec.name, cluster_spec.settings, statuses)
            who = _describe_missing_members(cluster_spec, statuses)
            if actors.hostnames:
                homes = (f"replica {id} on {host}" for id, host in actors.hostnames.items())
                who += f". Hosts: {', '.join(homes)}"
            raise MembersMissing.timed_out("; ".join(slow) or who)
        waits(_awaited(statuses))
        await asyncio.sleep(SETTLE_S)


def _awaited(statuses: Statuses) -> str:
    newest = newest_configuration(statuses)
    ids = {*statuses, *(newest.ids if newest is not None else ())}
    serving = {id for id, status in statuses.items() if status["state"] == "serving"}
    if ids == serving:
        return "its members to elect a leader"
    return f"a quorum: replicas {sorted(serving)} are up, and {sorted(ids - serving)} are not"


def _describe_missing_members(cluster_spec: ClusterSpec, statuses: Statuses) -> str:
    serving = [id for id, status in statuses.items() if status["state"] == "serving"]
    reasons = [
        f"replica {id}: {status['state']} ({status['reason']})"
        for id, status in sorted(statuses.items())
        if status["state"] != "serving"
    ]
    newest = newest_configuration(statuses)
    reasons += [
        f"replica {peer.id}: no live host holds its store (it was on host {peer.host})"
        for peer in (newest.peers if newest is not None else ())
        if peer.id not in statuses
    ]
    otherwise = ". If their disks are lost, see `raycons backup --help` for how to recover"
    return (
        f"cluster {cluster_spec.name!r} has no leader, or no quorum: replicas {serving} are up; "
        "missing: "
        + ("; ".join(reasons) or "none is known by name")
        + ". Bring their hosts back and start again; nothing was created in their place"
        + (otherwise if can_back_up_stores(cluster_spec.settings) else "")
    )
