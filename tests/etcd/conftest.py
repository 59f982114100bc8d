"""Clusters with a gateway, and clients that are closed after their test."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.etcd.gateway_cluster import Etcd, Site, site


@pytest.fixture
def fresh(tmp_path: Path) -> Iterator[Site]:
    """A cluster for one test, without a gateway."""
    with site(tmp_path) as made:
        yield made


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """A cluster for the tests of one file, with a gateway; each test has keys of its own."""
    with site(tmp_path_factory.mktemp("site")) as made:
        made.gateway()
        yield made


@pytest.fixture
def connect() -> Iterator[Callable[..., Etcd]]:
    """Makes a client for a port."""
    clients: list[Etcd] = []

    def connected(port: int, *options: tuple[str, Any]) -> Etcd:
        clients.append(Etcd(port, *options))
        return clients[-1]

    yield connected
    for client in clients:
        client.close()


@pytest.fixture
def etcd(shared: Site, connect: Callable[..., Etcd]) -> Etcd:
    """A client of the shared cluster."""
    return connect(shared.gateways[0].port)
