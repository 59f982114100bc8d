"""Runs `orders.py`, and kills its parts at random until all orders are counted.

    python examples/killer.py [ORDERS [KILLS]]

A part is the program itself, a durable actor, a worker with an order, or the cluster's leader.
"""

import contextlib
import os
import random
import signal
import subprocess
import sys
import time
from pathlib import Path

import ray

import raycons
from raycons.features.durable_actors.listing import actors

PROGRAM = Path(__file__).with_name("orders.py")


def parts(cluster: raycons.Cluster, program: int) -> dict[str, int]:
    """The processes that can be killed now, and what they are."""
    status = cluster.status()
    leaders = {
        f"the leader, replica {replica.id}": replica.pid
        for replica in status.replicas
        if replica.id == status.leader
    }
    durable = {f"actor {each.name}": each.pid for each in actors(cluster) if each.running}
    workers = {f"worker {each.pid}": each.pid for each in cluster.locks("queue/orders")}
    return {"the program": program, **leaders, **durable, **workers}


def main(orders: int, kills: int = 10) -> None:
    """Start the program, and start it again whenever it was killed, until it has finished."""
    with raycons.start("shop", replicas=3) as cluster:
        environment = {**os.environ, "RAY_ADDRESS": ray.get_runtime_context().gcs_address}
        queue = cluster.queue("orders")
        next_kill = orders  # the next kill happens when this many orders are left
        while True:
            program = subprocess.Popen([sys.executable, PROGRAM, str(orders)], env=environment)
            while program.poll() is None:
                time.sleep(0.05)
                if 0 < sum(queue.length()[1:]) <= next_kill:
                    name, pid = random.choice([*parts(cluster, program.pid).items()])
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)
                        print(f"killed {name} with {next_kill} orders left", flush=True)
                    next_kill -= orders // kills
            if program.returncode != -signal.SIGKILL:
                sys.exit(program.returncode)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:] or ["1000"]))
