"""Selects the tests that may run at the same time in several processes (`pytest -n 2`)."""

from __future__ import annotations

import os

from xdist.scheduler import LoadScopeScheduling

# So many processes may a test start that only computes: else those that live by the clock, in the
# other processes that run tests, would not have a core each.
JOBS = max(1, (os.cpu_count() or 1) // int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1")))

# Tests that start processes, or live by the clock, come one after the other, in two lanes of about
# the same length: those that share a Ray, and those that start their own or need none. What only
# computes fills the gaps. A file's own lane goes before its folder's. A feature's folder `on_ray`
# has the tests that share a Ray.
LANES = {
    **dict.fromkeys(
        (
            "tests/archive/test_programs.py",
            "tests/archive/test_stores.py",
            "tests/lab/chaos/test_hosts.py",
            "tests/lab/chaos/test_losses.py",
            "tests/lab/chaos/test_nodes.py",
            "tests/cli",
            "tests/client",
            "tests/cluster/test_autoscaler.py",
            "tests/cluster/test_cut_hosts.py",
            "tests/batches/on_ray/test_modules.py",
            "tests/cluster/test_dead_ray.py",
            "tests/batches/on_ray/test_lost_batches.py",
            "tests/actors/on_ray/test_lost_ray.py",
            "tests/cluster/test_nodes.py",
            "tests/batches/on_ray/test_out_of_memory.py",
            "tests/cluster/test_two_programs.py",
            "tests/dashboard/test_commands.py",
            "tests/dashboard/test_layout.py",
            "tests/databases/test_new_ray.py",
            "tests/decree/test_nodes.py",
            "tests/deploy/test_archived_jobs.py",
            "tests/docs/test_tutorial.py",
            "tests/etcd",
            "tests/kv",
            "tests/limiters/test_handles.py",
            "tests/locks",
            "tests/member",
            "tests/queues",
            "tests/safety",
            "tests/steps",
            "tests/system",
            "tests/test_promises.py",
            "tests/test_readme.py",
        ),
        "own",
    ),
    **dict.fromkeys(
        (
            "on_ray",
            "tests/api",
            "tests/lab/bench",
            "tests/lab/chaos",
            "tests/cluster",
            "tests/databases",
            "tests/decree",
            "tests/notebooks",
            "tests/test_protocols.py",
            "tests/test_upgrade.py",
            "tests/transport",
        ),
        "shared",
    ),
}


class Lanes(LoadScopeScheduling):
    """Deals out whole lanes, the largest first, and then the tests that have none."""

    def _split_scope(self, nodeid: str) -> str:
        file = nodeid.partition("::")[0]
        folder = "on_ray" if "/on_ray/" in file else "/".join(file.split("/")[:2])
        return LANES.get(file) or LANES.get(folder, nodeid)
