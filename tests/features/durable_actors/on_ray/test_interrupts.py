"""Ctrl-C in a call leaves none of Ray's locks held, which raycons' own threads need."""

import signal
from concurrent.futures import ThreadPoolExecutor

import ray
from ray._private.worker import global_worker

from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.util.test_thread_locks import INTERRUPTS, interrupt


def test_an_interrupt_inside_ray_holds_up_no_other_thread(cluster_factory: ClusterFactory) -> None:
    cluster_factory.start(replicas=1)
    previous = signal.signal(signal.SIGPROF, signal.default_int_handler)
    try:
        for _ in range(INTERRUPTS):
            interrupt(global_worker.get_serialization_context)  # a step of each call
    finally:
        signal.signal(signal.SIGPROF, previous)
    assert ThreadPoolExecutor(1).submit(lambda: ray.get(ray.put(1))).result(30) == 1
