from __future__ import annotations

from collections.abc import Iterator

import pytest

from raycons.lab.bench.archive.minio import minio_server
from tests.archive.minio import MinIO


@pytest.fixture(scope="session")
def minio(processes: None) -> Iterator[MinIO]:
    with minio_server() as server:
        yield MinIO(*server)
