"""One run on three Ray nodes: python -m ...run SETUP FOLDER DISK SEED FAULT..."""

import os
import sys
import time
from pathlib import Path
from typing import Any

import psutil
import ray
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

import raycons
from raycons.lab.chaos.nodes import LocalNodes
from tests.waiting import eventually

from .faults import NAME, PATIENCE_S, Faults
from .traffic import Seen, check, run_callers

CALLERS = 3
RAY_BYTES = 6 * 2**30  # for the nodes, the members, the callers and the snapshots
SETUPS: dict[str, dict[str, Any]] = {
    "raft": {},
    "roles": {"protocol": "multipaxos", "roles": raycons.Roles(proxies=0, replicas=3)},
    "actor": {"transport": "actor"},
}


def run(setup: str, folder: Path, disk: Path, seed: int, kinds: list[str]) -> None:
    if "scarce_memory" in kinds:
        memory = psutil.virtual_memory()
        share = (memory.total - memory.available + RAY_BYTES) / memory.total
        os.environ["RAY_memory_usage_threshold"] = f"{share:.3f}"  # noqa: SIM112
    with LocalNodes(disk, 3) as nodes:
        faults = Faults(nodes, folder, disk, seed, **SETUPS[setup])
        head = NodeAffinitySchedulingStrategy(ray.get_runtime_context().get_node_id(), soft=False)
        task = ray.remote(num_cpus=0, max_retries=0, scheduling_strategy=head)(run_callers)
        callers = [task.remote(NAME, folder, number) for number in range(CALLERS)]
        for kind in kinds:
            faults.recovered()
            print(f"{time.strftime('%X')} {kind}", flush=True)  # noqa: T201
            getattr(faults, kind)()
        status, scheduler, seen = faults.recovered(), faults.scheduler, []
        assert not any(it.state_machine and it.state_machine.divergence for it in status.replicas)
        (folder / "enough").touch()
        eventually(lambda: len([*folder.glob("submitted-*")]) == CALLERS, within_s=PATIENCE_S)
        eventually(lambda: not scheduler.size()[1], within_s=PATIENCE_S)
        for _ in callers:
            began, (step, result) = time.monotonic(), scheduler.submit(None)
            seen.append(Seen(step, "submit", None, result, began))
        seen += [each for part in ray.get(callers, timeout=PATIENCE_S) for each in part]
        print(dict(check(seen, scheduler.field("expired"))))  # noqa: T201
        raycons.stop(NAME, destroy=True)


if __name__ == "__main__":
    run(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]), int(sys.argv[4]), sys.argv[5:])
