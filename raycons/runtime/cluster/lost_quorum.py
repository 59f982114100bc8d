"""Recognizes a cluster that has lost too many stores to ever serve again, and says what to do.

A store is known to be lost if its member is vacant or retired, or if its host is up and lacks it.
Any other member may still return with its data, however long it has been unreachable.
"""

import asyncio
import contextlib
import shlex
from collections.abc import Coroutine, Mapping, Sequence, Set
from typing import Any, NoReturn

from raycons.config import WITH_A_LOG
from raycons.consensus.configuration import Configuration
from raycons.errors import ClusterError, MembersMissing, RayconsError
from raycons.runtime.cluster.hosts import HostReport, inspect_hosts
from raycons.runtime.cluster.member_actors import ClusterSpec, MemberActors
from raycons.runtime.cluster.ray_connection.addresses import is_head_down
from raycons.runtime.cluster.reports import Statuses, has_state
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.status import has_quorum, leader_status, newest_configuration
from raycons.runtime.member.ray_support.lookup import call_in_thread
from raycons.runtime.member.spec import MemberState
from raycons.runtime.transport.contract import PeerId
from raycons.util.tasks import first_completed

WITHOUT_STORE = (MemberState.VACANT, MemberState.RETIRED)
FIRST_CHECK_S = 0.5  # a healthy cluster has usually answered by then
CHECK_S = 2.0  # between later checks


class DataLostWarning(UserWarning):
    """A cluster was stopped while it depended on members whose files were gone."""


def can_back_up_stores(settings: ClusterSettings) -> bool:
    """Whether `raycons backup --from-store` works for a cluster with these settings."""
    return settings.storage == "disk" and settings.protocol in WITH_A_LOG


def lost_quorum_note(
    cluster_spec: ClusterSpec, statuses: Statuses, hosts: Sequence[HostReport] = ()
) -> str:
    """Which stores are lost, and how to recover; "" if the cluster may still serve.

    Without `hosts`, a member that has no actor counts as unreachable.
    """
    configuration = newest_configuration(statuses)
    if configuration is None or not can_back_up_stores(cluster_spec.settings):
        return ""
    lost = _lost_stores(cluster_spec.uuid, configuration, statuses, hosts)
    if not lost or _may_serve(configuration, statuses, lost.keys()):
        return ""
    causes = "; ".join(f"replica {id}: {why}" for id, why in sorted(lost.items()))
    return (
        f"cluster {cluster_spec.name!r} has lost too many stores to continue. "
        f"{_advice(cluster_spec.name, configuration, statuses, lost.keys())}. Lost: {causes}"
    )


def _lost_stores(
    uuid: str, configuration: Configuration, statuses: Statuses, hosts: Sequence[HostReport]
) -> dict[PeerId, str]:
    """The members whose stores are known to be lost, with the reasons."""
    found = {store.id for host in hosts for store in host.stores if store.uuid == uuid}
    # A store whose identity cannot be read at the moment may be any member's.
    searched = {
        host.host: host for host in hosts if host.host and all(store.id for store in host.stores)
    }
    absent = _without_actor(configuration, statuses) - found
    lost = {}
    for peer in configuration.peers:
        if peer.id in statuses and statuses[peer.id]["state"] in WITHOUT_STORE:
            lost[peer.id] = str(statuses[peer.id]["reason"])
        elif peer.id in absent and (host := searched.get(peer.host)):
            lost[peer.id] = f"its store is no longer in {host.root} on {host.hostname}"
    return lost


def _without_actor(configuration: Configuration, statuses: Statuses) -> frozenset[PeerId]:
    return configuration.ids - {id for id, said in statuses.items() if said["state"] != "gone"}


def _may_serve(configuration: Configuration, statuses: Statuses, lost: Set[PeerId]) -> bool:
    """Whether the group can commit entries once all members but the `lost` ones are back."""
    if not configuration.voters:
        return True  # only a joining member has answered
    if any(
        id >= configuration.next_id and said["state"] not in (*WITHOUT_STORE, MemberState.SERVING)
        for id, said in statuses.items()
    ):
        return True  # this member is newer than the configuration, and may know a later one
    remaining = configuration.ids - lost
    if leader_status(statuses) is not None:  # it needs no quorum of phase 1
        return configuration.quorums.chooses(remaining)
    return has_quorum(configuration, remaining) and bool(configuration.proposers & remaining)


def last_copy(statuses: Statuses) -> PeerId:
    """The member with the newest state, if some member runs without its files; otherwise 0.

    A member applies a write before it answers the client. So this state has every acknowledged
    write, unless the member that answered has ended.
    """
    if not any("missing_file" in said for said in statuses.values()):
        return 0
    copies = [id for id, said in statuses.items() if "applied" in said and has_state(said)]
    return max(copies, key=lambda id: statuses[id]["applied"], default=0)


def lost_by_stop_note(name: str, statuses: Statuses) -> str:
    """What is lost once these members have stopped; "" if the remaining stores are enough."""
    configuration = newest_configuration(statuses)
    without_files = sorted(id for id, said in statuses.items() if "missing_file" in said)
    if configuration is None or not without_files:
        return ""
    lost = {id for id, said in statuses.items() if said["state"] in WITHOUT_STORE}
    left = [peer for peer in configuration.peers if peer.id not in lost]
    has_keys = any(peer.duty.applies for peer in left)
    if has_keys and has_quorum(configuration, {peer.id for peer in left}):
        return ""
    return (
        f"cluster {name!r} has lost the data of replicas {without_files}: their files were gone, "
        "so they had it only while they ran. Too few stores are left to resume it. Restore it "
        "from a backup, its archive, or a store that has survived"
    )


def check_stop_keeps_data(cluster_spec: ClusterSpec, statuses: Statuses) -> None:
    """Raise ClusterError if a stop would lose data that a backup can still save."""
    name, has_archive = cluster_spec.name, any(said.get("archive") for said in statuses.values())
    if can_back_up_stores(cluster_spec.settings) and not has_archive:
        if lost_by_stop_note(name, statuses):
            raise ClusterError(
                f"cluster {name!r} keeps running, because its members' files are gone, and a stop "
                f"would lose its data: save it with `raycons backup FILE --name {name}`, destroy "
                "the cluster, and restore that file"
            )


def _advice(name: str, configuration: Configuration, statuses: Statuses, lost: Set[PeerId]) -> str:
    if last_copy(statuses):
        return (
            "Members whose files are gone keep their data only while they run. Before you stop "
            f"the cluster, save it with `raycons backup FILE --name {name}`; then restore that file"
        )
    survivors = [
        statuses.get(peer.id, {"id": peer.id})
        for peer in configuration.peers
        if peer.duty.applies and peer.id not in lost
    ]
    if not survivors:
        return "No member with its keys is left: resume it from its archive, or restore a backup"
    best = max(survivors, key=_recency)
    where = f" on {best['hostname']}" if "hostname" in best else ""
    folder = shlex.quote(best.get("folder", "FOLDER"))  # an unreachable member does not report it
    steps = (
        f"stop it with `raycons down --name {name}`, save replica {best['id']}{where} with "
        f"`raycons backup FILE --from-store {folder}`, and restore that file. Do not destroy the "
        "cluster before you have the file"
    )
    if others := [said["id"] for said in survivors if _may_be_newer(said, best)]:
        steps += (
            f". Replicas {others} may have later writes: save them too if you can, and restore "
            "the file with the highest term, and then the highest index"
        )
    if link := next((said["archive"] for said in statuses.values() if said.get("archive")), None):
        resume = f"raycons up --name {name} --archive {shlex.quote(link['url'])}"
        return f"Resume it from its archive with `{resume}`. Alternatively, {steps}"
    return f"To recover, {steps}"


def _recency(said: Mapping[str, Any]) -> tuple[int, int, int]:
    """Orders logs as Raft's elections do (section 5.4.1): a deposed leader's is long, but old.

    MultiPaxos logs with the same newest entry can still differ before it, unless that is committed.
    """
    newest = said.get("newest_entry", {"term": -1, "index": said.get("log_last", -1)})
    return newest["term"], newest["index"], said.get("commit", -1)


def _may_be_newer(said: Mapping[str, Any], best: Mapping[str, Any]) -> bool:
    """Unreachable members do not report their newest entry."""
    return said is not best and "newest_entry" not in said


async def unless_quorum_lost[T](cluster_spec: ClusterSpec, waiting: Coroutine[Any, Any, T]) -> T:
    """The result of `waiting`, which needs a quorum; raises MembersMissing if that is lost."""
    return await first_completed(waiting, _raise_at_loss(cluster_spec))


async def _raise_at_loss(cluster_spec: ClusterSpec) -> NoReturn:
    import ray

    actors = MemberActors(cluster_spec)
    await asyncio.sleep(FIRST_CHECK_S)
    while True:
        # Without Ray nothing is known to be lost, and the members may still serve.
        with contextlib.suppress(RayconsError, RuntimeError, ray.exceptions.RayError):
            if not await call_in_thread(is_head_down) and (note := await _look(actors)):
                break
        await asyncio.sleep(CHECK_S)
    raise MembersMissing(note)


async def _look(actors: MemberActors) -> str:
    """The note for the present state. Inspects the hosts only if they can make a difference."""
    cluster_spec = actors.cluster_spec
    await actors.refresh()
    statuses = await actors.statuses()
    note = lost_quorum_note(cluster_spec, statuses)
    configuration = newest_configuration(statuses)
    if note or configuration is None or not _without_actor(configuration, statuses):
        return note
    if leader_status(statuses) is not None:
        return ""
    hosts = await inspect_hosts(cluster_spec.name, cluster_spec.settings)
    return lost_quorum_note(cluster_spec, statuses, hosts)
