"""The metrics about queues and batches, and Prometheus' rules for the alarms."""

import asyncio
import re
import shutil
import subprocess
from collections.abc import Mapping
from typing import Any

import pytest
import yaml

from raycons import ClientSettings, Progress, QueueStats
from raycons.features.api import metrics
from raycons.features.api.metrics import BoundedSeries, MetricsService, samples
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.kv.queues.messages import Enqueue
from raycons.util.error_groups import grouped
from tests.docs.pages import compare, names, read
from tests.features.jobs.maps.in_memory import create_batch, in_memory_client, run_all
from tests.runtime.client.cluster import ADDRESSES, Cluster

RULES = [
    rule
    for group in yaml.safe_load(read("deploy/prometheus-rules.yaml"))["groups"]
    for rule in group["rules"]
]
MANUAL = "docs/guides/monitoring.md"


def test_later_names_share_a_series_on_which_alarms_still_work() -> None:
    series = BoundedSeries()
    for day in range(5):
        queues = [QueueStats(name=f"{day}-{n}", failed=1, oldest_s=n) for n in range(2000)]
        values = series.values(samples(queues, {f"job-{day}": Progress(1, 2, 10)}))
    assert len(values) == 6 * (metrics.MAX_NAMES + 1) + 4 * 5
    assert values[metrics.FAILED, metrics.OTHER] == 2000
    assert values[metrics.OLDEST, metrics.OTHER] == 1999
    assert values[metrics.FAILED, "0-0"] == values[metrics.LEFT_UNITS, "job-0"] == 0
    assert values[metrics.LEFT_UNITS, "job-4"] == 7


def test_a_paused_queue_is_not_idle_and_a_cancelled_batch_has_nothing_left() -> None:
    queue = QueueStats(name="a", free=1, oldest_s=9e9, idle_s=9e9, paused=True)
    values = BoundedSeries().values(samples([queue], {"b": Progress(1, 0, 10, cancelled=True)}))
    assert values[metrics.IDLE, "a"] == values[metrics.LEFT_UNITS, "b"] == 0


def test_a_job_over_files_has_its_rows_and_only_its_present_output() -> None:
    series = BoundedSeries()
    for output in ("s3://old", "s3://new"):
        values = series.values(samples([], {"embed": Progress(700, 2, 1000, output=output)}))
    assert values[metrics.LEFT_UNITS, "embed"] == 298
    outputs = {name: value for (gauge, name), value in values.items() if gauge is metrics.OUTPUT}
    assert outputs == {("embed", "s3://old"): 0, ("embed", "s3://new"): 1}


def test_retries_are_counted_by_class_and_fall_to_zero() -> None:
    errors = tuple(grouped((it, "") for it in ("OSError: disk", "OSError: net", "exit code 1")))
    series, queue = BoundedSeries(), QueueStats(name="a", retry_errors=errors)
    values = series.values(samples([queue], {"a": Progress(0, 0, 9, retry_errors=errors)}))
    for gauge in (metrics.RETRIES, metrics.UNIT_RETRIES):
        assert (values[gauge, ("a", "OSError")], values[gauge, ("a", metrics.OTHER)]) == (2, 1)
    assert series.values([])[metrics.UNIT_RETRIES, ("a", "OSError")] == 0


def test_the_service_publishes_all_pages_of_queues(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(metrics, "EVERY_S", 0.01)

    async def scenario() -> Mapping[tuple[metrics.Gauge, metrics.Name], float]:
        group, settings = Cluster(), ClientSettings()
        group.version = VERSION
        client = AsyncClient(group.transport, ADDRESSES, None, settings)
        names = (b"queue/%03d" % number for number in range(250))
        await asyncio.gather(*(client.submit(Enqueue(name, (b"a", b"b"))) for name in names))
        published: asyncio.Queue[Any] = asyncio.Queue()
        service = MetricsService("prod", lambda: None)
        monkeypatch.setattr(service, "_publish", published.put_nowait)
        service.follow(client)
        try:
            return await asyncio.wait_for(published.get(), 30)
        finally:
            await client.close()

    values = asyncio.run(scenario())
    assert (values[metrics.FREE, "000"], values[metrics.FREE, metrics.OTHER]) == (2, 300)


def test_a_batch_whose_program_died_while_it_read_the_inputs_is_blocked() -> None:
    with in_memory_client() as client:
        id = create_batch(client, "lazy", abs, range(3), is_open=True)
        run_all(client, id, 3)
        batches = client.run(MetricsService("prod", lambda: None)._batches)
    assert (metrics.BLOCKED, "lazy", True) in samples([], batches)


@pytest.mark.usefixtures("processes")
@pytest.mark.skipif(not shutil.which("promtool"), reason="no promtool; it comes with Prometheus")
def test_prometheus_accepts_the_rules() -> None:
    rules = read("deploy/prometheus-rules.yaml")
    subprocess.run(["promtool", "check", "rules", "/dev/stdin"], input=rules, text=True, check=True)


def test_the_manual_lists_the_metrics_about_work_and_the_rules_use_no_others() -> None:
    published = [f"ray_{gauge.name}" for gauge in metrics.GAUGES]
    compare(f"the metrics in {MANUAL}", names(read(MANUAL), "metric"), published)
    used = {
        name for r in RULES for name in re.findall(r"ray_raycons_(?:queue|batch)_\w+", r["expr"])
    }
    assert used <= set(published)
