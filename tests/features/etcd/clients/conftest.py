"""One cluster for all clients; each test has keys of its own."""

from collections.abc import Iterator

import pytest

from raycons.features.etcd.gateway import Gateway
from tests.features.etcd.clients.programs import Etcdctl
from tests.features.etcd.gateway_cluster import GatewayCluster, gateway_cluster


@pytest.fixture(scope="package")
def shared(processes: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[GatewayCluster]:
    with gateway_cluster(tmp_path_factory.mktemp("gateway_cluster")) as made:
        made.gateway()
        yield made


@pytest.fixture
def gateway(shared: GatewayCluster) -> Gateway:
    return shared.gateways[0]


@pytest.fixture
def ctl(gateway: Gateway) -> Etcdctl:
    return Etcdctl(gateway.url)
