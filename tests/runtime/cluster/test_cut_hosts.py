"""`raycons status` on virtual hosts with cut links: it is quick, and names the silent host."""

from pathlib import Path

import pytest

from raycons.lab.chaos.namespaces import missing_requirement
from tests.runtime.cluster.test_nodes import run

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(missing_requirement()), reason=missing_requirement() or "none"),
]

HOSTS = """
import json, warnings
from raycons.lab.chaos.hosts import LocalHosts
from raycons.lab.chaos.namespaces import BOTH_WAYS

HEAD, SECOND, THIRD = "10.77.0.1", "10.77.0.2", "10.77.0.3"


def status(hosts, address):
    words = ("status", "--name", "prod", "--format", "json")
    began = time.monotonic()
    done = subprocess.run(
        hosts.command(address, sys.executable, "-m", "raycons.cli", *words),
        capture_output=True, text=True, timeout=60,
    )
    print("raycons status on", address, "took", time.monotonic() - began)
    assert done.returncode == 0, done.stderr
    told = json.loads(done.stdout)
    told["states"] = {
        each["address"].partition(":")[0]: (each["state"], each["reason"])
        for each in told["replicas"]
    }
    return told
"""


def test_the_status_names_the_silent_host_also_if_it_is_the_heads(tmp_path: Path) -> None:
    run(
        tmp_path,
        HOSTS
        + """
with LocalHosts(home, 3) as hosts:
    with warnings.catch_warnings(record=True) as told:
        warnings.simplefilter("always")
        cluster = raycons.start("prod", replicas=3, repair_grace=600.0)
    assert sum("keeps its state in memory" in str(each.message) for each in told) == 1, told
    eventually(lambda: whole(cluster), 60, "all three serve")
    cluster.transfer_leader(next(
        each.id for each in cluster.status().replicas if each.address.startswith(SECOND)
    ))

    kv = kv_of(cluster)
    kv.put("a", b"1")

    hosts.cut(THIRD, BOTH_WAYS)
    began = time.monotonic()
    now = cluster.status()
    took_s = time.monotonic() - began
    print("a host is cut:", took_s, now)
    assert took_s < 4  # two seconds, and as much for a busy computer
    for told in (now.to_dict(), status(hosts, HEAD)):
        [silent] = [each for each in told["replicas"] if each["state"] != "serving"]
        assert (silent["state"], silent["reason"]) == (
            "unreachable", f"its host, {THIRD}, is not responding"
        )
        assert told["leader"] and told["tolerates"] == 0
        assert not any("is not responding" in note for note in told["notes"]), told["notes"]
    alone = status(hosts, THIRD)
    assert alone["tolerates"] == -1 and alone["states"][THIRD][0] == "serving"
    assert HEAD in alone["notes"][0] and "serves" not in alone["notes"][0]
    hosts.heal(THIRD, BOTH_WAYS)
    eventually(lambda: whole(cluster), 60, "all three serve again")

    assert kv.get("a") == b"1"

    hosts.cut(HEAD, BOTH_WAYS)
    for address in (SECOND, THIRD):
        told = status(hosts, address)
        assert told["leader"] and told["tolerates"] == 0, told
        assert told["states"][HEAD] == ("unreachable", f"its host, {HEAD}, is not responding")
        assert f"Ray's head, {HEAD}:6379, is not responding" in told["notes"][0]
    hosts.heal(HEAD, BOTH_WAYS)
""",
    )
