"""Patroni keeps a real PostgreSQL available, with raycons as its store."""

import contextlib
import json
import os
import pwd
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import psycopg
import pytest

from raycons.lab.bench.databases.postgres import find_binaries
from raycons.lab.bench.suite.peers.processes import free_ports
from tests.cli.sandbox import Sandbox
from tests.features.etcd.clients.deployment import PATIENCE_S, Deployment, deployed, server
from tests.features.etcd.clients.programs import bare_environment, find, until

TIMING = {"ttl": 20, "loop_wait": 1, "retry_timeout": 9}  # the least time to live that it allows


def unprivileged() -> list[str]:
    """PostgreSQL refuses to run as root. The user nobody still needs root's Python and folders."""
    if os.geteuid() != 0:
        return []
    nobody = pwd.getpwnam("nobody")
    user = f"--reuid={nobody.pw_uid}", f"--regid={nobody.pw_gid}", "--clear-groups"
    files = "--inh-caps=+dac_override", "--ambient-caps=+dac_override"
    return ["setpriv", *user, *files, "--securebits=+no_setuid_fixup", "--"]


class Node:
    """One Patroni with its PostgreSQL."""

    def __init__(self, name: str, folder: Path, store: Deployment) -> None:
        self.name = name
        self._folder = folder
        self._port, api_port = free_ports(2)
        api, address = f"127.0.0.1:{api_port}", f"127.0.0.1:{self._port}"
        hosts = [f"127.0.0.1:{port}" for port in store.ports]
        user = {"username": "postgres"}
        settings = {
            "scope": "shop",
            "name": name,
            "etcd3": {"hosts": hosts, "username": "patroni", "password": "secret"},
            "restapi": {"listen": api, "connect_address": api},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": {**TIMING, "synchronous_mode": True},
                "initdb": ["no-sync", {"auth": "trust"}, {"locale": "C"}, {"encoding": "UTF8"}],
            },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "bin_dir": str(find_binaries()),
                "data_dir": str(folder / name),
                "pgpass": str(folder / f"{name}.pgpass"),
                "authentication": {"superuser": user, "replication": {"username": "copier"}},
                "parameters": {"unix_socket_directories": "", "shared_buffers": "16MB"},
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
            },
        }
        self._settings = folder / f"{name}.yaml"
        self._settings.write_text(json.dumps(settings))

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        command = [*unprivileged(), find("patroni"), str(self._settings)]
        environment = bare_environment() | {"HOME": str(self._folder)}
        with server(command, self._folder / f"{self.name}.log", environment) as self._process:
            try:
                yield
            finally:
                self.kill()

    def kill(self) -> None:
        """As if its host had lost power."""
        self._process.kill()
        self._process.wait()
        data = (self._folder / self.name).resolve()
        for process in psutil.process_iter(["cwd"]):  # PostgreSQL is no child of Patroni
            if process.info["cwd"] == str(data):
                with contextlib.suppress(psutil.NoSuchProcess):
                    process.kill()

    def control(self, *arguments: str) -> str:
        """Run patronictl."""
        command = [f"{find('patroni')}ctl", "-c", str(self._settings), *arguments]
        return subprocess.check_output(command, env=bare_environment(), text=True, timeout=60)

    def roles(self) -> dict[str, tuple[str, int]]:
        """The role and the timeline of each node, as the store has them."""
        listed = json.loads(self.control("list", "--format=json"))
        return {each["Member"]: (each["Role"], each.get("TL")) for each in listed}

    def sql(self, statement: str) -> Any:
        """The rows, or True; None while it takes no connections or no writes."""
        where = {"host": "127.0.0.1", "port": self._port, "user": "postgres"}
        try:
            with psycopg.connect(**where, autocommit=True, connect_timeout=10) as connection:
                cursor = connection.execute(statement)
                return cursor.fetchall() if cursor.description else True
        except psycopg.OperationalError, psycopg.errors.ReadOnlySqlTransaction:
            return None


@pytest.fixture
def folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="patroni-") as name:
        if os.geteuid() == 0:
            shutil.chown(name, "nobody")
        yield Path(name)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_standby_takes_over_when_the_primary_dies_and_not_when_raycons_fails_over(
    sandbox: Sandbox, folder: Path
) -> None:
    find("patroni")
    (folder / "users").write_text("patroni:secret")
    with deployed(sandbox, folder / "users") as store, contextlib.ExitStack() as nodes:
        one, two = Node("one", folder, store), Node("two", folder, store)
        nodes.enter_context(one.running())
        until(lambda: one.sql("create table orders (id int)"), "a primary", PATIENCE_S)
        nodes.enter_context(two.running())
        usual = {"one": ("Leader", 1), "two": ("Sync Standby", 1)}
        until(lambda: one.roles() == usual, "a standby", PATIENCE_S)

        store.kill_leader()
        assert one.sql("insert into orders values (1)")
        store.kill_gateways()
        one.control("edit-config", "--force", "--pg", "work_mem=5MB")
        for node in (one, two):
            until(lambda it=node: it.sql("show work_mem") == [("5MB",)], "a setting", PATIENCE_S)
        assert one.sql("insert into orders values (2)")
        assert two.roles() == usual

        one.kill()
        store.kill_leader()  # the next one must end the primary's lease
        until(lambda: two.sql("insert into orders values (3)"), "a new primary", PATIENCE_S)
        assert two.sql("select id from orders order by id") == [(1,), (2,), (3,)]
        until(lambda: two.roles() == {"two": ("Leader", 2)}, "the new roles", PATIENCE_S)
