"""A real S3 server for benchmarks and tests: on the loopback address, with keys of its own."""

import contextlib
import http.client
import os
import secrets
import shutil
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from raycons.errors import ClusterError
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.suite.peers.processes import LOOPBACK, free_ports
from raycons.runtime.system.own import with_variables
from raycons.runtime.system.processes import bound, start_logged

BUCKET = "archives"
START_TIMEOUT_S = 60.0
POLL_S = 0.05


class S3Server(NamedTuple):
    """A running server with one bucket."""

    port: int
    key: str
    secret: str

    @property
    def endpoint(self) -> str:
        return f"http://{LOOPBACK}:{self.port}"

    @property
    def environment(self) -> dict[str, str]:
        """With these variables, and no other that begins with AWS_, no library looks elsewhere."""
        return {
            "AWS_ENDPOINT_URL": self.endpoint,
            "AWS_ACCESS_KEY_ID": self.key,
            "AWS_SECRET_ACCESS_KEY": self.secret,
            "AWS_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def instead_of_aws(self) -> contextlib.AbstractContextManager[None]:
        """Replace the user's variables for AWS, also in the processes that start meanwhile."""
        hidden = dict.fromkeys(name for name in os.environ if name.startswith("AWS_"))
        return with_variables(hidden | self.environment)

    def new_url(self) -> str:
        return f"s3://{BUCKET}/{secrets.token_hex(4)}"


@contextlib.contextmanager
def minio_server() -> Iterator[S3Server]:
    """Run MinIO with an empty bucket, which is deleted at the end. Raises ClusterError."""
    installed = Path(sys.prefix, "minio", "bin")  # by `make setup`
    program = shutil.which("minio") or shutil.which("minio", path=installed)
    if program is None:
        raise ClusterError("`minio` is not on the PATH: install conda-forge's minio-server")
    server = S3Server(free_ports(1)[0], secrets.token_hex(8), secrets.token_hex(16))
    with scratch_directory("minio") as root:
        (root / "data" / BUCKET).mkdir(parents=True)
        settings = {"MINIO_ROOT_USER": server.key, "MINIO_ROOT_PASSWORD": server.secret}
        settings |= {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
        address = f"{LOOPBACK}:{server.port}"
        process = start_logged(
            bound([program, "server", "--quiet", "--address", address, str(root / "data")]),
            root / "log",
            env={"PATH": os.environ["PATH"], "HOME": str(root), **settings},
        )
        try:
            deadline = time.monotonic() + START_TIMEOUT_S
            while not _serves(server.port):
                if process.poll() is not None or time.monotonic() > deadline:
                    said = (root / "log").read_text(errors="replace").splitlines()[-3:]
                    raise ClusterError(f"MinIO did not start: {' / '.join(said)}")
                time.sleep(POLL_S)
            yield server
        finally:
            process.kill()
            process.wait()


def _serves(port: int) -> bool:
    with contextlib.closing(http.client.HTTPConnection(LOOPBACK, port, timeout=1)) as connection:
        try:
            connection.request("GET", "/minio/health/cluster")
            return connection.getresponse().status == http.HTTPStatus.OK
        except OSError, http.client.HTTPException:
            return False
