"""Turns the arguments of `start` into settings, and checks them."""

from __future__ import annotations

import os
import secrets
from typing import TYPE_CHECKING, Any

import msgspec

from raycons.arguments import check_seconds
from raycons.config import WITH_A_LOG, RaftSettings, Roles
from raycons.consensus.quorum import Majority, QuorumSystem
from raycons.consensus.shapes import shape_of
from raycons.errors import BadArgument
from raycons.features.api.quorums import fit_members
from raycons.features.etcd.hosting.service import GatewayRequest, needs_log_error
from raycons.features.etcd.settings import FILES, EtcdSettings, check_etcd_settings
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.cluster.eligibility import Hosts, selector_of
from raycons.runtime.cluster.naming import check_name
from raycons.runtime.cluster.settings import ClusterSettings, Storage, check_numbers, check_settings
from raycons.runtime.store.host import absolute_root
from raycons.util.numeric import whole_number

if TYPE_CHECKING:
    from raycons.runtime.objects.code.definition import Definition

# Actor calls take some milliseconds, ten times as long as sockets, so all timeouts are longer.
_ACTOR_TIMING = RaftSettings(
    election_timeout_s=0.6, heartbeat_interval_s=0.15, reconnect_stagger_s=0.02
)


def settings_of_start(
    *,
    replicas: int | None = None,
    quorums: QuorumSystem | None = None,
    roles: Roles | None = None,
    path: str | os.PathLike[str] | None = None,
    repair_grace: float | None = None,
    hosts: Hosts | None = None,
    state_machine: bool = False,
    **fields: Any,
) -> tuple[ClusterSettings, frozenset[str]]:
    """The settings for the arguments of `start`, and the names of the arguments that were passed.

    `fields` are the arguments that `ClusterSettings` takes as they are. An existing cluster keeps
    its own value for each argument that is None. Raises BadArgument, with the name of the argument.
    """
    arguments = fields | {
        "replicas": replicas,
        "quorums": shape_of(quorums) if quorums is not None else None,
        "roles": roles,
        "path": absolute_root(path),
        "repair_grace_s": repair_grace,
        "state_machine": state_machine or None,
    }
    if quorums is not None:
        arguments["replicas"], arguments["roles"] = fit_members(quorums, replicas, roles)
    asked = {name: value for name, value in arguments.items() if value is not None}
    if hosts is not None:
        asked["hosts"] = selector_of(hosts)
    timing = _ACTOR_TIMING if asked.get("transport") == "actor" else RaftSettings()
    given: dict[str, Any] = {"raft": timing} | asked
    settings = check_settings(ClusterSettings(**given))
    fits_any = roles is not None and type(quorums) is Majority
    if quorums and not fits_any and quorums.acceptors != frozenset(range(1, settings.voters + 1)):
        name = "replicas" if roles is None else "roles.acceptors"
        raise BadArgument(
            f"quorums={type(quorums).__name__} has members {sorted(quorums.acceptors)}, but "
            f"{name}={settings.voters} are numbered 1 to {settings.voters}: use the same numbers"
        )
    return settings, frozenset(asked)


def parse_etcd_argument(etcd: object, settings: ClusterSettings) -> GatewayRequest:
    """What the argument `etcd` of `start` means, with absolute paths. Raises BadArgument."""
    if etcd is None or etcd is False:
        return etcd
    if etcd is True:
        etcd = EtcdSettings()
    elif (port := whole_number(etcd)) is not None:
        etcd = EtcdSettings(port=port)
    if not isinstance(etcd, EtcdSettings):
        raise BadArgument(f"etcd={etcd!r}: expected a port, raycons.EtcdSettings(...), or False")
    if settings.protocol not in WITH_A_LOG:
        raise BadArgument(needs_log_error(settings.protocol))
    checked = check_etcd_settings(with_absolute_paths(etcd))
    if not checked.port:
        raise BadArgument("port 0 for etcd's protocol: all hosts need the same one, such as 2379")
    # As members return it, so that equal settings compare equal: with a tuple in place of a list.
    return msgspec.convert(msgspec.to_builtins(checked), EtcdSettings)


def parse_state_machine(state_machine: object, version: object) -> Definition | None:
    """The checked argument `state_machine` of `start`. Raises BadArgument."""
    if state_machine is None:
        if version is not None:
            raise BadArgument("version is that of a class: pass it together with state_machine=")
        return None
    from raycons.runtime.objects.code.definition import Definition

    return Definition(state_machine, 0 if version is None else version, secrets.randbits(63))


def with_absolute_paths(etcd: EtcdSettings) -> EtcdSettings:
    """The same settings for a process with another directory or home. Raises BadArgument."""
    files = {name: absolute_root(getattr(etcd, name)) for name in FILES if getattr(etcd, name)}
    return msgspec.structs.replace(etcd, **files)


def check_start(
    timeout: float, client: ClientSettings | None
) -> tuple[float, ClientSettings | None]:
    """Return the arguments of a new handle, with plain numbers. Raises BadArgument."""
    seconds = check_seconds("timeout", timeout)
    return seconds, None if client is None else check_numbers("client", client, ClientSettings)


def restore_overrides(
    name: str | None,
    replicas: int | None,
    storage: Storage | None,
    path: str | os.PathLike[str] | None,
) -> dict[str, Any]:
    """The settings of a restored cluster that differ from those of the old one.

    Raises BadArgument.
    """
    if name is not None:
        check_name(name)
    arguments: dict[str, Any] = {
        "replicas": replicas,
        "storage": storage,
        "path": absolute_root(path),
    }
    chosen = {name: value for name, value in arguments.items() if value is not None}
    checked = check_settings(ClusterSettings(**chosen))
    return {name: getattr(checked, name) for name in chosen}
