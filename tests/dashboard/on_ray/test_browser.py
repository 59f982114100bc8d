"""The dashboard in Chromium, against a real cluster."""

import http.server
import json
import threading
import time
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import pytest

from raycons import Cluster
from raycons.dashboard.cache import FRESH_S
from raycons.dashboard.parameters import url
from tests.browser import Browser, needs_browser
from tests.dashboard.samples import MARKUP
from tests.dashboard.served import Served
from tests.features.jobs.map_batches.files import write_ids
from tests.runtime.cluster.cluster_factory import is_healthy
from tests.waiting import eventually

pytestmark = needs_browser


def text(browser: Browser, selector: str = "main") -> str:
    return browser.run(f"return document.querySelector({json.dumps(selector)})?.innerText ?? ''")


def shows(browser: Browser, wanted: str, selector: str = "main") -> None:
    """Wait until the page has updated itself."""
    eventually(lambda: wanted in text(browser, selector), within_s=60, what=f"{selector}: {wanted}")


def click(browser: Browser, selector: str) -> None:
    def has_clicked() -> bool:
        try:
            browser.click(selector)
        except HTTPError:  # it is not there yet
            return False
        return True

    eventually(has_clicked, within_s=60, what=selector)


def until(condition: Callable[[], Any], what: str) -> Any:
    return eventually(condition, within_s=60, what=what)


@pytest.mark.long
def test_find_the_failed_row_of_a_job_and_retry_it(
    cluster: Cluster, served: Served, browser: Browser, tmp_path: Path
) -> None:
    def score(batch: dict[str, Any]) -> dict[str, Any]:
        if 7 in batch["id"] and not (tmp_path / "mended").exists():
            raise ValueError("no text")
        if 30 in batch["id"]:
            time.sleep(600)  # until the job is deleted
        return batch

    write_ids(first := tmp_path / "in/a.parquet", range(30))
    write_ids(second := tmp_path / "in/b.parquet", [30])
    job = cluster.map_batches("score", score, first.parent, output=tmp_path / "out", parallel=2)
    browser.open(served.url)
    shows(browser, "score has 1 failed row", "#problems")
    click(browser, "#problems a[href='batch?name=score']")
    shows(browser, f"{first}:7", "#failures")
    shows(browser, str(second), "#units")
    assert job.output in text(browser, "#output") and "of 31 rows" in text(browser, "#tiles")
    (tmp_path / "mended").touch()
    click(browser, "form[action^=batch-retry] button")
    shows(browser, "Retrying 1 row", "#toast")
    until(lambda: not text(browser, "#failures"), "the failure is gone")
    job.delete()


def test_find_the_failed_unit_and_retry_it_and_name_the_straggler(
    cluster: Cluster, served: Served, browser: Browser, tmp_path: Path
) -> None:
    mended = tmp_path / "mended"

    def parse(path: str) -> str:
        if path == "7.pdf" and not mended.exists():
            raise ValueError("no text")
        if path == "29.pdf":
            time.sleep(600)  # until the batch is cancelled
        return path

    batch = cluster.map("parse", parse, [f"{n}.pdf" for n in range(30)], parallel=2)
    browser.open(served.url)
    shows(browser, "parse has 1 failed unit", "#problems")
    click(browser, "#problems a[href='batch?name=parse']")
    shows(browser, "unit 7: '7.pdf'", "#failures")
    click(browser, "#failures summary")
    shows(browser, 'raise ValueError("no text")', "#failures")
    mended.touch()
    click(browser, "form[action^=batch-retry] button")
    shows(browser, "Retrying 1 unit", "#toast")
    until(lambda: not text(browser, "#failures"), "the failure is gone")

    shows(browser, "29 straggler", "#units")
    until(lambda: batch.progress()[:2] == (29, 0), "the failed unit has its result")
    assert "'29.pdf'" in text(browser, "#units tbody tr")
    browser.open(served.url)
    shows(browser, "parse has a straggler: unit 29", "#problems")

    browser.open(served.url + "batch?name=parse")
    click(browser, "form[action^=batch-cancel] button")
    shows(browser, "cancelled", "h1")
    assert batch.progress().cancelled
    click(browser, "form[action^=batch-retry] button")
    shows(browser, "The job has resumed", "#toast")
    assert not batch.progress().cancelled

    click(browser, ".confirm summary")
    shows(browser, "This cannot be undone")
    assert "parse" in [each.name for each in cluster.jobs()]
    click(browser, ".confirm button")
    shows(browser, "There are no jobs")


def test_names_full_of_markup_stay_text_and_their_buttons_work(
    cluster: Cluster, served: Served, browser: Browser
) -> None:
    queue = cluster.queue(MARKUP, attempts=1)
    queue.put({"html": MARKUP})
    queue.work(lambda value: int(value["html"]), timeout=0.1)
    browser.console()
    browser.open(served.url + "queues")
    shows(browser, MARKUP, "#queues")
    click(browser, "#queues a[href^='queue?name=%3C']")
    shows(browser, "<img src=x", "#failed-items")
    click(browser, "#failed-items form[action^=queue-retry] button")
    until(lambda: queue.length().free, "the item is free again")
    click(browser, "form[action^=queue-pause] button")
    shows(browser, "paused", "h1")
    assert queue.stats().paused
    click(browser, "form[action^=queue-resume] button")
    until(lambda: not queue.stats().paused, "the queue is resumed")
    assert browser.run("return document.querySelectorAll('main img, main script').length") == 0
    assert browser.console() == []  # which would have what the content policy has blocked


def test_a_click_never_hits_the_button_that_has_replaced_its_own(
    cluster: Cluster, served: Served, browser: Browser
) -> None:
    queue = cluster.queue("clicked")
    queue.put(1)
    browser.open(served.url + "queue?name=clicked")
    shows(browser, "Pause", "#actions")
    box = browser.run("return document.querySelector('#actions button').getBoundingClientRect()")
    x, y = box["x"] + box["width"] / 2, box["y"] + box["height"] / 2
    browser.run(
        "window.sent = 0; addEventListener('submit', () => sent++);"
        f"const hit = () => document.elementFromPoint({x}, {y}).tagName;"
        "new MutationObserver(() => (window.hitAtOnce = hit()))"
        ".observe(document.getElementById('actions'), {childList: true});"
    )
    browser.click_at(x, y)
    shows(browser, "Resume", "#actions")
    assert browser.run("return hitAtOnce") != "BUTTON"
    until(lambda: browser.run("return !document.getAnimations().length"), "the button is ready")
    browser.click_at(x, y, count=2)
    assert browser.run("return sent") == 1 and queue.stats().paused
    browser.click_at(x, y)
    until(lambda: not queue.stats().paused, "the queue is resumed")
    queue.take().done()


def test_an_update_keeps_scroll_selection_focus_and_what_was_typed(
    cluster: Cluster, served: Served, browser: Browser
) -> None:
    for number in range(40):
        cluster.queue(f"scroll-{number:02}").put(number)
    browser.open(served.url + url("queues", start="scroll"))
    shows(browser, "scroll-39")
    browser.press("input[name=start]", "-typed")
    browser.run(
        "scrollTo(0, 500);"
        "getSelection().selectAllChildren(document.querySelector('a[href$=scroll-20]'));"
        "document.querySelector('a[href$=scroll-20]').focus();"
    )
    look = (
        "return [String(getSelection()), document.activeElement.innerText,"
        "Math.round(document.activeElement.getBoundingClientRect().top),"
        "document.querySelector('input').value]"
    )
    before = browser.run(look)
    assert before[:2] == ["scroll-20"] * 2 and "-typed" in before[3]
    cluster.queue("scroll-30-new").put(1)
    cluster.queue("scroll-25").take().done()
    shows(browser, "scroll-30-new")
    until(lambda: "scroll-25" not in text(browser), "the empty queue is gone")
    assert browser.run(look) == before and browser.run("return scrollY") > 0

    def asks_in_time() -> bool:
        """A busy host lengthens some intervals, so one short enough has to do."""
        times_ms = browser.run(
            "return performance.getEntriesByName(location.href, 'resource').map(e => e.startTime)"
        )
        return any((b - a) / 1000 + FRESH_S < 2 for a, b in pairwise(times_ms))

    until(asks_in_time, "an update within two seconds")


def test_a_page_of_another_origin_changes_nothing_even_with_the_token(
    cluster: Cluster, served: Served, browser: Browser
) -> None:
    queue = cluster.queue("guarded")
    ticket = queue.put(1)
    action = served.url + url("queue-discard", name="guarded", id=ticket.id, confirmed="yes")

    class OtherSite(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write(f'<form method=post action="{action}"><button>x</button>'.encode())

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), OtherSite) as other:
        threading.Thread(target=other.serve_forever, daemon=True).start()
        browser.open(f"http://127.0.0.1:{other.server_port}/")
        click(browser, "button")
        shows(browser, "the request comes from", "body")
        other.shutdown()
    assert queue.length().free == 1


def test_kill_the_leader_and_see_the_next_then_lose_the_quorum_and_get_it_back(
    cluster: Cluster, served: Served, browser: Browser
) -> None:
    before = cluster.status()
    browser.open(served.url + "consensus")
    click(browser, f"#member-{before.leader} form[action^=member-kill] button")
    shows(browser, "leader's connection dropped", "#elections")
    until(is_healthy(cluster), "the member is back")
    leader = cluster.status().leader
    assert leader != before.leader
    shows(browser, "leader", f"#member-{leader} h3")
    shows(browser, f"member {leader}", "#elections tbody tr")

    others = [id for id in before.voters if id != leader]
    for id in others:
        click(browser, f"#member-{id} form[action^=member-isolate] button")
        shows(browser, "isolated", f"#member-{id}")
    shows(browser, "The cluster has no quorum", "#banners")
    assert served.data("keys.json", lambda data: data["is_stale"])
    for id in others:
        click(browser, f"#member-{id} form[action^=member-heal] button")
        shows(browser, "Isolate", f"#actions-{id}")
    shows(browser, "serving", "#state")
    until(lambda: not text(browser, "#banners"), "the banner is gone")

    leader = until(lambda: cluster.status().leader, "a leader")
    follower = next(id for id in before.voters if id != leader)
    click(browser, f"#member-{follower} form[action^=member-lead] button")
    shows(browser, f"Member {follower} is the leader", "#toast")
