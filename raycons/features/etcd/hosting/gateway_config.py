"""Whether a cluster answers etcd's protocol, and where: computed from its members' statuses.

This can change while the cluster runs, so it is no part of `ClusterSettings`, which are written
once. Nor is it a key, which clients of etcd would see and could change. Each change is a numbered
order that a quorum of members keeps beside their stores, and the highest number counts.
"""

import contextlib
from typing import NamedTuple

import msgspec

from raycons.features.etcd.settings import EtcdSettings
from raycons.runtime.cluster.reports import Status, Statuses
from raycons.runtime.transport.contract import PeerId

FIELD = "gateways"  # of a member's status, with its order


class GatewayConfig(msgspec.Struct, frozen=True):
    """The settings of a cluster's gateways; None: it has none."""

    number: int = 0  # 0: it never had any
    settings: EtcdSettings | None = None

    def encoded(self) -> str:
        """The form in which members keep it."""
        return msgspec.json.encode(self).decode()


class GatewayHost(NamedTuple):
    """Where a member runs. Ray's nodes with one address share their ports, and so one gateway."""

    address: str
    node: str


class GatewayReport(NamedTuple):
    """The state of a gateway's actor."""

    pid: int
    problem: str  # why it does not listen


def gateway_config_of(status: Status) -> GatewayConfig:
    """The config that a member stores.

    >>> gateway_config_of({"gateways": GatewayConfig(2).encoded()}).number
    2
    >>> gateway_config_of({"gateways": "{"}).number
    0
    """
    with contextlib.suppress(msgspec.MsgspecError):  # it has none, or a damaged one
        return msgspec.json.decode(status.get(FIELD, ""), type=GatewayConfig)
    return GatewayConfig()


def newest_gateway_config(statuses: Statuses) -> GatewayConfig:
    """The config that counts, if the statuses are those of a quorum."""
    configs = map(gateway_config_of, statuses.values())
    return max(configs, key=lambda config: config.number, default=GatewayConfig())


def gateway_hosts(statuses: Statuses) -> dict[PeerId, GatewayHost]:
    """The hosts of the members that serve."""
    return {
        id: GatewayHost(said["node_address"], said["node"])
        for id, said in sorted(statuses.items())
        if said["state"] == "serving"
    }


def gateway_urls(statuses: Statuses) -> tuple[str, ...]:
    """The URLs of the gateways beside the members that serve."""
    settings = newest_gateway_config(statuses).settings
    if settings is None:
        return ()
    urls = (settings.url(home.address, settings.port) for home in gateway_hosts(statuses).values())
    return tuple(dict.fromkeys(urls))
