"""A simulated AWS for Ray's cluster launcher: moto answers for it, its hosts are directories."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.deploy.launcher import HOSTS, LAPTOP, Machines

REGION = "us-west-2"
ROLES = "raycons-head", "raycons-worker"  # see deploy/aws-roles.yaml

# A host has a new public address after each start, but keeps the private one, and its disk.
_APPEAR = f"""#!{sys.executable}
import os, shutil, sys
from pathlib import Path
import boto3

machines, name = Path(os.environ["MACHINES"]), sys.argv[1]
for host in boto3.resource("ec2").instances.all():
    if name in (host.public_ip_address, host.private_ip_address):
        if not (machines / host.private_ip_address).exists():
            shutil.copytree(machines / "{HOSTS[0]}", machines / host.private_ip_address)
        if name == host.public_ip_address:
            (machines / name).symlink_to(host.private_ip_address)
"""


class Cloud(Machines):
    """A laptop with an account at the simulated AWS, `ec2`."""

    def __init__(self, root: Path, address: str) -> None:
        import boto3

        super().__init__(root)
        self.variables = {
            "AWS_ENDPOINT_URL": address,
            "AWS_ACCESS_KEY_ID": "key",
            "AWS_SECRET_ACCESS_KEY": "secret",
            "AWS_DEFAULT_REGION": REGION,
        }
        self._write(root / "bin" / "appear", _APPEAR)
        # The hosts accept the key that Ray makes.
        (root / "key").unlink()
        (root / "key").symlink_to(self.home(LAPTOP) / ".ssh" / f"ray-autoscaler_{REGION}.pem")
        given: dict[str, Any] = {
            "endpoint_url": address,
            "region_name": REGION,
            "aws_access_key_id": "key",
            "aws_secret_access_key": "secret",
        }
        self.ec2: Any = boto3.resource("ec2", **given)
        iam: Any = boto3.client("iam", **given)
        for role in ROLES:
            iam.create_role(RoleName=role, AssumeRolePolicyDocument="{}")
            iam.create_instance_profile(InstanceProfileName=role)
            iam.add_role_to_instance_profile(InstanceProfileName=role, RoleName=role)

    def hosts(self) -> dict[str, str]:
        """The state of each host, by its private address."""
        return {host.private_ip_address: host.state["Name"] for host in self.ec2.instances.all()}


@contextmanager
def cloud(root: Path) -> Iterator[Cloud]:
    """A simulated AWS, on a free port of the loopback address."""
    from moto.server import ThreadedMotoServer

    server = ThreadedMotoServer("127.0.0.1", port=0, verbose=False)
    server.start()
    try:
        host, port = server.get_host_and_port()
        yield Cloud(root, f"http://{host}:{port}")
    finally:
        server.stop()
