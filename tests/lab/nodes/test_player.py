"""Stepping through a counterexample in a browser, if one and its driver are on the PATH."""

import json
import re
from itertools import pairwise

import pytest

from raycons.lab import Node, Scenario, check
from raycons.trace import simulate
from tests.browser import Browser, needs_browser
from tests.lab.nodes.bugs import buggy
from tests.lab.nodes.test_check import Forgetful, Server, shortest
from tests.trace.test_player import END, NOTEBOOK, RIGHT

pytestmark = needs_browser
LEFT = "\ue012"
MARKUP = """</script></pre></title><a onclick="x">'&amp;<!--"""
EACH_STEP = """const root = document.querySelector(".raycons-steps");
return root.player.stops().map(() => {
  const fields = root.querySelector(".fields");
  const hidden = fields.scrollHeight - fields.clientHeight;
  const seen = [root.offsetHeight + hidden, root.querySelector(".step").innerText];
  root.querySelector(".next").click();
  return seen;
})"""
PLAY = """const root = document.querySelector(".raycons-steps");
root.querySelector("select").value = 4;
root.querySelector(".play").click();
return new Promise((done) => setInterval(() => root.player.isPlaying || done(), 20))"""
PRESS_RIGHT = """document.activeElement.dispatchEvent(
  new KeyboardEvent("keydown", { key: "ArrowRight", bubbles: true }));"""
EDGES = """return [...document.querySelectorAll("{}")]
  .map((it) => it.getBoundingClientRect()).map((it) => [it.left, it.right])"""


@pytest.fixture
def browser(processes, tmp_path):
    with Browser(tmp_path) as browser:
        browser.show_as(1000, "light", height=720)
        yield browser
        assert [line for line in browser.console() if not line.startswith("chrome://")] == []
        assert browser.close() == []


def texts(browser, selector):
    elements = f"[...document.querySelectorAll('{selector}')]"
    return browser.run(f"return {elements}.map((it) => it.innerText ?? it.textContent)")


def positions(browser):
    return [int(text.split()[1]) for text in texts(browser, ".raycons-steps output")]


def test_figure_8_fits_one_screen(browser, tmp_path):
    protocol = buggy("figure 8")
    results = (check(protocol, first_seed=seed, seeds=10) for seed in range(0, 1000, 10))
    found = next(found for result in results for found in result.violations)
    found.save(tmp_path / "found.html")
    browser.open(tmp_path / "found.html")
    heights, steps = zip(*browser.run(EACH_STEP), strict=True)
    assert max(heights) < 700
    assert [it.splitlines()[0] for it in steps[1:]] == re.findall(r"(?m)^ *(\d+\. .*)", str(found))
    assert "".join(steps).count("(lost)") == len(texts(browser, ".lanes .lost")) > 0

    nodes = found.replay().nodes
    assert texts(browser, "thead th")[1:] == list(nodes)
    assert "\t".join(["term", *(str(it.term) for it in nodes.values())]) in texts(browser, "tr")
    assert len(texts(browser, ".ring")) == 2
    for number in 2, 1:
        browser.click(f".marks li:nth-child({number}) button")
        member, value = re.fullmatch(r"(m\d) decides \d+: (.*)", *texts(browser, "mark")).groups()
        assert f"{member} decided {value}" in found.explanation
        assert "commit" in texts(browser, "tr:has(.changed ins) th")

    table = texts(browser, "tr")
    browser.press(".player", LEFT)
    assert texts(browser, "tr") != table and not texts(browser, "mark")
    browser.press(".player", RIGHT)
    assert texts(browser, "tr") == table

    browser.show_as(360, "dark")
    browser.open(tmp_path / "found.html")
    browser.run(PRESS_RIGHT * 3)  # without a click
    assert positions(browser) == [3]
    assert browser.run("return document.documentElement.scrollWidth") <= 360
    numbers = browser.run(EDGES.format(".number"))
    assert all(a[1] + 2 < b[0] for a, b in pairwise(numbers))
    [pane], [name, *_] = browser.run(EDGES.format(".fields")), browser.run(EDGES.format("tbody th"))
    changed, *_ = browser.run(EDGES.format(".changed"))
    assert pane[0] <= name[0] < name[1] <= changed[0] + 1 < changed[1] <= pane[1] + 1


@pytest.mark.long
def test_a_notebook_with_several_players_and_without_scripts(browser, tmp_path):
    page, result = tmp_path / "notebook.html", check(Forgetful, seeds=3)
    outputs = result, simulate([(1.0, "crash", "leader")]), Scenario(Server)
    html = "".join(output._repr_html_() for output in outputs)
    page.write_text(NOTEBOOK.format(html=json.dumps(html).replace("</", "<\\/")))
    browser.open(page)
    assert len(texts(browser, ".play")) == 6
    browser.run(PLAY)
    browser.click(".back")
    browser.click("section + section .next")
    assert positions(browser) == [2, 0, 1, 0]
    assert texts(browser, "del") == texts(browser, "ins") == ["'x': 'a'"]

    found = result.violations[0]
    for stripped in "script", "script|style":
        page.write_text(re.sub(rf"(?s)<({stripped})>.*?</\1>", "", result._repr_html_()))
        browser.open(page)
        [visible] = texts(browser, "body")
        assert found.explanation in visible and found.program in visible
        assert "values: {'x': 'a'} -> {}" in visible and "Step 3: m1 replies None" in visible
        assert browser.run("return document.querySelector('img').naturalWidth") > 0
        assert not texts(browser, "button")


class Marked(Node):
    def on_start(self):
        setattr(self, MARKUP, [MARKUP, MARKUP, MARKUP])
        self.send(self.peers, "text", text=MARKUP)

    def on_text(self, sender, text):
        print(text)  # noqa: T201
        getattr(self, MARKUP)[1] = "<a>"
        self.decide("same", text)
        self.decide(text, self.name)


def test_markup_in_values_stays_text(browser, tmp_path):
    shortest(Marked, seeds=1).save(tmp_path / "found.html")
    browser.open(tmp_path / "found.html")
    for key in LEFT, RIGHT, END:
        browser.press(".scrub", key)
        assert not texts(browser, "a")
        for part in "pre", ".marks", ".step", "td", ".delivered title":
            assert repr(MARKUP) in texts(browser, part)[0], part
    assert texts(browser, "tbody th") == [MARKUP] and positions(browser) == [2]
