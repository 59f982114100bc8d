"""Hosts that have only IPv6 addresses."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from raycons.lab.chaos.namespaces import missing_requirement

PROGRAM = """
import sys
from pathlib import Path

import raycons
from raycons.lab.chaos.hosts import LocalHosts
from raycons.lab.chaos.namespaces import SUBNET_6

with LocalHosts(Path(sys.argv[1]), 2, SUBNET_6):
    with raycons.start("six", machines=2) as cluster:
        kv = cluster.kv()
        kv.put("a", b"1")
        assert kv.get("a") == b"1"
        status = cluster.status()
        hosts = {each.address.rpartition(":")[0] for each in status.replicas}
        assert hosts == {"[fd00:77::1]", "[fd00:77::2]"}, status
        assert all(len(each.connections) == 2 for each in status.replicas), status
    raycons.stop("six", destroy=True)
"""


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.skipif(bool(missing_requirement("ip")), reason=missing_requirement("ip") or "none")
def test_members_on_two_hosts_lead_and_serve_over_ipv6(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, str(tmp_path)],
        env=os.environ | {"PYTHONPATH": str(Path(__file__).parents[3])},
        capture_output=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()[-4000:]
