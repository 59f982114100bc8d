"""A violation as text and as a picture."""

import re
from itertools import pairwise
from pathlib import Path
from xml.etree import ElementTree

import pytest

from raycons.errors import BadArgument
from raycons.verify import Operation, Violation, check
from raycons.verify.explanation import explain
from raycons.verify.models import Counter, KeyValue, Model, Sessions
from raycons.verify.picture import MARGIN, draw, svg
from tests.browser import Browser, needs_browser
from tests.verify.histories import op
from tests.verify.test_causes import GrowingSet

SVG = "{http://www.w3.org/2000/svg}"
BARS = f".//{SVG}g/{SVG}rect"
MS = 1_000_000


def found(ops: list[Operation]) -> Violation:
    shown = check(ops).violation
    assert shown is not None
    return shown


@pytest.fixture
def lost_write() -> Violation:
    """An unknown write that was seen, and then not."""
    return found(
        [
            op(0, "put", 0, None, "<1>"),
            op(1, "get", 2 * MS, 3 * MS, out="<1>"),
            op(2, "get", 5 * MS, 9 * MS, out=None),
            op(3, "get", 4 * MS, 9 * MS, out="<1>"),
        ]
    )


def test_the_story(lost_write: Violation) -> None:
    lines = explain(lost_write)
    assert lines[0] == "x: no order of its 4 operations explains client 2's `get: absent`"
    assert ['put "<1>": unknown' in line for line in lines[3:6]] == [True, False, False]
    assert lines[3].endswith(">")
    assert lines[5].endswith("<- impossible")
    assert lines[-3].endswith('not possible where the state is "<1>"')
    assert lines[-1] == 'It was called after client 1\'s `get: "<1>"` had returned.'


def test_the_picture(lost_write: Violation) -> None:
    root = ElementTree.fromstring(svg(lost_write))
    bars = root.findall(BARS)
    assert [bar.get("class") for bar in bars] == ["open", "bar", "impossible"]
    spans = [(float(bar.get("x") or 0), float(bar.get("width") or 0)) for bar in bars]
    width = float(root.get("width") or 0)
    assert spans[0][0] + spans[0][1] == width - MARGIN  # open to the right
    assert spans[1][0] + spans[1][1] < spans[2][0]
    texts = [text.text for text in root.iter(f"{SVG}text")]
    assert 'client 0: put "<1>": unknown (from 0.000 ms)' in texts


def test_the_picture_needs_nothing_from_elsewhere(lost_write: Violation, tmp_path: Path) -> None:
    for name in ("a.svg", "a.html"):
        draw(lost_write, tmp_path / name)
        text = (tmp_path / name).read_text().replace("http://www.w3.org/2000/svg", "")
        assert "http" not in text
        assert "url(" not in text
        assert "<script" not in text
    assert "no order of its" in (tmp_path / "a.html").read_text()
    with pytest.raises(BadArgument, match=r"\.pdf or \.html"):
        draw(lost_write, tmp_path / "a.gif")


def test_strange_names_and_long_values_are_shown_in_short() -> None:
    shown = found(
        [op(0, "put", 0, 1, "y" * 5000, key="a\x00\n<&"), op(0, "get", 2, 3, key="a\x00\n<&")]
    )
    assert shown.key == "a\\x00\\n<&"
    assert max(map(len, explain(shown))) < 200
    ElementTree.fromstring(svg(shown))


RECORD = {"name": "ann", "address": "1 Long Street " * 9, "balance": 100, "zone": "Europe" * 9}
CLOSE = [  # nanoseconds apart, and an hour after the first
    op(0, "put", 0, 1, RECORD),
    op(0, "put", 3_600_000 * MS, 3_600_000 * MS + 1, RECORD | {"balance": 250}),
    op(0, "get", 3_600_000 * MS + 2, 3_600_000 * MS + 3, out=RECORD),
]


@pytest.mark.parametrize("model", [KeyValue(), Sessions()])
def test_the_difference_of_long_values_is_visible(model: Model) -> None:
    shown = check(CLOSE, model).violation
    assert shown is not None
    balances = [re.findall(r'"balance":(\d+)', shown.told(it)) for it in shown.operations]
    assert balances == [["100"], ["250"], ["100"]]
    assert '"balance":250' in shown.dead_ends[0].reason
    assert max(map(len, shown.labels)) < 80


def test_a_long_state_of_your_own_model_shows_where_a_response_differs() -> None:
    members = [f"member-{n:02}" for n in range(40)]
    ops = [op(0, "add", 2 * n, 2 * n + 1, it) for n, it in enumerate(members)]
    read = op(1, "list", 100, 101, out=members[:20] + members[21:])
    shown = check([*ops, read], GrowingSet()).violation
    assert shown is not None
    assert '19","member-21' in shown.told(read)
    assert '19","member-20' in shown.dead_ends[0].reason


def test_close_operations_overlap_neither_in_their_labels_nor_in_their_bars() -> None:
    shown = found(CLOSE)
    root = ElementTree.fromstring(svg(shown))
    lines = sorted(float(text.attrib["y"]) for text in root.iter(f"{SVG}text"))
    assert all(b - a > 15 for a, b in pairwise(lines))
    bars = [(float(it.attrib["x"]), float(it.attrib["width"])) for it in root.findall(BARS)]
    assert all(x + width + 20 < following for (x, width), (following, _) in pairwise(bars))
    rows = explain(shown)[3:6]
    assert all(a.rindex("|") < b.index("|") for a, b in pairwise(rows))


@needs_browser
@pytest.mark.usefixtures("processes")
def test_the_page_fits_a_phone_and_has_a_dark_mode(tmp_path: Path) -> None:
    draw(found(CLOSE), tmp_path / "a.html")
    with Browser(tmp_path) as browser:
        for scheme, background in ("light", "rgb(251, 251, 250)"), ("dark", "rgb(18, 21, 27)"):
            browser.show_as(360, scheme)
            browser.open(tmp_path / "a.html")
            assert browser.run("return document.documentElement.scrollWidth") <= 360
            assert (
                browser.run("return getComputedStyle(document.body).backgroundColor") == background
            )


def test_several_keys_are_shown_separately() -> None:
    class Shared(Counter):
        def partition(self, op: Operation) -> object:
            return None

    ops = [op(0, "add", 0, 1, 1, key="a"), op(0, "get", 2, 3, out=0, key="b")]
    shown = check(ops, Shared()).violation
    assert shown is not None
    assert shown.key == "a, b"
    assert any("b get: 0" in line for line in explain(shown))


def test_a_cut_history_says_so() -> None:
    ops = [op(0, "put", 10 * n, 10 * n + 1, f"v{n}") for n in range(200)]
    shown = found([*ops, op(1, "get", 5000, 5001, out="v7")])
    assert shown.is_cut
    assert shown.start == '"v6"'
    assert [it.value for it in shown.operations] == ["v7", "v8", "v198", "v199", None]
    assert any(line.endswith("189 more changes") for line in explain(shown))
