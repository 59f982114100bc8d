"""What workers hear of their items when the leader's host sends, but receives nothing."""

from pathlib import Path

import pytest

from raycons.lab.chaos.namespaces import missing_requirement
from tests.runtime.cluster.test_nodes import run

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(missing_requirement()), reason=missing_requirement() or "none"),
]


def test_an_item_that_is_reported_as_lost_comes_to_another_worker(tmp_path: Path) -> None:
    run(
        tmp_path,
        """
import json
from collections import Counter
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy
from raycons.lab.chaos.hosts import LocalHosts

THIRD = "10.77.0.3"
DEAF_S = 15.0  # longer than a lease, and too short for Ray to give the host up


@ray.remote(num_cpus=0)
def work(file):
    import random, threading

    queue = raycons.connect("prod").queue("jobs")

    def finish_items():
        while not (home / "end").exists():
            try:
                item = queue.take(timeout=1)
                outcome = "done"
                time.sleep(random.uniform(0.0, 2.0))  # so that some end soon after the cut
                try:
                    item.done()
                except raycons.errors.RayconsError as error:
                    outcome = type(error).__name__
                print(json.dumps([item.value, outcome]), file=outcomes)
            except (raycons.errors.NotApplied, raycons.errors.OutcomeUnknown):
                pass  # there is no item, or no leader

    with open(file, "w", buffering=1) as outcomes:
        threads = [threading.Thread(target=finish_items) for _ in range(20)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()


with LocalHosts(home, 3) as hosts:
    cluster = raycons.start("prod", replicas=3, repair_grace=600.0)
    kv_of(cluster).put("a", b"1")
    queue, put = cluster.queue("jobs"), 0
    cluster.transfer_leader(
        next(each.id for each in cluster.status().replicas if each.address.startswith(THIRD))
    )
    workers = [
        work.options(
            scheduling_strategy=NodeAffinitySchedulingStrategy(node["NodeID"], soft=False)
        ).remote(str(home / f"outcomes-{number}"))
        for number, node in enumerate(ray.nodes())
    ]

    def fill(seconds):
        global put
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            queue.put(put, timeout=60)
            put += 1
            time.sleep(0.02)

    fill(5)
    hosts.cut(THIRD, ("INPUT",))
    fill(DEAF_S)
    hosts.heal(THIRD, ("INPUT",))
    fill(1)
    eventually(lambda: queue.length()[1:3] == (0, 0), 90, "all items are finished")
    assert queue.failed() == []
    (home / "end").touch()
    ray.get(workers, timeout=60)

lines = [line for file in home.glob("outcomes-*") for line in file.read_text().splitlines()]
outcomes = [json.loads(line) for line in lines]
print(put, Counter(outcome for _, outcome in outcomes))
finished = Counter(value for value, outcome in outcomes if outcome == "done")
unknown = {value for value, outcome in outcomes if outcome == "OutcomeUnknown"}
assert max(finished.values()) == 1
assert set(range(put)) <= finished.keys() | unknown
""",
    )
