"""Ray's notices about the user's dead workers are printed, and those about raycons's are logged."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
import ray

from tests.runtime.cluster.cluster_factory import ClusterFactory

PROGRAM = """
import json, logging, os, signal, sys
import ray, raycons

logging.basicConfig()
logging.getLogger("raycons.runtime.cluster.ray_connection.connecting").setLevel(logging.DEBUG)
cluster = raycons.start(sys.argv[1], replicas=1, path=sys.argv[2])
kv = cluster.kv()

def die_once(who):
    if kv.get(who) is None:
        kv.put(who, b"%d" % os.getpid())
        os.kill(os.getpid(), signal.SIGKILL)

class Mortal:
    def __call__(self, who):
        die_once(who)

    def run(self, who):
        die_once(who)

member = ray.get_actor(f"{cluster.name}/replica-1", namespace="raycons")
pids = {"member": ray.get(member.__ray_call__.remote(lambda _: os.getpid()))}
durable = raycons.durable(Mortal).options(name="mortal", cluster=cluster.name).remote()
ray.get(durable.run.remote("durable"))
list(cluster.map("tasks", die_once, ["map task"]))
list(cluster.map("actors", Mortal, ["map actor"]))
ray.get(ray.remote(die_once).remote("task"))
actor = ray.remote(max_restarts=-1, max_task_retries=-1)(Mortal).remote()
ray.get(actor.run.remote("actor"))
os.kill(pids["member"], signal.SIGKILL)
for who in ("durable", "map task", "map actor", "task", "actor"):
    pids[who] = int(kv.get(who, timeout=120))
print(json.dumps(pids))
"""


@pytest.mark.long
def test_only_the_deaths_of_raycons_processes_are_hidden(
    cluster_factory: ClusterFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAY_ADDRESS", ray.get_runtime_context().gcs_address)
    command = [sys.executable, "-c", PROGRAM, cluster_factory.name, str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=240, check=False)
    assert done.returncode == 0, done.stderr
    pids = json.loads(re.findall(r'\{"member".*?\}', done.stdout)[0])
    printed, logged = (
        {who for who, pid in pids.items() if f"Worker PID: {pid} " in text}
        for text in (done.stdout, done.stderr)
    )
    assert printed == {"task", "actor"}
    assert logged == pids.keys() - printed
    assert "Mortal.run failed" in done.stdout and "Host.call failed" not in done.stdout
