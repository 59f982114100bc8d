"""A cluster as users start it, with two gateways; its processes can be killed."""

import contextlib
import json
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil

from raycons.lab.bench.suite.peers.processes import free_ports
from tests.cli.sandbox import Sandbox
from tests.features.etcd.clients.programs import until

PATIENCE_S = 120.0


class Deployment:
    """Ray restarts the members and the first gateway; the second one runs in the foreground."""

    def __init__(self, sandbox: Sandbox, users: Path | None) -> None:
        self._sandbox = sandbox
        self._users = users
        self._foreground: subprocess.Popen[bytes] | None = None
        self.ports = free_ports(2)
        self.urls = [f"http://127.0.0.1:{port}" for port in self.ports]

    def up(self) -> None:
        advertised = [f"--etcd-advertise={url}" for url in self.urls]
        users = [f"--etcd-users={self._users}"] if self._users else []
        self._sandbox.json("up", "--replicas=3", f"--etcd={self.ports[0]}", *advertised, *users)
        self._start_foreground()

    def _start_foreground(self) -> None:
        advertised = [f"--advertise={url}" for url in self.urls]
        users = [f"--users={self._users}"] if self._users else []
        self._foreground = self._sandbox.begin(
            "etcd", f"--listen={self.ports[1]}", *advertised, *users, stdout=subprocess.PIPE
        )
        assert self._foreground.stdout.readline(), self._foreground.stderr.read()

    def end_foreground(self) -> None:
        if self._foreground is not None:
            self._foreground.kill()
            self._foreground.communicate()

    def kill_leader(self) -> None:
        """Wait until all members serve, and kill the leader."""
        status = until(self._whole, "three members and a leader", PATIENCE_S)
        (leader,) = (each for each in status["replicas"] if each["id"] == status["leader"])
        os.kill(leader["pid"], signal.SIGKILL)

    def kill_gateways(self) -> None:
        """Kill one after the other, so that every client loses its connection."""
        killed = until(self._actor, "the gateway", PATIENCE_S)
        os.kill(killed, signal.SIGKILL)
        until(lambda: self._actor() not in (None, killed), "the gateway's return", PATIENCE_S)
        self.end_foreground()
        self._start_foreground()

    def _whole(self) -> Any:
        status = json.loads(self._sandbox.run("status", "--format=json").stdout or "{}")
        states = [each["state"] for each in status.get("replicas", ())]
        return status if states == ["serving"] * 3 and status["leader"] else None

    def _actor(self) -> int | None:
        listening = (each for each in psutil.net_connections() if each.status == "LISTEN")
        return next((it.pid for it in listening if it.laddr == ("127.0.0.1", self.ports[0])), None)


@contextlib.contextmanager
def deployed(sandbox: Sandbox, users: Path | None = None) -> Iterator[Deployment]:
    deployment = Deployment(sandbox, users)
    try:
        deployment.up()
        yield deployment
    finally:
        deployment.end_foreground()


@contextlib.contextmanager
def server(
    command: list[str], log: Path, environment: dict[str, str]
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a server. At the end it is killed, and the end of its log is printed for a failure."""
    with log.open("ab") as file:
        process = subprocess.Popen(
            command, stdout=file, stderr=subprocess.STDOUT, cwd=log.parent, env=environment
        )
    try:
        yield process
    finally:
        process.kill()
        process.wait()
        print(f"--- {log.name}\n{log.read_text(errors='replace')[-6000:]}")  # noqa: T201
