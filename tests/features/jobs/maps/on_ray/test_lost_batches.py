"""Everything that a parallel map uses is killed, and each unit has one answer."""

from collections import Counter
from pathlib import Path

import pytest

from tests.cli.sandbox import TIMEOUT_S, Sandbox
from tests.cli.user_programs import running_script
from tests.runtime.cluster.test_nodes import run, run_until_killed

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

TOTAL = 4000
BEGIN = """
ray_cluster, nodes = three_nodes()
cluster = raycons.start("prod")
diary = home / "diary"

def work(unit):
    with diary.open("a") as file:
        file.write(f"{unit} {os.getpid()}\\n")
    time.sleep(0.02)
    return unit * 2

kv_of(cluster).put("begun", b"yes")
batch = cluster.map("all", work, range(TOTAL), parallel=3)

def ran():
    return [*map(str.split, diary.open())] if diary.exists() else []

def done():
    return batch.progress(timeout=120).done  # the node may die before the killed leader is back

def go_on(more):
    before = done()
    eventually(lambda: done() >= before + more, 120, f"{more} more units")

go_on(100)
os.kill(int(ran()[-1][1]), signal.SIGKILL)  # a worker
go_on(100)
from raycons.features.jobs.maps.running.coordinator import PROGRAM
from raycons.features.autostart import NAMESPACE, ray_name
coordinator = ray.get_actor(ray_name("prod", PROGRAM, 0), namespace=NAMESPACE)
os.kill(ray.get(coordinator.pid.remote()), signal.SIGKILL)
go_on(100)
status = cluster.status()
os.kill(next(each.pid for each in status.replicas if each.id == status.leader), signal.SIGKILL)
go_on(100)
ray_cluster.remove_node(nodes.pop(), allow_graceful=False)
go_on(100)
recorder.close()
status = eventually(lambda: cluster.status().leader and cluster.status(), 60, "a leader")
(home / "pids").write_text(" ".join(str(each.pid) for each in status.replicas if each.pid))
(home / "filled").touch()
time.sleep(600)
""".replace("TOTAL", str(TOTAL))
END = """
ray_cluster, nodes = three_nodes()
cluster = raycons.start("prod")
assert kv_of(cluster).get("begun") == b"yes"
batch = cluster.job("all")
before = batch.progress().done
assert 500 <= before < TOTAL
assert list(batch) == [unit * 2 for unit in range(TOTAL)]
(home / "before").write_text(str(before))
""".replace("TOTAL", str(TOTAL))


def test_a_batch_survives_everything(tmp_path: Path) -> None:
    run_until_killed(tmp_path, BEGIN)
    run(tmp_path, END)
    times = Counter(line.split()[0] for line in (tmp_path / "diary").open())
    assert len(times) == TOTAL
    # Six deaths, each of which repeats at most a second or two of the work of three workers.
    assert sum(times.values()) - TOTAL < 6 * 3 * 2 / 0.02


INTERRUPTED = """
import json, signal, time
import raycons

cluster = raycons.start("prod", replicas=1)
print(json.dumps([entry.name.rpartition("/")[2] for entry in cluster.kv().scan(prefix="raycons/")]))
batch = cluster.map("slow", time.sleep, [600])
signal.signal(signal.SIGINT, signal.default_int_handler)  # also if the tests ignore it
signal.raise_signal(signal.SIGINT)
"""


def test_ctrl_c_notes_that_the_end_of_its_own_ray_is_no_loss(sandbox: Sandbox) -> None:
    for is_second in (False, True):
        with running_script(sandbox, INTERRUPTED) as program:
            assert ("ended" in program.wait_for(1)[0]) == is_second
            program.process.wait(TIMEOUT_S)
