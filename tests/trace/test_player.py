"""The animation in a browser, if one and its driver are on the PATH."""

import json
import time
from pathlib import Path

import numpy as np
import pytest

from raycons.lab import Experiment
from raycons.trace import Event, Kind, Trace, simulate
from tests.browser import Browser, needs_browser

pytestmark = needs_browser
# As JupyterLab shows what a saved notebook holds: scripts do not run when they come as text, so it
# makes each anew. Twice, for one output can be seen in two places.
NOTEBOOK = """<!doctype html><meta charset="utf-8"><main></main><script>
const saved = {html};
for (const _ of [1, 2]) {{
  const output = document.createElement("section");
  output.innerHTML = saved;
  document.querySelector("main").append(output);
  for (const old of output.querySelectorAll("script")) {{
    const script = document.createElement("script");
    script.textContent = old.textContent;
    old.replaceWith(script);
  }}
}}
</script>"""
ENTRIES = """return [...document.querySelector(".entries tbody").rows]
  .map((row) => [...row.querySelectorAll(".committed")].map((cell) => cell.textContent))"""
RIGHT, END, SPACE = "\ue014", "\ue010", " "


def place(browser: Browser) -> float:
    return float(browser.run("return document.querySelector('.raycons-trace').player.place"))


@pytest.mark.usefixtures("processes")
def test_play_pause_and_scrub(tmp_path: Path) -> None:
    html = simulate([(1.0, "crash", "leader")], seed=7)._repr_html_()
    page = tmp_path / "notebook.html"
    page.write_text(NOTEBOOK.format(html=json.dumps(html).replace("</", "<\\/")))
    with Browser(tmp_path) as browser:
        browser.open(page)
        assert browser.run("return document.querySelectorAll('.play').length") == 2

        browser.click(".play")
        time.sleep(0.3)
        browser.click(".play")
        paused = place(browser)
        assert 0 < paused < 1
        time.sleep(0.1)
        assert place(browser) == paused

        browser.press(".play", SPACE)
        time.sleep(0.3)
        browser.press(".play", SPACE)
        assert place(browser) > paused

        browser.click(".scrub")  # in its middle
        assert place(browser) == pytest.approx(0.5, abs=0.01)
        told = browser.run("return document.querySelector('.log').innerText")
        browser.press(".scrub", RIGHT)  # to the next event
        assert browser.run("return document.querySelector('.log').innerText") != told
        before = browser.run(ENTRIES)
        browser.press(".scrub", END)
        assert browser.run(ENTRIES) != before
        assert sorted(terms[-1] for terms in browser.run(ENTRIES)) == ["1", "2", "2"]
        assert place(browser) == 1
        told = browser.run("return document.querySelector('.ring').ariaLabel")
        assert "leader 2" in told
        assert "down" in told

        browser.click(".back")
        assert 0.5 < place(browser) < 1

        tag = '<a title="x">'  # names and roles of a trace are whatever its maker calls them
        strange = Trace([Event(at_s, tag, Kind.ROLE, tag, term=tag) for at_s in (0.0, 1.0)])
        strange.save(page)
        browser.open(page)
        assert tag in browser.run("return document.querySelector('.ring').textContent")
        assert browser.run("return document.querySelector('a')") is None
        # Without a network, the start page of the browser itself logs a notice.
        assert [line for line in browser.console() if not line.startswith("chrome://")] == []
        assert browser.close() == []


PRESS = """const key = (key, shiftKey = false) => document.activeElement.dispatchEvent(
  new KeyboardEvent("keydown", { key, shiftKey, bubbles: true }));
const { player } = document.querySelector(".raycons-trace");"""
# Steps from the first fault to the end. At each step: the new lines, and the labels that overlap.
WALK = """key("ArrowRight", true);
const [told, clashes] = [[], []];
while (player.place < 1) {
  told.push(...[...document.querySelectorAll(".log .current span")].map((it) => it.textContent));
  const texts = [...document.querySelectorAll(".ring text:not(.in)")];
  const boxes = texts.map((text) => text.getBBox());
  boxes.forEach((a, n) => boxes.slice(0, n).forEach((b, m) => {
    const apart = a.x >= b.x + b.width || b.x >= a.x + a.width || Math.abs(a.y - b.y) > 12;
    if (!apart) clashes.push([texts[n].textContent, texts[m].textContent]);
  }));
  told.push(...texts.map((text) => `ring: ${text.textContent}`));
  key("ArrowRight");
}
return [told, clashes, player.clock.textContent]"""


@pytest.mark.usefixtures("processes")
def test_the_pages_of_an_experiment_and_of_its_trace(tmp_path: Path) -> None:
    x = Experiment(rtt_ms=20, replicas=5, seed=6)
    x.run(0.1)
    x.kill(x.leader)
    x.run(0.15)
    trace, page = x.trace()[np.float64(0.05) :], tmp_path / "page.html"
    trace.save(page)
    with Browser(tmp_path) as browser:
        browser.show_as(375, "dark")
        browser.open(page)
        told, clashes, clock = browser.run(PRESS + WALK)
        assert (clashes, clock) == ([], "0.2500 s")
        for event in trace[0.101:0.249].events:
            if event.kind is Kind.RECEIVED and "vote" in event.text:
                assert f"{event.actor} receives from {event.peer}: {event.text}" in told
                assert f"ring: {event.text}" in told
        assert browser.run("return document.documentElement.scrollWidth") <= 375

        x.save(page)
        browser.open(page)
        image = "const it = document.querySelector('img');"
        assert browser.run(f"{image} return it.width / it.naturalWidth") > 0.85
        dark = browser.screenshot("img")
        browser.show_as(375, "light")
        assert browser.screenshot("img") != dark
