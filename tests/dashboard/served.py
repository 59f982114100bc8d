"""Runs a command that serves a dashboard, and asks it as a script would."""

import json
import os
import signal
import ssl
import subprocess
import sys
from collections.abc import Callable, Mapping
from typing import Any, Self
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from tests.waiting import eventually


class Served:
    """`raycons ARGUMENTS` on a free port of loopback, until the context ends with Ctrl-C."""

    tls: ssl.SSLContext | None = None

    def __init__(
        self, *arguments: str, ray: str = "", environment: Mapping[str, str] = os.environ
    ) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-m", "raycons.cli", *arguments, "--port", "0"],
            stdout=subprocess.PIPE,
            env={**environment, **({"RAY_ADDRESS": ray} if ray else {})},
            text=True,
        )
        assert self.process.stdout is not None
        self.url = self.process.stdout.readline().strip()
        assert self.url, "the command has ended"
        self.origin, self.token, _ = self.url.rsplit("/", 2)

    def ask(self, path: str, method: str = "GET", **headers: str) -> tuple[int, Any]:
        """The status and the body; a path that begins with "/" lacks the token."""
        url = (self.origin if path.startswith("/") else self.url) + path
        request = Request(url, method=method, headers=headers)
        try:
            answer = urlopen(request, timeout=90, context=self.tls)
        except HTTPError as error:
            answer = error
        with answer:
            is_json = answer.headers.get_content_type() == "application/json"
            return answer.status, json.load(answer) if is_json else answer.read().decode()

    def data(self, path: str, condition: Callable[[Any], Any] = bool) -> Any:
        """The data of a view, as soon as they meet the condition."""

        def met() -> Any:
            data = self.ask(path)[1]["data"]
            return data is not None and condition(data) and data

        return eventually(met, within_s=60, what=path)

    def wait_for(self, state: str) -> None:
        def state_now() -> str:
            return self.ask("overview.json")[1]["cluster"]["state"]

        eventually(lambda: state_now() == state, within_s=90, what=state)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with self.process:
            self.process.send_signal(signal.SIGINT)
            try:
                assert self.process.wait(timeout=90) == 0
            finally:
                self.process.kill()
