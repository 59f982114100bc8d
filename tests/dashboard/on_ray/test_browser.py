"""The dashboard in Chromium, against a real cluster."""

from __future__ import annotations

import http.server
import json
import threading
from collections.abc import Callable
from typing import Any
from urllib.error import HTTPError

from raycons import Cluster
from raycons.dashboard.formatting import url
from tests.browser import Browser, needs_browser
from tests.cluster.cluster_factory import is_healthy
from tests.dashboard.served import Served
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
    shows(browser, "serving", "#state")
    assert not text(browser, "#banners")

    follower = next(
        id for id in before.voters if id != until(lambda: cluster.status().leader, "a leader")
    )
    click(browser, f"#member-{follower} form[action^=member-lead] button")
    shows(browser, f"Member {follower} leads", "#toast")
