"""SeaweedFS and Azurite on the loopback address, with keys of their own. See `make buckets`."""

import base64
import contextlib
import hmac
import json
import os
import secrets
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator
from email.utils import formatdate
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from raycons.lab.bench.archive.minio import BUCKET, S3Server
from raycons.lab.bench.suite.peers.processes import LOOPBACK, free_ports
from raycons.runtime.system.processes import bound
from tests.waiting import eventually

ACCOUNT = "tests"
INSTALLED = ("seaweedfs/bin", "nodejs/bin", "azurite/node_modules/.bin")


@contextlib.contextmanager
def running(
    command: list[str], root: Path, prepare: Callable[[], object], **variables: str
) -> Iterator[None]:
    """Run a server, and call `prepare` until that succeeds."""
    path = os.pathsep.join([*(f"{sys.prefix}/{each}" for each in INSTALLED), os.environ["PATH"]])
    program = shutil.which(command[0], path=path)
    assert program, f"{command[0]} is not installed: make buckets"

    def is_prepared() -> bool:
        assert process.poll() is None, (root / "log").read_text(errors="replace")[-2000:]
        with contextlib.suppress(OSError, BotoCoreError, ClientError):
            prepare()
            return True
        return False

    with (root / "log").open("wb") as log:
        environment = {"PATH": path, "HOME": str(root), **variables}
        process = subprocess.Popen(
            bound([program, *command[1:]]), env=environment, cwd=root, stdout=log, stderr=log
        )
        try:
            eventually(is_prepared, within_s=180, what=f"{command[0]} serves")
            yield
        finally:
            process.kill()
            process.wait()


def client_of(server: S3Server) -> Any:
    return boto3.Session(server.key, server.secret, region_name="us-east-1").client(
        "s3", endpoint_url=server.endpoint, config=Config(retries={"max_attempts": 0})
    )


@contextlib.contextmanager
def seaweedfs(root: Path) -> Iterator[S3Server]:
    names = [
        f"{part}.port{kind}"
        for part in ("s3", "master", "volume", "filer")
        for kind in ("", ".grpc")
    ]
    ports = free_ports(len(names))
    server = S3Server(ports[0], secrets.token_hex(8), secrets.token_hex(16))
    keys = [{"accessKey": server.key, "secretKey": server.secret}]
    user = {"name": "tests", "credentials": keys, "actions": ["Admin", "Read", "Write", "List"]}
    (root / "s3.json").write_text(json.dumps({"identities": [user]}))
    command = ["weed", "server", "-s3", f"-dir={root}", f"-ip={LOOPBACK}", f"-ip.bind={LOOPBACK}"]
    command += [f"-{name}={port}" for name, port in zip(names, ports, strict=True)]
    command += ["-s3.config=s3.json", "-s3.port.iceberg=0", "-master.telemetry=false"]
    command += ["-master.volumeSizeLimitMB=64", "-volume.max=32", "-volume.minFreeSpace=0"]
    client = client_of(server)

    def prepare() -> None:
        with contextlib.suppress(ClientError):
            client.create_bucket(Bucket=BUCKET)
        client.put_object(Bucket=BUCKET, Key=secrets.token_hex(4), Body=b"1", IfNoneMatch="*")

    with running(command, root, prepare):
        yield server


@contextlib.contextmanager
def azurite(root: Path) -> Iterator[str]:
    """Gives the connection string of an account with the container `BUCKET`."""
    port, key = free_ports(1)[0], secrets.token_bytes(32)
    endpoint, text = f"http://{LOOPBACK}:{port}/{ACCOUNT}", base64.b64encode(key).decode()

    def create_container() -> None:
        headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        signed = "PUT" + "\n" * 12 + "".join(f"{name}:{value}\n" for name, value in headers.items())
        signed += f"/{ACCOUNT}/{ACCOUNT}/{BUCKET}\nrestype:container"
        signature = base64.b64encode(hmac.digest(key, signed.encode(), "sha256")).decode()
        headers["Authorization"] = f"SharedKey {ACCOUNT}:{signature}"
        url = f"{endpoint}/{BUCKET}?restype=container"
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        direct.open(urllib.request.Request(url, headers=headers, method="PUT"), timeout=30).close()

    command = ["azurite-blob", "--blobHost", LOOPBACK, "--blobPort", str(port), "--silent"]
    command += ["--inMemoryPersistence", "--disableTelemetry", "--skipApiVersionCheck"]
    with running(command, root, create_container, AZURITE_ACCOUNTS=f"{ACCOUNT}:{text}"):
        yield f"AccountName={ACCOUNT};AccountKey={text};BlobEndpoint={endpoint}"
