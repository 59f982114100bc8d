"""Makes the pictures of the manual: `python -m tests.dashboard.pictures FOLDER [NAME]`."""

import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

from tests.browser import Browser
from tests.cli.sandbox import Sandbox
from tests.dashboard.served import Served
from tests.docs.first_job import blocks

WATCHED_S = 48  # fills the charts
FAULTS = 'fault = ["kill", "pause", "partition", "transfer"]\nclients = 1\nrounds = 1\ntrials = 7'
CHART = "figure:has(svg[aria-label^='Failover time by phase'])"


def election(sandbox: Sandbox, _: Browser) -> bytes:
    """The picture that the README's first program saves."""
    command = [sys.executable, "-c", blocks("README.md", "python")[0]]
    subprocess.run(command, cwd=sandbox.root, env=sandbox.environment, check=True, timeout=300)
    return (sandbox.root / "election.svg").read_bytes()


def report(sandbox: Sandbox, browser: Browser) -> bytes:
    """The first screen of the page that `make demo` writes."""
    page = sandbox.root / "demo.html"
    sandbox.run("demo", "--compare", "--report", str(page), timeout_s=900).check_returncode()
    browser.show_as(1280, "light", scale=1.5)
    browser.open(page)
    return browser.screenshot()


def failover(sandbox: Sandbox, browser: Browser) -> bytes:
    """A chart of the benchmarks' report."""
    results, grid = sandbox.root / "results", sandbox.root / "grid.toml"
    grid.write_text(FAULTS)
    for arguments in (("bench", "suite", "--grid", str(grid), "--out"), ("report",)):
        sandbox.run(*arguments, str(results), timeout_s=900).check_returncode()
    browser.show_as(1120, "light", height=2000, scale=1.5)
    browser.open(results / "report.html")
    browser.run("document.querySelectorAll('figure p:has(a)').forEach(link => link.remove())")
    browser.run(f"document.querySelector({CHART!r}).scrollIntoView()")
    return browser.screenshot(CHART)


def dashboard(sandbox: Sandbox, browser: Browser) -> bytes:
    """The overview of the demo."""
    with Served("demo", "--dashboard", environment=sandbox.environment) as served:
        browser.show_as(1240, "light", height=880, scale=1.5)
        browser.open(served.url)
        time.sleep(WATCHED_S)
        return browser.screenshot()


PICTURES = {
    "election.svg": election,
    "report.png": report,
    "failover.png": failover,
    "dashboard.png": dashboard,
}


def main(folder: Path, *names: str) -> None:
    """Make the pictures with these file names; all, if none is named."""
    folder.mkdir(exist_ok=True)
    with closing(Sandbox()) as sandbox, Browser(sandbox.root) as browser:
        for name in names or PICTURES:
            (folder / name).write_bytes(PICTURES[name](sandbox, browser))


if __name__ == "__main__":
    main(Path(sys.argv[1]), *sys.argv[2:])
