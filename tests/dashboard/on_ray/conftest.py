"""One cluster, one dashboard in a process of its own, and one browser for all tests."""

from collections.abc import Iterator

import pytest

from raycons import Cluster
from raycons.runtime.cluster.ray_connection.heads import joined_head
from tests.browser import Browser
from tests.dashboard.served import Served
from tests.runtime.cluster.cluster_factory import ClusterFactory


@pytest.fixture(scope="package")
def shared_factory(
    ray_session: None, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ClusterFactory]:
    factory = ClusterFactory(tmp_path_factory.mktemp("dashboard"))
    yield factory
    factory.clear()


@pytest.fixture(scope="package")
def cluster(shared_factory: ClusterFactory) -> Cluster:
    return shared_factory.start(fault_injection=True)


@pytest.fixture(scope="package")
def served(cluster: Cluster) -> Iterator[Served]:
    with Served("dashboard", "--name", cluster.name, ray=joined_head()) as served:
        yield served


@pytest.fixture(scope="package")
def browser(processes: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    with Browser(tmp_path_factory.mktemp("browser")) as browser:
        browser.show_as(1280, "light")
        yield browser
