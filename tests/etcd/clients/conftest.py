"""One cluster for all clients; each test has keys of its own."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from raycons.etcd.gateway import Gateway
from tests.etcd.clients.programs import Etcdctl
from tests.etcd.gateway_cluster import Site, site


@pytest.fixture(scope="package")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with site(tmp_path_factory.mktemp("site")) as made:
        made.gateway()
        yield made


@pytest.fixture
def gateway(shared: Site) -> Gateway:
    return shared.gateways[0]


@pytest.fixture
def ctl(gateway: Gateway) -> Etcdctl:
    return Etcdctl(gateway.url)
