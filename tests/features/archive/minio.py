"""A real S3 server on the loopback address, as tests use it."""

import os

import pytest

from raycons.lab.bench.archive.minio import S3Server


class MinIO(S3Server):
    """A running server with one bucket."""

    def use(self, patch: pytest.MonkeyPatch) -> str:
        """Let this process use the server; returns the address for a new archive."""
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            patch.delenv(name)
        for name, value in self.environment.items():
            patch.setenv(name, value)
        return f"{self.new_url()}/ml"
