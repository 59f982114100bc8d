"""Gateways for etcd's protocol follow the members from host to host."""

from pathlib import Path

import pytest

from raycons.lab.chaos.namespaces import missing_requirement
from tests.runtime.cluster.test_nodes import run

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(missing_requirement()), reason=missing_requirement() or "none"),
]


def test_only_the_hosts_with_a_member_answer(tmp_path: Path) -> None:
    run(
        tmp_path,
        """
import socket
from raycons.lab.chaos.hosts import LocalHosts, host_of

BOTH = {"10.77.0.1", "10.77.0.2"}


def answering():
    found = set()
    for host in BOTH:
        with socket.socket() as probe:
            if probe.connect_ex((host, 2379)) == 0:
                found.add(host)
    return found


with LocalHosts(home, 2):
    etcd = raycons.EtcdSettings(host="0.0.0.0", insecure=True)
    cluster = raycons.start("prod", replicas=1, etcd=etcd)
    kv_of(cluster).put("a", b"1")
    first = host_of(cluster.status().replicas[0].address)
    (second,) = BOTH - {first}
    assert answering() == {first}
    cluster.add_member()
    eventually(lambda: answering() == BOTH, 60, "the new host answers")
    cluster.remove_member(1)
    eventually(lambda: answering() == {second}, 60, "the old host answers no more")
    assert cluster.status().etcd == (f"http://{second}:2379",)
    raycons.stop("prod")
    assert answering() == set()
    raycons.start("prod").close()  # the new member has kept the settings
    assert answering() == {second}
""",
    )
