from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

from raycons.lab.bench.archive.minio import minio_server
from tests.features.archive.minio import MinIO
from tests.features.archive.mock_server import MockServer, mock_server

NO_RETRIES = {"max_retries": 0, "retry_timeout": timedelta(seconds=10)}


@pytest.fixture(scope="session")
def minio(processes: None) -> Iterator[MinIO]:
    with minio_server() as server:
        yield MinIO(*server)


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[MockServer]:
    """A mock, at which the libraries of all clouds find their buckets and their hosts' roles."""
    with mock_server() as server:
        host = server.url.removeprefix("http://")
        variables = {
            "AWS_ACCESS_KEY_ID": "first",
            "AWS_CONFIG_FILE": str(tmp_path / "config"),
            "AWS_ENDPOINT_URL": server.url,
            "AWS_METADATA_ENDPOINT": server.url,
            "AWS_SECRET_ACCESS_KEY": "a secret",
            "AWS_SHARED_CREDENTIALS_FILE": str(tmp_path / "credentials"),
            "AZURE_MSI_ENDPOINT": server.url,
            "AZURE_POD_IDENTITY_AUTHORITY_HOST": server.url,
            "AZURE_STORAGE_ENDPOINT": f"{server.url}/me",
            "GCE_METADATA_HOST": host,
            "GCE_METADATA_IP": host,
            "GOOGLE_BASE_URL": server.url,
            "no_proxy": "127.0.0.1",
        }
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        monkeypatch.setattr("raycons.features.buckets.aws._regions", {})
        monkeypatch.setattr("raycons.features.buckets.stores.RETRIES", NO_RETRIES)
        yield server
