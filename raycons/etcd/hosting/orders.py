"""Whether a cluster answers etcd's protocol, and where: computed from its members' statuses.

This can change while the cluster runs, so it is no part of `ClusterSettings`, which are written
once. Nor is it a key, which clients of etcd would see and could change. Each change is a numbered
order that a quorum of members keeps beside their stores, and the highest number counts.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec

from raycons.etcd.settings import EtcdSettings
from raycons.transport.contract import PeerId

Statuses = Mapping[PeerId, Mapping[str, Any]]

FIELD = "gateways"  # of a member's status, with its order; older releases do not have it


class Order(msgspec.Struct, frozen=True):
    """The settings of a cluster's gateways; None: it has none."""

    number: int = 0  # 0: it never had any
    settings: EtcdSettings | None = None

    def encoded(self) -> str:
        """The form in which members keep it."""
        return msgspec.json.encode(self).decode()


class Home(NamedTuple):
    """Where a member runs. Ray's nodes with one address share their ports, and so one gateway."""

    address: str
    node: str


class GatewayReport(NamedTuple):
    """The state of a gateway's actor."""

    pid: int
    problem: str  # why it does not listen


def order_of(status: Mapping[str, Any]) -> Order:
    """The order that a member keeps.

    >>> order_of({"gateways": Order(2).encoded()}).number, order_of({"gateways": "{"}).number
    (2, 0)
    """
    with contextlib.suppress(msgspec.MsgspecError):  # it has none, or a damaged one
        return msgspec.json.decode(status.get(FIELD, ""), type=Order)
    return Order()


def newest_order(statuses: Statuses) -> Order:
    """The order that counts, if the statuses are those of a quorum."""
    return max(map(order_of, statuses.values()), key=lambda order: order.number, default=Order())


def homes(statuses: Statuses) -> dict[PeerId, Home]:
    """The homes of the members that serve, but for those of older releases."""
    return {
        id: Home(said["node_address"], said["node"])
        for id, said in sorted(statuses.items())
        if said["state"] == "serving" and "node_address" in said
    }


def gateway_urls(statuses: Statuses) -> tuple[str, ...]:
    """The URLs of the gateways beside the members that serve."""
    settings = newest_order(statuses).settings
    if settings is None:
        return ()
    urls = (settings.url(home.address, settings.port) for home in homes(statuses).values())
    return tuple(dict.fromkeys(urls))
