"""The report in a browser, if one and its driver are on the PATH."""

from pathlib import Path

import pytest

from raycons.lab.report import write
from tests.browser import Browser, needs_browser
from tests.lab.report.models import demo_report, wide_report
from tests.lab.report.suites import fill

pytestmark = needs_browser

PHONE, TABLET, DESK = 390, 768, 1280
# What is wider than its place, including tables; and pictures without a description.
LOOK = """
const all = (selector) => [...document.querySelectorAll(selector)];
const right = (e) => e.getBoundingClientRect().right;
const isWide = (e) => e.ownerSVGElement
  ? right(e) > right(e.ownerSVGElement) + 1
  : right(e) > innerWidth + 1 || e.scrollWidth > e.clientWidth + 1;
return {
  width: innerWidth,
  background: getComputedStyle(document.body).backgroundColor,
  wide: all("body *").filter(isWide).map((e) => e.outerHTML.slice(0, 80)),
  unnamed: all("svg, img").filter((e) => !e.ariaHidden && !e.ariaLabel && !e.alt).length,
  pictures: all("figure > svg").map((e) => e.clientHeight),
}"""
# Keeps what the keyboard comes to, and whether that is seen; gives what it should come to.
FOLLOW = """
window.reached = [];
document.addEventListener("focusin", ({ target }) => {
  const { outlineStyle, outlineWidth } = getComputedStyle(target);
  const box = target.getBoundingClientRect();
  const isSeen = outlineStyle !== "none" && parseFloat(outlineWidth) >= 2 &&
    box.width && box.right > 0 && box.bottom > 0 && box.top < innerHeight;
  reached.push([target.outerHTML.slice(0, 80), Boolean(isSeen)]);
});
return [...document.querySelectorAll("a, summary, button, input, select, [tabindex='0']")]
  .filter((e) => e.checkVisibility()).map((e) => e.outerHTML.slice(0, 80));
"""
DESKTOP = """
const all = (selector) => [...document.querySelectorAll(selector)];
all("details").forEach((e) => e.open = true);
return {
  tables: all("table").map((e) => getComputedStyle(e).display),
  figures: all("#highlights figure").map((e) =>
    [e.querySelector("h3").textContent, e.getBoundingClientRect().bottom <= innerHeight]),
  loaded: all("img").map((e) => e.naturalWidth > 0),
  warnings: all(".problems").map((e) => e.textContent.split(":")[0]),
  notes: all(".caveat").map((e) => e.textContent),
}"""


@pytest.mark.usefixtures("processes")
def test_a_desktop_shows_whole_tables_and_both_charts_without_scrolling(tmp_path: Path) -> None:
    with Browser(tmp_path) as browser:
        browser.show_as(DESK, "light", height=800)
        for page in wide_report(tmp_path / "wide"), demo_report(tmp_path / "demo"):
            browser.open(page)
            seen = browser.run(DESKTOP)
            assert set(seen["tables"]) == {"table"}
            assert browser.run(LOOK)["wide"] == []
    assert seen["figures"] == [
        ["Median latency against throughput", True],
        ["Median failover after a kill or a pause", True],
        ["One election", False],
    ]
    assert seen["loaded"] == [True]
    assert seen["warnings"] == []
    assert "processes shared 2 cores" in seen["notes"][0]


@pytest.mark.long
@pytest.mark.usefixtures("processes")
def test_a_report_is_whole_on_phone_and_desk_in_the_dark_and_by_keyboard(tmp_path: Path) -> None:
    directory = tmp_path / "a_directory_with_a_name_that_is_much_longer_than_a_phone_is_wide"
    fill(directory)
    report = write(directory, directory, tmp_path / "report.html")
    with Browser(tmp_path) as browser:
        colours = set()
        for width, scheme in ((PHONE, "light"), (TABLET, "light"), (DESK, "dark")):
            browser.show_as(width, scheme)
            browser.open(report.page)
            seen = browser.run(LOOK)
            assert seen["width"] == width
            assert seen["wide"] == []
            assert seen["unnamed"] == 0
            assert len(seen["pictures"]) > 15
            assert min(seen["pictures"]) > 80
            colours.add(seen["background"])
        assert len(colours) == 2

        wanted = browser.run(FOLLOW)
        assert len(wanted) > 20
        browser.tab(len(wanted))
        assert browser.run("return reached") == [[element, True] for element in wanted]
        # Without a network, the start page of the browser itself logs a notice.
        assert [line for line in browser.console() if not line.startswith("chrome://")] == []

        # That it would see an error and a request, it proves last.
        bad = tmp_path / "bad.html"
        address = "http://127.0.0.1:9/x.png"
        bad.write_text(f"<img src='{address}'><script>console.error('planted')</script>")
        browser.open(bad)
        assert any("planted" in line for line in browser.console())
        assert set(browser.close()) == {address}
