"""Makes the pictures of the README: `python -m tests.dashboard.pictures FOLDER`."""

from __future__ import annotations

import sys
import time
from pathlib import Path

from tests.browser import Browser
from tests.cli.sandbox import Sandbox
from tests.dashboard.served import Served

WATCHED_S = 45  # fills the charts
CHART = "figure:has(.moment)"  # the writes around a kill of the leader


def main(folder: Path) -> None:
    folder.mkdir(exist_ok=True)
    sandbox = Sandbox()
    try:
        report = sandbox.root / "report.html"
        sandbox.run("demo", "--report", str(report), timeout_s=600).check_returncode()
        with Browser(sandbox.root) as browser:
            browser.show_as(1120, "light", scale=2)
            browser.open(report)
            (folder / "failover.png").write_bytes(browser.screenshot(CHART))
            with Served("demo", "--dashboard", environment=sandbox.environment) as served:
                browser.show_as(1240, "light", height=740, scale=1.5)
                served.data("overview.json", lambda data: len(data["problems"]) >= 3)
                browser.open(served.url)
                time.sleep(WATCHED_S)
                (folder / "dashboard.png").write_bytes(browser.screenshot())
    finally:
        sandbox.close()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
