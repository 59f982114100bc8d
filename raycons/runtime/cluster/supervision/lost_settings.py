"""Restores the settings of a stopped cluster from its stores, if all settings files are lost.

Older releases did not sync those files, and a power failure left them empty. The stores contain the
protocol, and a configuration with the members, their roles, their quorums and their leases.
"""

import logging
from collections.abc import Collection, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec

from raycons.config import Roles
from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.shapes import renumbered
from raycons.errors import MembersMissing, StoreError
from raycons.runtime.cluster.hosts import HostReport, on_every_node
from raycons.runtime.cluster.markers import data_root
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.member.origin import StoreOrigin, read_origin
from raycons.runtime.store import directory
from raycons.runtime.transport.contract import PeerId

log = logging.getLogger(__name__)

# The settings that no store contains: name in ClusterSettings -> argument of `start`.
UNSTORED = {
    "transport": "transport",
    "port_range": "port_range",
    "repair_grace_s": "repair_grace",
    "raft": "raft",
    "member": "member",
    "hosts": "hosts",
}


async def rebuild_settings(
    name: str, uuid: str, asked: ClusterSettings, hosts: Sequence[HostReport]
) -> ClusterSettings | None:
    """The cluster's settings, read from its stores; those that no store contains are from `asked`.

    None if no member ever began, so that the stores on `hosts` contain nothing. Raises
    MembersMissing if the stores that would show the settings cannot be opened yet, or are away.
    """
    answers = await on_every_node(origins_here, (name, asked.path, uuid))
    found = [each for here in answers.values() for each in here or ()]
    origins = [each for each in found if isinstance(each, StoreOrigin)]
    if origins:
        # Only replicas have the object, and the newest origin may be an acceptor's.
        if any(each.state_machine for each in origins):
            asked = msgspec.structs.replace(asked, state_machine=True)
        settings = settings_from_origin(max(origins, key=lambda each: each.age), asked)
        log.warning("event=settings-rebuilt cluster=%s settings=%s", name, settings)
        return settings
    lost = f"the settings next to the stores of cluster {name!r} are lost, and"
    if problems := [each for each in found if isinstance(each, str)]:
        raise MembersMissing(
            f"{lost} no store can be opened to rebuild them: {'; '.join(problems)}"
        )
    if not no_member_started(uuid, hosts, {each for each in found if isinstance(each, int)}):
        homes = {id for host in hosts if host.marker is not None for id in host.marker.hosts}
        away = ", ".join(sorted(homes - {host.host for host in hosts})) or "that are not known"
        raise MembersMissing(
            f"{lost} the members whose stores are here never started serving. Others may have "
            f"served, on hosts {away}: bring them back and start again; nothing was changed"
        )
    return None


def defaults_warning(name: str, asked: Collection[str]) -> tuple[str, ...]:
    """The warning that settings have their defaults again, because no store contains them.

    `asked` names the settings that this start has chosen.
    """
    missing = [f"{argument}=" for setting, argument in UNSTORED.items() if setting not in asked]
    if not missing:
        return ()
    return (
        f"the settings files of cluster {name!r} were lost, and its stores do not hold all of "
        f"them: {', '.join(missing)} were reset to their defaults. If you had chosen others, stop "
        "the cluster, remove settings.json next to each of its stores, and start it with them",
    )


def no_member_started(uuid: str, hosts: Sequence[HostReport], unbegun: Collection[PeerId]) -> bool:
    """Whether no founder can have begun. The number of founders is unknown.

    `unbegun` are the members whose stores were opened, and had no configuration.
    """
    stores = {store.id: host for host in hosts for store in host.stores if store.uuid == uuid}
    if not stores or not stores.keys() <= {*unbegun}:
        return False
    markers = [host.marker for host in hosts if host.marker is not None]
    if markers:  # they list every host that ever had a member
        homes = {host.host for host in stores.values()}
        return all(each.uuid == uuid and {*each.hosts} == homes for each in markers)
    # Founders begin only once their hosts have a marker. Replica 1 is a founder; others may have
    # joined.
    return 1 in stores and stores[1].remembers


def origins_here(
    cluster: str, path: str | None, uuid: str, node: str
) -> list[StoreOrigin | str | int]:
    """What each of the cluster's stores on this host contains, or why it cannot be opened.

    For a member that never began, its id.
    """
    root = data_root(path)
    origins: list[StoreOrigin | str | int] = []
    for found in directory.find(root, cluster):
        identity = found.identity
        if identity is None or identity.cluster_id != uuid or identity.retired is not None:
            continue
        try:
            origins.append(_read(root, cluster, identity.replica) or identity.replica)
        except StoreError as error:
            origins.append(str(error))
    return origins


def _read(root: Path, cluster: str, id: int) -> StoreOrigin | None:
    with closing(directory.open(root, cluster, id)) as held, closing(held.open_store()) as store:
        return read_origin(store)


def settings_from_origin(origin: StoreOrigin, asked: ClusterSettings) -> ClusterSettings:
    """The settings of the cluster of `origin`, completed by the current arguments."""
    configuration = origin.configuration
    known: dict[str, Any] = {"storage": "disk", "protocol": origin.protocol}
    known["state_machine"] = origin.state_machine or asked.state_machine
    if configuration.peers:
        known["reads"] = "lease" if configuration.lease_s else "read-index"
        known["roles"] = _roles(configuration) if configuration.has_separate_roles else None
        if not configuration.has_separate_roles:
            known["replicas"] = len(configuration.voters)
        # Replacements have other ids, which a user cannot name in a new start.
        replaced = configuration.ids != frozenset(range(1, configuration.next_id))
        if not (replaced and type(asked.quorums) is type(configuration.shape)):
            numbers = range(1, len(configuration.voters) + 1)
            known["quorums"] = renumbered(configuration.shape, numbers)
    return msgspec.structs.replace(asked, **known)


def _roles(configuration: Configuration) -> Roles:
    def count(duty: Duty) -> int:
        return len(configuration.playing(duty))

    return Roles(
        proposers=count(Duty.PROPOSER),
        proxies=count(Duty.PROXY),
        acceptors=count(Duty.ACCEPTOR),
        replicas=count(Duty.REPLICA),
    )
