"""A real S3 server on the loopback address, with keys of its own."""

from __future__ import annotations

import os
import secrets
import shutil
import socket
import subprocess
import urllib.request
from pathlib import Path

import pytest

from tests.waiting import eventually

BUCKET = "archives"


class MinIO:
    """One server with one empty bucket."""

    def __init__(self, root: Path) -> None:
        program = shutil.which("minio")
        if program is None:
            pytest.fail("minio is missing: `make setup` installs it from conda-forge")
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{free.getsockname()[1]}"
        self.endpoint = f"http://{address}"
        self.key, self.secret = secrets.token_hex(8), secrets.token_hex(16)
        (root / "data" / BUCKET).mkdir(parents=True)
        settings = {"MINIO_ROOT_USER": self.key, "MINIO_ROOT_PASSWORD": self.secret}
        settings |= {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off", "HOME": str(root)}
        with (root / "log").open("wb") as log:
            self._process = subprocess.Popen(
                [program, "server", "--quiet", "--address", address, str(root / "data")],
                env={"PATH": os.environ["PATH"], **settings},
                stdout=log,
                stderr=log,
            )
        try:
            eventually(self._is_ready, within_s=60, what="MinIO serves")
        except BaseException:
            self.close()
            raise

    @property
    def environment(self) -> dict[str, str]:
        """With these variables, no library looks elsewhere for a server or for keys."""
        return {
            "AWS_ENDPOINT_URL": self.endpoint,
            "AWS_ACCESS_KEY_ID": self.key,
            "AWS_SECRET_ACCESS_KEY": self.secret,
            "AWS_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def use(self, patch: pytest.MonkeyPatch) -> str:
        """Let this process use the server; returns the address for a new archive."""
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            patch.delenv(name)
        for name, value in self.environment.items():
            patch.setenv(name, value)
        return f"s3://{BUCKET}/{secrets.token_hex(4)}/ml"

    def close(self) -> None:
        """End the server."""
        self._process.kill()
        self._process.wait()

    def _is_ready(self) -> bool:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with direct.open(f"{self.endpoint}/minio/health/cluster", timeout=1):
                return True
        except OSError:
            return False
