"""The supervisor publishes metrics about work, without a dashboard's help."""

import contextlib
import os
import re
from functools import partial

import pytest

from raycons import Cluster, RetryAfter
from tests.features.api.test_work_metrics import RULES
from tests.runtime.cluster.test_metrics import NAMES, published
from tests.waiting import eventually


def is_above_zero(series: str) -> bool:
    found = re.findall(rf"^ray_raycons_{series}.* (\S+)$", published(), re.MULTILINE)
    return any(map(float, found))


@pytest.mark.long  # the supervisor and Ray each report every ten seconds
def test_lengths_ages_and_progress_reach_rays_endpoint(cluster: Cluster) -> None:
    cluster.queue("watched").put_all(range(3))
    list(cluster.map("watched", lambda n: 1 // n, range(5), errors="return"))

    def over_quota(_: int) -> None:
        raise RetryAfter(1)

    def dying(_: int) -> None:
        os._exit(1)

    busy = cluster.map("busy", over_quota, range(1))
    failing = cluster.queue("failing")

    def has_counted_an_item() -> bool:
        failing.put(0)  # again and again, because an attempt counts for only a minute
        with contextlib.suppress(KeyError), failing.take():
            raise KeyError("ada")
        return is_above_zero(r"queue_recent_retries.*KeyError")

    def value(name: str) -> float:
        pattern = rf'^ray_raycons_{name}\{{[^}}]*="watched"[^}}]*\}} (\S+)$'
        return sum(map(float, re.findall(pattern, published(), re.MULTILINE)))

    eventually(lambda: value("batch_done_units") == 4, within_s=90, what="the batch's progress")
    assert (value("batch_failed_units"), value("queue_free_items")) == (1, 3)
    assert value("queue_oldest_seconds") == value("queue_idle_seconds") > 0

    eventually(has_counted_an_item, within_s=90)
    eventually(partial(is_above_zero, r"batch_recent_retries.*RetryAfter"), within_s=90)
    busy.delete()
    dead = cluster.map("dead", dying, range(1), attempts=100)
    eventually(partial(is_above_zero, r"batch_recent_retries.*WorkerDied"), within_s=90)
    dead.delete()

    used = {name for rule in RULES for name in re.findall(r"ray_raycons_\w+", rule["expr"])}
    # Other tests show these: they need an archive, or an event such as a snapshot.
    used -= {"ray_raycons_archive_lag_s", *(f"ray_{name}" for name in NAMES)}
    eventually(
        lambda: used <= {*re.findall(r"^\w+", published(), re.MULTILINE)},
        within_s=90,
        what="each metric that the rules use",
    )
