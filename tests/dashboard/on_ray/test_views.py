"""The JSON of each view, the guards of changes, and the displays for notebooks."""

import asyncio
import json
import os
import re
import ssl
import time
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
import ray
from IPython.display import DisplayHandle

import raycons
from raycons import Cluster, aio
from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.names import new_transaction
from raycons.dashboard.actions import ACTIONS
from raycons.dashboard.attention import ARCHIVE_LAG_S
from raycons.dashboard.listings import ITEMS, ROWS
from raycons.dashboard.parameters import url
from raycons.features.transactions.records import UNREACHED, TransactionRecords
from raycons.runtime.cluster.ray_connection.heads import joined_head
from tests.dashboard.served import Served
from tests.dashboard.test_values import MakesDirectory
from tests.features.archive.on_ray.losses import away
from tests.features.etcd.certificates import Authority
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.runtime.cluster.test_metrics import published
from tests.waiting import eventually


def test_a_request_without_the_token_or_from_elsewhere_changes_nothing(
    cluster: Cluster, served: Served
) -> None:
    queue = cluster.queue("kept")
    unconfirmed = f"queue-discard?name=kept&id={queue.put(1).id}"
    action = f"{unconfirmed}&confirmed=yes"
    for path in ("/", "/overview.json", "/style.css", f"/{served.token[:-1]}/overview.json"):
        assert served.ask(path)[0] == 403
    assert served.ask(f"/{action}", "POST")[0] == 403
    assert served.ask(action, "POST", Origin="http://localhost:1")[0] == 403
    assert served.ask(action, "POST", Host="other.example")[0] == 403
    assert served.ask(action)[0] == 405
    assert served.ask(unconfirmed, "POST")[0] == 400
    assert served.ask("queue-discard?name=kept&id=&confirmed=yes", "POST")[0] == 400
    assert queue.length().free == 1
    assert served.ask(action, "POST", Origin=served.origin) == (
        200,
        {"message": "Discarded 1 item."},
    )


def test_it_works_behind_a_prefix_and_explains_bad_urls(served: Served) -> None:
    assert "<h1>Overview" in served.ask(f"/user/ada/proxy/8266/{served.token}")[1]
    for path, status in (
        ("nothing", 404), ("batch?name=none", 404), ("item?name=a&id=7", 404), ("key?name=no", 404),
        ("batch", 400), ("item?name=a&id=-1", 400), ("queues?only=odd", 400), ("queue?name=", 400),
        ("queues?only=&start=a&view=b", 200),
    ):  # fmt: skip
        assert served.ask(path)[0] == status, path


def test_items_come_in_pages_and_none_is_unpickled(
    cluster: Cluster, served: Served, tmp_path: Path
) -> None:
    class Trap(MakesDirectory):
        def __reduce__(self) -> tuple[Any, ...]:
            return Path.mkdir, (self.path,)

    queue = cluster.queue("paged")
    queue.put_all([*range(ITEMS + 1), Trap(tmp_path / "made")])
    with queue.take() as item:
        first = served.data("queue.json?name=paged")
        assert [each["item"] for each in first["workers"]] == [item.id]
        rest = served.data(f"queue.json?name=paged&after={first['next']}")
    assert [each["value"] for each in first["items"]] == [str(n + 1) for n in range(ITEMS)]
    assert first["lengths"]["oldest_s"] is not None and rest["next"] is None
    assert "mkdir" in served.data(f"item.json?name=paged&id={rest['items'][0]['id']}")["value"]
    assert not (tmp_path / "made").exists()
    assert "<td>21</td>" in queue._repr_html_()


def test_failed_items_do_not_hide_those_that_wait(cluster: Cluster, served: Served) -> None:
    queue = cluster.queue("mixed", attempts=1)
    queue.put_all(["x"] * (ITEMS + 1))
    for _ in range(ITEMS + 1):
        queue.take().give_back("no number")
    queue.put("later", after=600)
    queue.put("now")
    assert [each["value"] for each in served.data("queue.json?name=mixed")["items"]] == ["'now'"]


def test_a_retry_does_not_make_the_dashboard_wait_for_a_batch(
    cluster: Cluster, served: Served
) -> None:
    batch = cluster.map("attached", time.sleep, [600], detached=False)
    batch.cancel()
    assert served.ask("batch-retry?name=attached", "POST")[0] == 200
    waiters = cluster.kv().range(prefix="raycons/batches/waiters/")
    batch.delete()
    assert len(waiters) == 1  # this test


def test_keys_come_in_pages_without_those_of_raycons(cluster: Cluster, served: Served) -> None:
    kv = cluster.kv()
    names = [f"{prefix}/{n:02}" for prefix in ("a", "z") for n in range(ROWS - 10)]
    kv.txn().then(*(kv.op.put(name, b"v") for name in names)).commit()
    kv.put("z/00", b"postgresql://ada:hunter2@db", ttl=600)
    cluster.once("a step", lambda: "hunter2")
    assert kv.range(prefix="raycons/")
    first = served.data("keys.json")
    second = served.data(f"keys.json?start={first['next']}")
    assert [each["key"] for each in first["keys"] + second["keys"]] == names
    assert served.data("keys.json?prefix=raycons")["keys"] == []
    assert served.ask(f"key.json?name={kv.range(prefix='raycons/')[0].name}")[0] == 404
    kv.put("z/password", b"hunter2")
    assert served.data("key.json?name=z/password")["value"] == "***"
    key = served.data("key.json?name=z/00")
    assert key["value"] == "postgresql://ada:***@db" and 500 < key["ttl_s"] <= 600


def test_a_name_with_a_password_is_sent_as_an_alias_that_works(
    cluster: Cluster, served: Served
) -> None:
    name = "zz/postgresql://ada:hunter2@db"
    cluster.kv().put(name, b"up")
    with cluster.lock(name):
        assert "hunter2" not in str(served.data("locks.json?prefix=zz", lambda it: it["claims"]))
    (row,) = served.data("keys.json?prefix=zz/")["keys"]
    assert served.data(url("key.json", name=row["key"]))["value"] == "up"
    for path in ("keys?prefix=zz/", url("key", name=row["key"]), url("batch", name=name)):
        assert "hunter2" not in served.ask(path)[1]
    cluster.kv().delete(name)


def test_an_action_on_a_missing_object_fails(cluster: Cluster, served: Served) -> None:
    for action in ACTIONS:
        for more in ("", "&id=77"):
            status, _ = served.ask(f"{action}?name=missing&confirmed=yes{more}", "POST")
            assert status >= 400, action + more
    assert not cluster.queue("missing").stats().paused


def test_one_unit_does_not_resume_a_cancelled_job(cluster: Cluster, served: Served) -> None:
    job = cluster.map("halted", lambda n: time.sleep(600 / n), [0, 1], parallel=2, attempts=1)
    eventually(lambda: job.progress().failed, within_s=90, what="the failure")
    job.cancel()
    with pytest.raises(raycons.JobCancelled, match="retry without units"):
        job.retry(group=job.error_groups()[0])
    assert served.ask("batch-retry?name=halted&number=0", "POST")[0] == 400
    assert job.progress().cancelled and job.progress().failed == 1
    served.data("batch.json?name=halted", lambda it: it["progress"]["state"] == "cancelled")
    html = served.ask("batch?name=halted")[1]
    assert re.findall(r'batch-retry[^>]*><button class="">([^<]*)', html) == [
        "Resume and retry 1 failed unit"
    ]
    job.delete()


def test_the_groups_of_a_queue_follow_its_items(cluster: Cluster, served: Served) -> None:
    queue = cluster.queue("regrouped", attempts=1)
    queue.put(1)
    for error in ("no route", "bad address"):
        queue.take().give_back(error)
        shown = served.data(
            "queue.json?name=regrouped",
            lambda it, error=error: [each["error"] for each in it["failed_items"]] == [error],
        )
        assert [each["error"] for each in shown["failures"]] == [error]
        queue.retry()
    queue.take().done()


def test_caspaxos_shows_only_the_views_that_it_has(cluster_factory: ClusterFactory) -> None:
    cluster = cluster_factory.start(protocol="caspaxos", replicas=1)
    cluster.kv().put("a", b"1")
    with Served("dashboard", "--name", cluster.name, ray=joined_head()) as served:
        served.wait_for("serving")
        assert served.data("key.json?name=a")["value"] == "1"
        html = served.ask("")[1]
        assert "Nothing needs attention" in html and "banner warn" not in html
        assert re.findall(r'<li><a href="([^"]*)', html) == ["./", "consensus"]
        assert [served.ask(view)[0] for view in ("consensus", "queues")] == [200, 404]


@pytest.mark.long
def test_the_overview_begins_with_a_class_that_has_stopped(cluster_factory: ClusterFactory) -> None:
    class Bank:
        def crash(self) -> None:
            os._exit(1)

    cluster = cluster_factory.start(state_machine=Bank, version=2, replicas=1)
    with Served("dashboard", "--name", cluster.name, ray=joined_head()) as served:
        shown = served.data("overview.json", lambda it: it["state_machine"])["state_machine"]
        assert shown == {"name": "Bank", "version": 2, "stopped": False}
        with pytest.raises(raycons.OutcomeUnknown):
            cluster.state_machine(timeout=5).crash()
        data = served.data("overview.json", lambda it: (it["state_machine"] or {}).get("stopped"))
        assert data["state_machine"] == shown | {"stopped": True}
        assert data["problems"][0]["kind"] == "class" and "skip-call" in data["problems"][0]["text"]
        eventually(lambda: "Bank has stopped" in served.ask("keys")[1], within_s=60, what="a badge")


def test_locks_limits_schedules_and_actors(cluster: Cluster, served: Served) -> None:
    @raycons.durable
    class Counter:
        def ready(self) -> bool:
            return True

    counter = Counter.options(name="visits", cluster=cluster.name, num_cpus=0).remote()
    cluster.queue("reports").every("0 3 * * *", "sales", name="nightly")
    cluster.limiter("api", 10, per=600).take(7)
    with cluster.lock("reindex") as lock, cluster.semaphore("gpus", 2):
        claims = served.data("locks.json")["claims"]
        assert [each["name"] for each in claims] == ["reindex", "gpus"]
        assert claims[0]["token"] == lock.token
    (limit,) = served.data("limits.json")["limits"]
    assert (limit["name"], limit["limit"]) == ("api", 10) and 7 <= limit["used"] <= 10
    assert "T03:00:00" in served.data("schedules.json")["schedules"][0]["next"]
    assert served.data("schedules.json?start=1")["schedules"] == []
    ray.get(counter.ready.remote())
    assert served.data("actors.json")["actors"][0]["starts"] == 1
    assert served.ask("actor-restart?name=visits", "POST")[0] == 200
    assert served.data("actors.json", lambda data: data["actors"][0]["starts"] == 2)


def test_a_decided_transaction_is_shown_until_it_has_ended_everywhere(
    cluster: Cluster, served: Served
) -> None:
    id = new_transaction("5e1f9c0a", "", int(1000 * (time.time() - 90)))
    databases = ["db:5432/bank", "db:5432/shop"]
    note = UNREACHED + quote(databases[1], safe="").encode()
    cluster.kv().put(note, b"connection refused")
    cluster._client.run(lambda each: TransactionRecords(each).decide(id, Outcome.ABORT, databases))
    (shown,) = served.data("transactions.json", lambda data: data["transactions"])["transactions"]
    assert (shown["id"], shown["decision"], shown["waits_for"]) == (id, "abort", databases[1:])
    assert shown["age_s"] >= 90 and "db:5432/shop" in served.ask("transactions")[1]
    cluster.kv().delete(note)
    served.data(
        "transactions.json", lambda it: it["transactions"][0]["waits_for"] == ["the resolver"]
    )
    cluster._client.run(lambda each: TransactionRecords(each).close([id]))
    served.data("transactions.json", lambda data: not data["transactions"])


@pytest.mark.long
def test_an_archive_that_lags_needs_attention_until_it_has_caught_up(
    cluster_factory: ClusterFactory, tmp_path_factory: pytest.TempPathFactory
) -> None:
    archive = tmp_path_factory.mktemp("shared") / "ml"
    cluster = cluster_factory.start(archive=archive, replicas=1)

    lag = re.compile(rf'^ray_raycons_archive_lag_s\{{.*"{cluster.name}".*\}} (\S+)$', re.MULTILINE)

    def of_archive(data: Any) -> list[str]:
        return [each["text"] for each in data["problems"] if each["kind"] == "archive"]

    with Served("dashboard", "--name", cluster.name, ray=joined_head()) as served:
        with away(archive):
            cluster.queue("mail").put(1)
            (text,) = of_archive(served.data("overview.json", of_archive))
            assert "behind, and writes stop at 10 min" in text and str(archive) in text
            assert served.data("consensus.json")["archive_lag_s"] >= ARCHIVE_LAG_S
            eventually(
                lambda: any(float(each) > 5 for each in lag.findall(published())),
                within_s=90,
                what="the lag is in the metrics",
            )
        served.data("overview.json", lambda data: not of_archive(data))


def test_a_batch_with_keys_names_its_failures_by_their_position(cluster: Cluster) -> None:
    list(cluster.map("keyed", lambda n: 1 // n, [1, 0, 2], key=str, errors="return"))
    batch = cluster.map("keyed", lambda n: 1 // n, [2, 1, 0], key=str)
    (error,) = batch.errors()
    assert error.number == 2 and error.error.startswith("ZeroDivisionError")
    assert "<td>2</td><td>1</td><td>3</td>" in batch._repr_html_()
    assert "<td>leader</td>" in cluster._repr_html_()
    batch.delete()
    assert batch._repr_html_() is None


def test_handles_for_asyncio_show_their_tables_when_the_cluster_has_answered(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> list[str]:
        updates: asyncio.Queue[dict[str, str]] = asyncio.Queue()
        monkeypatch.setattr(DisplayHandle, "update", lambda _, data, raw: updates.put_nowait(data))
        async with await aio.connect(cluster.name) as own:
            tables = []
            for handle in (own, await own.job("shown"), own.queue("shown")):
                handle._ipython_display_()
                tables.append((await asyncio.wait_for(updates.get(), 60))["text/html"])
            return tables

    batch = cluster.map("shown", abs, [])
    monkeypatch.setattr("IPython.display.display", lambda *_, **__: DisplayHandle())
    members, progress, lengths = asyncio.run(story())
    assert "<td>leader</td>" in members
    assert (progress, lengths) == (batch._repr_html_(), cluster.queue("shown")._repr_html_())
    batch.delete()


@pytest.mark.parametrize("limit", [-1, 201, 1.5])
def test_a_page_has_a_limit(cluster: Cluster, limit: Any) -> None:
    with pytest.raises(raycons.BadArgument, match="from 0 to 200"):
        cluster.queue_stats(limit=limit)


@pytest.mark.long
def test_read_only_with_tls(cluster: Cluster, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    cert, key = authority.issue("dashboard")
    arguments = "--name", cluster.name, "--read-only", "--cert", cert, "--key", key
    with Served("dashboard", *arguments, ray=joined_head()) as served:
        served.tls = ssl.create_default_context(cafile=authority.certificate)
        assert served.url.startswith("https://127.0.0.1:")
        assert "<button" not in served.ask("consensus")[1]
        status, answer = served.ask("member-kill?id=1", "POST")
        assert status == 403 and "--read-only" in json.dumps(answer)
