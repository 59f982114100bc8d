"""Clusters with a gateway, and clients that are closed after their test."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.features.etcd.gateway_cluster import EtcdClient, GatewayCluster, gateway_cluster


@pytest.fixture
def fresh(tmp_path: Path) -> Iterator[GatewayCluster]:
    """A cluster for one test, without a gateway."""
    with gateway_cluster(tmp_path) as made:
        yield made


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[GatewayCluster]:
    """A cluster for the tests of one file, with a gateway; each test has keys of its own."""
    with gateway_cluster(tmp_path_factory.mktemp("gateway_cluster")) as made:
        made.gateway()
        yield made


@pytest.fixture
def connect() -> Iterator[Callable[..., EtcdClient]]:
    """Makes a client for a port."""
    clients: list[EtcdClient] = []

    def connected(port: int, *options: tuple[str, Any]) -> EtcdClient:
        clients.append(EtcdClient(port, *options))
        return clients[-1]

    yield connected
    for client in clients:
        client.close()


@pytest.fixture
def etcd(shared: GatewayCluster, connect: Callable[..., EtcdClient]) -> EtcdClient:
    """A client of the shared cluster."""
    return connect(shared.gateways[0].port)
