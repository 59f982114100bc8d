from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.archive.minio import MinIO


@pytest.fixture(scope="session")
def minio(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MinIO]:
    server = MinIO(tmp_path_factory.mktemp("minio"))
    yield server
    server.close()
