"""The pages, as functions of their documents."""

import json
import re
from html.parser import HTMLParser
from typing import Any

import msgspec
import pytest

from raycons.dashboard import attention, pages
from raycons.dashboard import documents as doc
from raycons.dashboard.actions import ACTIONS
from raycons.dashboard.outgoing import Outgoing
from raycons.dashboard.parameters import Query
from tests.dashboard.samples import MARKUP, empty, full, page
from tests.docs.pages import read

VIEWS = [*full()]


class Parsed(HTMLParser):
    def __init__(self, view: str, shown: doc.Page[Any], name: str = "mail") -> None:
        super().__init__()
        self.tags: list[tuple[str, dict[str, Any]]] = []
        self.text = ""
        html = pages.as_html(view, shown, {"name": name, "prefix": name, "start": name})
        self.feed(html.encode().decode())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append((tag, dict(attrs)))

    def handle_data(self, data: str) -> None:
        self.text += data

    def structure(self) -> list[tuple[str, list[str]]]:
        return [(tag, [*attributes]) for tag, attributes in self.tags]

    def actions(self) -> list[str]:
        return [each["action"] for _, each in self.tags if each.get("method") == "post"]


@pytest.mark.slow
@pytest.mark.parametrize("view", VIEWS)
def test_markup_in_names_values_and_errors_stays_text(view: str) -> None:
    plain = Parsed(view, page(full()[view]))
    marked = Parsed(view, page(full(MARKUP + "\udce9\u202e")[view]), MARKUP)
    assert marked.structure() == plain.structure()
    assert MARKUP + r"\udce9\u202e" in marked.text


@pytest.mark.slow
@pytest.mark.parametrize("view", VIEWS)
def test_a_page_is_a_function_of_its_json(view: str) -> None:
    shown = page(full("é")[view])
    loaded = msgspec.convert(json.loads(pages.as_json(shown)), doc.Page[type(shown.data)])
    assert pages.as_json(loaded.cluster) == pages.as_json(shown.cluster)
    assert Parsed(view, loaded).text == Parsed(view, shown).text


@pytest.mark.slow
@pytest.mark.parametrize("view", VIEWS)
def test_links_are_relative_and_nothing_is_inline(view: str) -> None:
    for tag, attributes in Parsed(view, page(full()[view])).tags:
        assert tag != "style" and not any(re.match("style|on", name) for name in attributes)
        for link in filter(None, map(attributes.get, ("href", "src", "action"))):
            assert re.match(r"\./$|#|[a-z.-]+(\?|$)", link)


@pytest.mark.slow
@pytest.mark.parametrize("view", VIEWS)
def test_no_text_or_link_has_a_password_and_each_button_keeps_its_subject(view: str) -> None:
    outgoing, text = Outgoing(), " smtp://ada@example.org:hunter2@mail"
    exact = page(full(text)[view], error=text)
    sent, query = outgoing.document(exact), outgoing.query(Query(name=text, prefix=text))
    assert "hunter2" not in pages.as_json(sent) + pages.as_html(view, sent, query)
    before, after = (
        [Query.parse(each.partition("?")[2]) for each in Parsed(view, shown).actions()]
        for shown in (exact, sent)
    )
    assert [*map(outgoing.resolve, after)] == before


def test_names_that_differ_only_in_their_passwords_stay_apart() -> None:
    outgoing, names = Outgoing(), Query(a="redis://:one@cache", b="redis://:two@cache")
    assert outgoing.resolve(outgoing.query(names)) == names


def test_a_button_names_its_subject_exactly() -> None:
    name = f"embed{MARKUP}\udce9+%20"
    shown = Parsed("batch", page(full(name.removeprefix("embed"))["batch"]))
    assert {Query.parse(each.partition("?")[2])["name"] for each in shown.actions()} == {name}


@pytest.mark.slow
def test_each_button_has_its_action_and_a_read_only_page_has_none() -> None:
    buttons = {
        each.partition("?")[0]
        for view in VIEWS
        for each in Parsed(view, page(full()[view])).actions()
    }
    assert buttons == ACTIONS.keys() - {"queue-resume", "member-heal"}  # of other states
    assert not any(Parsed(view, page(full()[view], read_only=True)).actions() for view in VIEWS)


@pytest.mark.parametrize("view", [*empty()])
def test_an_empty_view_shows_a_line_of_python(view: str) -> None:
    html = pages.as_html(view, page(empty()[view]), {})
    lines = re.findall(r"<pre>(.*?)</pre>", html)
    assert lines
    for line in lines:
        compile(line.replace("&#34;", '"').replace("&#39;", "'"), view, "exec")


@pytest.mark.parametrize("view", VIEWS)
def test_without_a_quorum_a_view_says_so_and_shows_what_it_has(view: str) -> None:
    assert "has no quorum" in Parsed(view, page(None, "no quorum")).text
    old = Parsed(view, page(full()[view], "stopped", age_s=70.0)).text
    assert "is stopped" in old and "as of 1 min 10 s ago" in old


def test_the_manual_has_each_view_and_each_action() -> None:
    manual = read("docs/guides/dashboard.md")
    assert all(f"`{view}.json`" in manual for view in VIEWS)
    assert all(f"`{action}`" in manual for action in ACTIONS)


def test_a_queue_needs_attention_when_it_has_been_idle_and_is_not_paused() -> None:
    queues = [
        doc.QueueRow(name="busy", free=9, taken=1, oldest_s=900.0),
        doc.QueueRow(name="between two items", free=9, idle_s=0.1),
        doc.QueueRow(name="paused", free=9, idle_s=900.0, paused=True),
        doc.QueueRow(name="forgotten", free=9, idle_s=900.0),
    ]
    assert [each.subject for each in attention.of_idle_queues(queues)] == ["forgotten"]


def test_an_archive_needs_attention_when_it_lags() -> None:
    assert attention.of_archive("serving", 1.5, 600, "") == []
    (slow,) = attention.of_archive("serving", 45, 600, "access denied")
    assert slow.text == "The archive is 45 s behind, and writes stop at 10 min: access denied"
    (stopped,) = attention.of_archive("serving", 700, 600, "")
    assert (slow.level, stopped.level) == ("warning", "error")


def test_many_problems_of_a_kind_end_in_a_link_to_the_rest() -> None:
    found = attention.of_failed_queues(doc.QueueRow(name=str(n), failed=1) for n in range(9))
    assert (len(found), found[-1].url) == (6, "queues?only=failed")


def test_stragglers_do_not_push_failures_off_the_overview() -> None:
    slow = [doc.BatchRow(name=str(n), state="running", total=9, straggler="1") for n in range(9)]
    failed = doc.BatchRow(name="z", state="finished", total=1, failed=1)
    assert attention.of_batches([*slow, failed])[0].subject == "z"


def test_all_is_well_only_if_all_was_read() -> None:
    overview = empty()["overview"]
    unread = msgspec.structs.replace(overview, unread_batches=7)
    shown = page(overview), page(unread), page(overview, error="it timed out")
    assert ["Nothing needs" in Parsed("overview", each).text for each in shown] == [
        True,
        False,
        False,
    ]


def test_the_overview_names_the_error_of_attempts_that_are_tried_again() -> None:
    text = Parsed("overview", page(full()["overview"])).text
    assert text.count("has had 412 retries in the last minute, most often: RetryAfter") == 2


@pytest.mark.parametrize(
    ("members", "hosts", "words"),
    [
        (1, 0, "no host but 1 member"),
        (2, 1, "1 host or 2 members"),
        (0, 0, "no host"),
        (-1, -1, "\N{EN DASH}"),
    ],
)
def test_what_a_cluster_may_lose_begins_with_hosts_as_on_the_command_line(
    members: int, hosts: int, words: str
) -> None:
    data = msgspec.structs.replace(full()["consensus"], tolerates=members, tolerates_hosts=hosts)
    text = " ".join(Parsed("consensus", page(data)).text.split())
    assert f"Can lose{words} replica 3" in text  # the note that follows


def test_paxos_has_ballots() -> None:
    data = msgspec.structs.replace(full()["consensus"], protocol="multipaxos", term=7 << 32 | 3)
    text = Parsed("consensus", page(data)).text
    assert "Ballot7.3" in text and "term" not in text.lower()


@pytest.mark.parametrize("failed", [0, 1])
def test_a_finished_job_says_whether_it_has_failures(failed: int) -> None:
    row = doc.BatchRow(name="a", state="finished", total=2, done=2 - failed, failed=failed)
    text = Parsed("batches", page(doc.Batches(batches=[row], next=None))).text
    assert ("finished with failures" in text) == bool(failed)


def test_no_view_calls_a_job_a_batch() -> None:
    for view, data in full().items():
        assert "batch" not in Parsed(view, page(data)).text.lower(), view


def test_failures_have_a_line_of_their_own() -> None:
    def described(done: doc.Series, failed: doc.Series) -> str:
        data = msgspec.structs.replace(
            full()["batch"], units_per_second=done, failures_per_second=failed
        )
        return next(
            it["aria-label"] for _, it in Parsed("batch", page(data)).tags if "viewbox" in it
        )

    none, some = [(-600.0, 0.0), (0.0, 0.0)], [(-600.0, 5.0), (0.0, 5.0)]
    assert "minutes from now. done: from 0 at -10 to 0 at 0; failed: from 5" in described(
        none, some
    )
    assert "failed:" not in described(some, none)
