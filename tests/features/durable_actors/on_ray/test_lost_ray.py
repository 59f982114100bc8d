"""Durable actors, steps and queues whose node, or whole Ray, is killed."""

from pathlib import Path

import pytest

from tests.runtime.cluster.test_nodes import JOIN, run, run_until_killed

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

LEDGER = """
import threading
from raycons.features.durable_actors import listing

@raycons.durable(num_cpus=0)
class Ledger:
    def __init__(self):
        self.entries = []
        self.counts = raycons.Map()

    def add(self, entry):
        self.entries.append(entry)
        self.counts[entry] = self.counts.get(entry, 0) + 1
        return len(self.entries)

    def look(self):
        return self.entries, dict(self.counts), ray.get_runtime_context().get_node_id()


@raycons.durable(num_cpus=0)
class Clerk:
    def __init__(self, ledger):
        self.ledger = ledger

    def add(self, entry):
        return ray.get(self.ledger.add.remote(entry))


def listed(cluster):
    return next(each for each in listing.actors(cluster) if each.name == "ledger")
"""


def test_an_actor_whose_node_is_killed_goes_on_elsewhere(tmp_path: Path) -> None:
    run(
        tmp_path,
        JOIN
        + LEDGER
        + """
from raycons.runtime.system.processes import descendants

cluster = raycons.start("prod")
anywhere_else = {"ray.io/node-id": f"!{ray_cluster.head_node.node_id}"}
ledger = Ledger.options(name="ledger", cluster="prod", label_selector=anywhere_else).remote()
doomed = next(node for node in nodes if node.node_id == ray.get(ledger.look.remote())[2])
member_on = {each.node: each.id for each in cluster.status().replicas}
cluster.transfer_leader(member_on[doomed.node_id])
kv_of(cluster).put("a", b"1")
answered, ending = {}, threading.Event()

def call(caller):
    number = 0
    while not ending.is_set():
        entries = [(caller, number + each) for each in range(10)]
        lengths = ray.get([ledger.add.remote(entry) for entry in entries], timeout=120)
        answered.update(zip(entries, lengths))
        number += 10

callers = [threading.Thread(target=call, args=(caller,)) for caller in range(3)]
for each in callers:
    each.start()
eventually(lambda: len(answered) > 200, 30, "calls are under way")
killed_at = time.monotonic()
raylet = doomed.all_processes["raylet"][0].process.pid
for pid in [raylet, *descendants(raylet)]:  # Ray itself kills only the raylet
    os.kill(pid, signal.SIGKILL)
before = len(answered)
eventually(lambda: len(answered) > before + 200, 120, "calls are answered again")
print("answered again after", time.monotonic() - killed_at)
ending.set()
for each in callers:
    each.join(120)
    assert not each.is_alive()
entries, counts, node = ray.get(ledger.look.remote())
assert node != doomed.node_id
assert listed(cluster).epoch == 2
assert {entry: place + 1 for place, entry in enumerate(entries)} == answered
assert counts == dict.fromkeys(answered, 1)
""",
    )


def test_all_programs_go_on_in_a_new_ray(tmp_path: Path) -> None:
    """Members, actors and Ray end by SIGKILL in the middle of calls, steps and items."""
    steps = """
def step(name):
    with open(home / f"ran-{name}", "a") as trace:
        trace.write("ran ")
    return name.upper()

def begin(name):
    if (home / name).exists():
        return "again"
    (home / name).touch()
    time.sleep(600)
"""
    before = """
cluster = raycons.start("prod")
kv_of(cluster).put("a", b"1")
recorder.close()
jobs = cluster.queue("jobs")
jobs.put_all(range(20))
for number in range(5):
    jobs.take().done()
held = jobs.take()
assert cluster.once("here", step, "here") == "HERE"
assert ray.get(cluster.once.remote("there", step, "there")) == "THERE"
threading.Thread(target=cluster.once, args=("cut", begin, "cut"), daemon=True).start()
eventually((home / "cut").exists, 30, "a step is under way")
(home / "pids").write_text(" ".join(str(each.pid) for each in cluster.status().replicas))

ledger = Ledger.options(name="ledger", cluster="prod").remote()
clerk = Clerk.options(name="clerk", cluster="prod").remote(ledger)
assert ray.get(clerk.add.remote("first")) == 1
with open(home / "answered", "w", buffering=1) as answered:
    for first in range(0, 1_000_000, 5):
        calls = [ledger.add.remote(first + number) for number in range(5)]
        for number, length in enumerate(ray.get(calls)):
            answered.write(f"{first + number} {length}\\n")
        if first == 500:
            (home / "filled").touch()
"""
    after = """
cluster = raycons.start("prod")
assert kv_of(cluster).get("a") == b"1"
eventually(lambda: listed(cluster).epoch == 2, 60, "the actor comes back by itself")
ledger = Ledger.options(name="ledger", cluster="prod").remote()
entries, counts, _ = ray.get(ledger.look.remote())
answered = [line.split() for line in (home / "answered").read_text().splitlines()]
assert len(answered) > 500
assert answered == [[str(number), str(number + 2)] for number in range(len(answered))]
assert entries == ["first", *range(len(entries) - 1)]
assert len(answered) < len(entries) <= len(answered) + 6  # five were under way
assert counts == dict.fromkeys(entries, 1)
clerk = Clerk.options(name="clerk", cluster="prod").remote("not used")
assert ray.get(clerk.add.remote("new")) == len(entries) + 1
assert listed(cluster).epoch == 2

assert cluster.once("here", step, "here") == "HERE"
assert ray.get(cluster.once.remote("there", step, "there")) == "THERE"
assert [(home / f"ran-{name}").read_text() for name in ("here", "there")] == ["ran ", "ran "]
assert cluster.once("cut", begin, "cut") == "again"
items = [cluster.queue("jobs").take(timeout=30) for _ in range(15)]
assert [item.value for item in items] == [*range(5, 20)]
"""
    run_until_killed(tmp_path, JOIN + LEDGER + steps + before)
    run(tmp_path, JOIN + LEDGER + steps + after)
