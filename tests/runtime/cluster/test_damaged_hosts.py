"""On virtual hosts, a member with a damaged disk is replaced on a host that can write."""

from pathlib import Path

import pytest

from raycons.lab.chaos.namespaces import missing_requirement
from tests.runtime.cluster.test_nodes import run

MISSING = missing_requirement("ip", "mount", "nsenter")
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(bool(MISSING), reason=MISSING or "none"),
]

DAMAGES = """
import shutil

from raycons.lab.chaos.hosts import LocalHosts, host_of


def root_of(member):
    return home / f"host-{host_of(member.address).rpartition('.')[2]}"


def store_of(member):
    return root_of(member) / "prod" / f"replica-{member.id}"


def restart(member, damage):
    os.kill(member.pid, signal.SIGSTOP)
    damage()
    os.kill(member.pid, signal.SIGKILL)


def make_read_only(member):
    root = root_of(member)
    inside = ["nsenter", "--mount", f"--target={member.pid}"]  # each host has its own mounts
    subprocess.run([*inside, "mount", "--bind", "-o", "ro", root, root], check=True)
    os.kill(member.pid, signal.SIGKILL)


def truncate_log(member):
    restart(member, lambda: os.truncate(store_of(member) / "db/wal/1", 64))


def delete_files(member):
    shutil.rmtree(store_of(member))
    (root_of(member) / "host-id").write_bytes(b"")


def restore_old_copy(member):
    def is_back():
        now = cluster.status().replica(member.id)
        return now.incarnation > member.incarnation and len(now.connections) == 2 and now

    restart(member, lambda: shutil.copytree(store_of(member), home / "image"))
    again = eventually(is_back, 120, "both peers have seen its next opening")
    swap = lambda: (shutil.rmtree(store_of(member)), (home / "image").rename(store_of(member)))
    restart(again, swap)


with LocalHosts(home, 4):
    cluster = raycons.start("prod", repair_grace=30.0, timeout=120)
    kv = kv_of(cluster)
    for damage, reason in [
        (truncate_log, "write-ahead log"),
        (delete_files, "is gone"),
        (restore_old_copy, "is rejected by"),
        (make_read_only, "cannot be written"),
    ]:
        kv.put(damage.__name__, b"1")
        status = eventually(lambda: whole(cluster), 120, "all three serve")
        # The first host among equals would be chosen again.
        victim = min(status.replicas, key=lambda each: each.host)
        eventually(lambda: not cluster.status().replica(victim.id).lag, 60, "it has the write")
        damage(victim)
        reasons = set()

        def is_replaced():
            now = cluster.status().replica(victim.id)
            reasons.add(now.reason if now else "")
            return now is None and whole(cluster)

        status = eventually(is_replaced, 150, damage.__name__)
        print(damage.__name__, reasons, status.notes)
        assert any(reason in each for each in reasons)
        assert status.machines == 3
        assert kv.get(damage.__name__) == b"1"
    assert victim.host not in {each.host for each in status.replicas}
"""


def test_each_kind_of_damage_ends_in_a_replacement(tmp_path: Path) -> None:
    run(tmp_path, DAMAGES, within_s=800)
