"""Retries, groups of failures and the pages of units, in Chromium."""

import socket
import time
from pathlib import Path
from typing import Any

import pytest

import raycons
from raycons import Cluster
from raycons.dashboard.listings import ROWS
from raycons.runtime.cluster.ray_connection.heads import joined_head
from raycons.util.error_groups import group_id
from tests.browser import Browser, needs_browser
from tests.dashboard.on_ray.test_browser import click, shows, text, until
from tests.dashboard.samples import MARKUP
from tests.dashboard.served import Served
from tests.features.jobs.map_batches.files import write_ids

pytestmark = needs_browser

RARE, COMMON = group_id("TimeoutError: no answer"), group_id("ValueError: 1 is bad")


def card(group: str) -> str:
    return f"[id='failure {group}']"


def test_a_rare_error_behind_a_common_one_is_found_paged_and_retried(
    cluster: Cluster, served: Served, browser: Browser, tmp_path: Path
) -> None:
    class Trap:
        def __reduce__(self) -> tuple[Any, ...]:
            return Path.mkdir, (tmp_path / "made",)

    def ask(row: dict[str, Any]) -> object:
        if not (tmp_path / "mended").exists():
            if row["n"] < 130:
                raise ValueError(f"{row['n']} is bad")
            if row["n"] in (140, 141):
                raise TimeoutError("no answer")
        return [MARKUP, Trap()]

    rows = [{"id": f"q-{n}", "n": n} for n in range(150)]
    batch = cluster.map("ask", ask, rows, key="id", attempts=1)
    until(lambda: batch.progress().finished, "the end")
    served.data("overview.json", lambda data: data["failed_units"] >= 132)
    browser.open(served.url + "batch?name=ask")
    shows(browser, "130 units", card(COMMON))
    shows(browser, "2 units", card(RARE))
    shows(browser, "<img src=x", "#results")

    browser.press("input[name=key]", "q-149")
    click(browser, "#search button")
    shows(browser, "Unit 149 of ask done", "h1")
    assert "mkdir" in text(browser, "#result") and socket.gethostname() in text(browser, "#tiles")
    assert browser.run("return document.querySelectorAll('main img').length") == 0
    assert not (tmp_path / "made").exists()

    (tmp_path / "mended").touch()
    browser.open(served.url + "batch?name=ask")
    click(browser, f"{card(RARE)} button")
    shows(browser, "Retrying 2 units", "#toast")
    until(lambda: batch.progress()[:2] == (20, 130), "only that group has run")
    click(browser, f"{card(COMMON)} a[href^=failures]")
    click(browser, "a[rel=next]")
    shows(browser, f"{ROWS} is bad", "#units tbody tr")
    click(browser, f"#units a[href$='number={ROWS + 1}']")
    shows(browser, "raise ValueError", "#error")
    assert f"q-{ROWS + 1}" in text(browser, "#key")
    click(browser, "#actions button")
    shows(browser, "done", "h1")
    assert batch.progress()[:2] == (21, 129)

    for path, status in (
        ("unit?name=ask&number=150", 404), ("unit?name=ask&key=q-", 404), ("unit?name=ask", 400),
        ("unit?name=ask&key=%FF(", 404), ("failures?name=ask&group=none", 404),
    ):  # fmt: skip
        assert served.ask(path)[0] == status, path
    for parameter in ("number=", "group=", "number=150"):  # none of them means "all"
        assert served.ask(f"batch-retry?name=ask&{parameter}", "POST")[0] == 400, parameter
    assert batch.progress().failed == 129
    batch.delete()


@pytest.mark.long
def test_a_page_that_is_opened_later_has_the_history_and_the_retries(
    cluster: Cluster, served: Served, browser: Browser
) -> None:
    def call(number: int) -> None:
        if number == 0:
            raise raycons.RetryAfter(0.2)
        time.sleep(0.1)
        raise KeyError(number)

    batch = cluster.map("calls", call, range(5000), parallel=1)
    until(lambda: batch.progress().failed >= 60, "six seconds of work")  # which nobody has watched
    browser.open(served.url + "batch?name=calls")
    shows(browser, "RetryAfter", "#retries")
    batch.cancel()
    with Served("dashboard", "--name", cluster.name, ray=joined_head()) as later:
        data = later.data("batch.json?name=calls")
    assert any(rate for _, rate in data["failures_per_second"])
    assert {rate for _, rate in data["units_per_second"]} == {0}
    batch.delete()


@pytest.mark.long
def test_one_group_of_rows_and_one_of_items_is_retried(
    cluster: Cluster, served: Served, browser: Browser, tmp_path: Path
) -> None:
    def check(number: int) -> None:
        if not (tmp_path / "mended").exists():
            if number < 110:
                raise ValueError(f"{number} is bad")
            if number == 115:
                raise TimeoutError("no answer")

    def score(rows: dict[str, Any]) -> dict[str, Any]:
        for number in rows["id"]:
            check(number)
        return rows

    write_ids(tmp_path / "in/a.parquet", range(120))
    options = {"max_failed": 999, "attempts": 1, "batch_size": 1}
    job = cluster.map_batches("rows", score, tmp_path / "in", output=tmp_path / "out", **options)
    queue = cluster.queue("letters", attempts=2, delay=0)
    queue.put_all(range(105, 120))
    until(lambda: job.progress().finished, "the end")  # first: retries are shown for a minute
    until(lambda: (queue.work(check, timeout=0.1), queue.length().failed)[1] == 6, "six failures")
    (tmp_path / "mended").touch()

    cluster.queue("calm").put(1)
    listed = served.data("queues.json?only=retrying")["queues"]
    assert "calm" not in [each["name"] for each in listed]
    browser.open(served.url)
    shows(browser, "letters has had", "#problems")
    click(browser, "#problems a[href='queue?name=letters']")
    shows(browser, "is bad", "#retries")
    click(browser, f"{card(RARE)} a")
    shows(browser, "in one group", "#failed")
    assert "no answer" in text(browser, "#failed") and "is bad" not in text(browser, "#failed")
    click(browser, f"{card(RARE)} button")
    shows(browser, "Retrying 1 item", "#toast")
    assert queue.length().failed == 5
    queue.discard()
    cluster.queue("calm").take().done()

    browser.open(served.url + "batch?name=rows")
    shows(browser, "110 rows", card(COMMON))
    click(browser, f"{card(RARE)} button")
    shows(browser, "Retrying 1 row", "#toast")
    until(lambda: job.progress().finished and job.progress().failed == 110, "that row has run")
    click(browser, f"{card(COMMON)} a[href^=failures]")
    click(browser, "a[rel=next]")
    shows(browser, f"{ROWS} is bad", "#units tbody tr")
    browser.open(served.url + "unit?name=rows&number=0")
    shows(browser, "a.parquet", "#input")
    job.delete()
