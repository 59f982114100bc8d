"""A program that ends gives back what it holds before it leaves Ray, and says nothing about it."""

import subprocess
import sys

import ray

from tests.runtime.cluster.cluster_factory import ClusterFactory

PROGRAM = """
import atexit
import sys

def look():
    print("held" if cluster.lock("mine").locked() else "free")

atexit.register(look)  # before Ray is imported, so it runs after Ray's end

import ray
import raycons

ray.init(address=sys.argv[1], log_to_driver=False, namespace="raycons-tests")
cluster = raycons.connect(sys.argv[2])
lock = cluster.lock("mine")
lock.acquire()
"""


def test_a_lock_is_free_before_its_program_leaves_ray(cluster_factory: ClusterFactory) -> None:
    cluster_factory.start(storage="memory", replicas=1)
    address = ray.get_runtime_context().gcs_address
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, address, cluster_factory.name],
        check=False,
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert (done.returncode, done.stdout) == (0, "free\n"), done.stderr
    assert "members" not in done.stderr
