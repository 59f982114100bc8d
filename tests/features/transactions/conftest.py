"""Two PostgreSQL servers and a cluster, which all tests of this folder share."""

import warnings
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

import raycons
from raycons.features.api.blocking import Cluster
from raycons.lab.bench.databases.postgres import PostgresServer
from tests.features.transactions.bank import Bank


@pytest.fixture(scope="package")
def servers(processes: None) -> Iterator[tuple[PostgresServer, PostgresServer]]:
    """Two servers. They forget nothing when they are killed, only when the machine is."""
    with ExitStack() as stack, ThreadPoolExecutor(2) as threads:
        made = [PostgresServer(fsync="off") for _ in range(2)]
        left, right = threads.map(stack.enter_context, made)
        yield left, right


@pytest.fixture(scope="package")
def root(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Where the data of the cluster lies, which the first test starts."""
    root = tmp_path_factory.mktemp("transactions")
    yield root
    with warnings.catch_warnings():  # the servers may have stopped first
        warnings.filterwarnings("ignore", ".* before every database had confirmed")
        raycons.stop("transactions", destroy=True, path=root)


@pytest.fixture
def cluster(root: Path) -> Iterator[Cluster]:
    """A handle on the cluster of three members."""
    with raycons.start("transactions", path=root, fault_injection=True) as cluster:
        yield cluster


@pytest.fixture
def bank(servers: tuple[PostgresServer, PostgresServer]) -> Iterator[Bank]:
    """Accounts on both servers."""
    for server in servers:
        if not server.running:  # a failed test killed it
            server.start()
    with Bank(*servers) as bank:
        yield bank
