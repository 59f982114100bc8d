"""The strings with which other processes reach the databases of connections."""

import asyncio
import socket
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg
import psycopg2
import pytest
import sqlalchemy
from psycopg.conninfo import conninfo_to_dict
from psycopg_pool import ConnectionPool

from raycons.features.transactions.conninfo import conninfo_of, database_address, note_source
from raycons.lab.bench.databases.postgres import PostgresServer


@pytest.fixture(scope="module")
def port(processes: None) -> Iterator[str]:
    """The port of a server on this host."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = str(free.getsockname()[1])
    with PostgresServer(fsync="off", listen_addresses="127.0.0.1", port=port):
        yield port


@pytest.fixture(autouse=True)
def home(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """A home and a current directory without any files."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    return tmp_path


def stored(given: str, source: Any = None) -> dict[str, Any]:
    """What the resolver gets for a connection that was made from `given`."""
    with psycopg.connect(given) as connection:
        note_source(connection, source)
        return conninfo_to_dict(asyncio.run(conninfo_of(connection)))


def test_a_name_stays_a_name(port: str) -> None:
    """After a failover it has another address."""
    found = stored(f"host=localhost port={port} dbname=postgres user=postgres")
    assert found == {
        "host": "localhost",
        "hostaddr": "",  # a variable of the other process would replace what is absent
        "port": port,
        "dbname": "postgres",
        "user": "postgres",
        "sslmode": "prefer",
        "options": "",
    }


def test_an_address_that_belongs_to_no_name(port: str) -> None:
    """As that of a tunnel."""
    given = f"host=db1.invalid hostaddr=127.0.0.1 port={port} dbname=postgres user=postgres"
    found = stored(given)
    assert (found["host"], found["hostaddr"]) == ("db1.invalid", "127.0.0.1")


@pytest.mark.parametrize("kind", ["string", "pool", "sqlalchemy", "variables"])
def test_all_hosts_of_a_list(port: str, kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """psycopg keeps only the one that has answered."""
    hosts, ports = "localhost,127.0.0.1", f"1,{port}"
    given = f"host={hosts} port={ports} dbname=postgres user=postgres"
    source: Any = None
    if kind == "string":
        source = given
    elif kind == "pool":
        source = ConnectionPool("user=postgres", kwargs={"host": hosts, "port": ports}, open=False)
    elif kind == "sqlalchemy":
        url = f"postgresql+psycopg://postgres@/postgres?host=localhost:1&host=127.0.0.1:{port}"
        source = sqlalchemy.create_engine(url)
    else:
        monkeypatch.setenv("PGHOST", hosts)
        monkeypatch.setenv("PGPORT", ports)
        given = "dbname=postgres user=postgres"
    found = stored(given, source)
    assert (found["host"], found["port"], found["hostaddr"]) == (hosts, ports, "")


def test_all_hosts_of_the_pool_that_has_lent_a_connection(port: str) -> None:
    given = f"host=localhost,127.0.0.1 port=1,{port} dbname=postgres user=postgres"
    with ConnectionPool(given, min_size=1) as pool, pool.connection() as connection:
        note_source(connection, connection)
        assert "host=localhost,127.0.0.1" in asyncio.run(conninfo_of(connection))


def test_a_source_that_led_elsewhere(port: str) -> None:
    """Such as an engine of SQLAlchemy whose `creator` makes the connections."""
    given = f"host=localhost port={port} dbname=postgres user=postgres"
    assert stored(given, "host=db1 port=1")["host"] == "localhost"
    assert stored(given, "host=localhost port=1")["port"] == port


def test_the_environment_is_written_out(
    port: str, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (home / "services").write_text(f"[orders]\nhost=localhost\nport={port}\npassword=secret\n")
    (home / ".postgresql").mkdir()
    (home / ".postgresql" / "root.crl").touch()
    monkeypatch.setenv("PGSERVICEFILE", "services")
    monkeypatch.setenv("PGUSER", "postgres")
    monkeypatch.setenv("PGSSLROOTCERT", "ca.pem")
    found = stored("service=orders dbname=postgres application_name=shop")
    assert found == {
        "host": "localhost",
        "hostaddr": "",
        "port": port,
        "dbname": "postgres",
        "user": "postgres",
        "password": "secret",
        "sslmode": "prefer",
        "options": "",
        "sslrootcert": str(home / "ca.pem"),
        "sslcrl": str(home / ".postgresql" / "root.crl"),
    }


def test_only_passwords_of_files_are_not_stored(port: str, home: Path) -> None:
    given = f"host=localhost port={port} dbname=postgres user=postgres"
    assert stored(f"{given} password=secret")["password"] == "secret"
    passwords = home / ".pgpass"
    passwords.write_text("*:*:*:*:secret\n")
    passwords.chmod(0o600)
    found = stored(given)
    assert "password" not in found
    assert found["passfile"] == str(passwords)
    for more, expected in (("", None), (" password=given", "given")):
        with closing(psycopg2.connect(given + more)) as connection:
            found = conninfo_to_dict(asyncio.run(conninfo_of(connection)))
        assert found.get("password") == expected


def test_addresses_have_no_secrets() -> None:
    conninfo = "host=db1,db2 port=5432,5433 dbname=orders user=app password=secret"
    assert database_address(conninfo) == "app@db1,db2:5432,5433/orders"
