"""Each view fits a phone, and its controls can be reached by keyboard; in Chromium, without Ray."""

from pathlib import Path

import pytest

from raycons.dashboard import pages
from tests.browser import Browser, needs_browser
from tests.dashboard.samples import full, page
from tests.lab.report.test_browser import FOLLOW

pytestmark = needs_browser

TOO_WIDE = """
document.querySelectorAll("details").forEach((each) => (each.open = true));
return [...document.querySelectorAll("main *")]
  .filter((each) => each.getBoundingClientRect().right > innerWidth + 1 && !each.closest("thead"))
  .map((each) => each.outerHTML.slice(0, 80));
"""


@pytest.mark.long
@pytest.mark.usefixtures("processes")
def test_no_view_is_wider_than_its_window_and_the_keyboard_reaches_all(tmp_path: Path) -> None:
    (tmp_path / "style.css").write_text(pages.asset("style.css"))
    with Browser(tmp_path) as browser:
        for view, data in full("-a_very_long_name" * 8).items():
            file = tmp_path / f"{view}.html"
            file.write_text(pages.as_html(view, page(data), {"name": "n" * 200}))
            browser.show_as(400, "dark")
            browser.open(file)
            controls = browser.run(FOLLOW)
            browser.tab(len(controls))
            assert browser.run("return reached") == [[each, True] for each in controls], view
            for width in (400, 960, 1200):
                browser.show_as(width, "light")
                assert browser.run(TOO_WIDE) == [], (view, width)
