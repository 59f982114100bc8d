"""The supervisor publishes metrics about work, without a dashboard's help."""

from __future__ import annotations

import re

import pytest

from raycons import Cluster
from tests.api.test_work_metrics import RULES
from tests.cluster.test_metrics import NAMES, published
from tests.waiting import eventually


@pytest.mark.long  # the supervisor and Ray each report every ten seconds
def test_lengths_ages_and_progress_reach_rays_endpoint(cluster: Cluster) -> None:
    cluster.queue("watched").put_all(range(3))
    list(cluster.map("watched", lambda n: 1 // n, range(5), errors="return"))

    def value(name: str) -> float:
        pattern = rf'^ray_raycons_{name}\{{[^}}]*="watched"[^}}]*\}} (\S+)$'
        return sum(map(float, re.findall(pattern, published(), re.MULTILINE)))

    eventually(lambda: value("batch_done_units") == 4, within_s=90, what="the batch's progress")
    assert (value("batch_failed_units"), value("queue_free_items")) == (1, 3)
    assert value("queue_oldest_seconds") == value("queue_idle_seconds") > 0

    used = {name for rule in RULES for name in re.findall(r"ray_raycons_\w+", rule["expr"])}
    # Other tests show these: they need an archive, or an event such as a snapshot.
    used -= {"ray_raycons_archive_lag_s", *(f"ray_{name}" for name in NAMES)}
    eventually(
        lambda: used <= {*re.findall(r"^\w+", published(), re.MULTILINE)},
        within_s=90,
        what="each metric that the rules use",
    )
