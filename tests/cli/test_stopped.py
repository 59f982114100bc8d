"""The commands for a stopped cluster with data on this host, without a running Ray."""

from raycons.runtime.cluster.markers import MARKER
from raycons.runtime.store import directory
from tests.cli.sandbox import Sandbox


def test_a_stopped_cluster_is_listed_explained_and_destroyed(sandbox: Sandbox) -> None:
    root = sandbox.root / "data"
    for id in (1, 2, 3):
        directory.create(root, cluster_name="prod", cluster_id="u", replica=id)
    (root / "prod" / MARKER).write_text('{"name": "prod", "uuid": "u"}')
    [listed] = sandbox.json("clusters")
    assert (listed["name"], listed["state"], listed["replicas"]) == ("prod", "stopped", 3)
    asked = sandbox.run("status", "--name", "prod")
    assert asked.returncode == 1
    told = asked.stderr.decode()
    assert "cluster 'prod' is stopped since" in told
    assert str(root / "prod") in told
    assert "`raycons up --name prod` resumes it" in told
    gone = sandbox.json("down", "--name", "prod", "--destroy", "--yes")
    assert gone == {"name": "prod", "destroyed": True, "ray_stopped": False}
    assert not (root / "prod").exists()
    assert sandbox.run("clusters").stdout == b"there are no clusters\n"
