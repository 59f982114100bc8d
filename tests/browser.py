"""Controls Chromium by the WebDriver protocol: opens pages, clicks and types."""

import base64
import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any, Self
from urllib.request import Request, urlopen

import pytest

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser")
DRIVER = shutil.which("chromedriver")
OPTIONS = (
    "--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync",
    "--disable-background-networking", "--disable-component-update",
)  # fmt: skip
# Chromium notes of each request what it is for. This number stands for what pages load; the browser
# itself looks for updates, the time and accounts.
OF_A_PAGE = 101845102
ELEMENT = (
    "element-6066-11e4-a52e-4f735466cecf"  # by this name elements pass in JSON (W3C WebDriver)
)
TAB = "\ue004"

needs_browser = pytest.mark.skipif(
    CHROMIUM is None or DRIVER is None,
    reason="no chromium, or no driver for it; on Debian: apt-get install chromium chromium-driver",
)


class Browser:
    """One window. Its profile and logs go into `directory`."""

    def __init__(self, directory: Path) -> None:
        self._requests = directory / "net.json"
        self._driver = subprocess.Popen(
            [str(DRIVER), "--port=0"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        assert self._driver.stdout is not None
        said = next(line for line in self._driver.stdout if "started successfully" in line)
        self._address = f"http://127.0.0.1:{re.findall(r'[0-9]+', said)[-1]}/session"
        root = ["--no-sandbox"] if os.geteuid() == 0 else []
        wanted = {
            "goog:loggingPrefs": {"browser": "ALL"},
            "goog:chromeOptions": {
                "binary": CHROMIUM,
                "args": [
                    *OPTIONS, *root, f"--user-data-dir={directory / 'profile'}",
                    f"--log-net-log={self._requests}",
                ],
            },
        }  # fmt: skip
        made = self._call("", {"capabilities": {"alwaysMatch": wanted}})
        self._address += f"/{made['sessionId']}"

    def _call(self, path: str, body: dict[str, Any] | None = None, method: str = "POST") -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = Request(self._address + path, data, method=method)
        with urlopen(request, timeout=120) as answer:
            return json.load(answer)["value"]

    def open(self, page: Path | str) -> None:
        """Load a file or a URL."""
        self._call("/url", {"url": page if isinstance(page, str) else page.as_uri()})

    def screenshot(self, selector: str = "") -> bytes:
        """The window, or an element, as a PNG."""
        element = f"/element/{self._find(selector)}" if selector else ""
        return base64.b64decode(self._call(f"{element}/screenshot", method="GET"))

    def show_as(self, width: int, scheme: str, height: int = 800, scale: float = 1) -> None:
        """Show pages in a window of that width, also a phone's, to who likes them light or dark."""
        size = {"width": width, "height": height, "deviceScaleFactor": scale, "mobile": False}
        self._command("Emulation.setDeviceMetricsOverride", size)
        wanted = [{"name": "prefers-color-scheme", "value": scheme}]
        self._command("Emulation.setEmulatedMedia", {"features": wanted})

    def _command(self, name: str, parameters: dict[str, Any]) -> None:
        self._call("/goog/cdp/execute", {"cmd": name, "params": parameters})

    def run(self, script: str) -> Any:
        """What a script returns."""
        return self._call("/execute/sync", {"script": script, "args": []})

    def click(self, selector: str) -> None:
        """Click in the middle of an element."""
        self._call(f"/element/{self._find(selector)}/click", {})

    def click_at(self, x: float, y: float, count: int = 1) -> None:
        """Click on whatever is there; with `count=2`, as the second click of a double click."""
        for kind in ("mousePressed", "mouseReleased"):
            event = {"type": kind, "x": x, "y": y, "button": "left", "clickCount": count}
            self._command("Input.dispatchMouseEvent", event)

    def press(self, selector: str, keys: str) -> None:
        """Type into an element."""
        self._call(f"/element/{self._find(selector)}/value", {"text": keys})

    def tab(self, times: int) -> None:
        """Press the tabulator so many times."""
        strokes = [{"type": kind, "value": TAB} for kind in ("keyDown", "keyUp")] * times
        self._call("/actions", {"actions": [{"type": "key", "id": "keys", "actions": strokes}]})

    def _find(self, selector: str) -> str:
        found = self._call("/element", {"using": "css selector", "value": selector})
        return str(found[ELEMENT])

    def console(self) -> list[str]:
        """What was written there since the last call."""
        return [entry["message"] for entry in self._call("/se/log", {"type": "browser"})]

    def close(self) -> list[str]:
        """End it; gives the addresses that pages asked for."""
        self._call("", method="DELETE")
        self._driver.terminate()
        self._driver.wait(timeout=30)
        log = self._requests.read_text()
        return re.findall(rf'"traffic_annotation":{OF_A_PAGE},"url":"([^"]*)"', log)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._driver.poll() is None:
            self.close()
