"""Connection strings with which another process reaches the database of a connection.

Rules of this file
- A string depends on nothing that belongs to this process: its environment, home, current directory
  and service file are written out.
- psycopg splits a list of hosts and resolves their names before it connects. So a connection knows
  one host and one address, which is a wrong one after a failover. The hosts come from what the user
  has given.
"""

import asyncio
import functools
import os
import re
from collections.abc import Mapping
from itertools import cycle
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary

import psycopg
from psycopg import pq
from psycopg.conninfo import conninfo_to_dict, make_conninfo

type Connection = psycopg.Connection[Any] | psycopg.AsyncConnection[Any]

HOSTS = {"host": "PGHOST", "hostaddr": "PGHOSTADDR", "port": "PGPORT"}
ALWAYS = {"dbname", "user", "sslmode", "options"}  # or a variable would replace the default
NOT_STORED = {
    "service",  # its values are
    "servicefile",
    "application_name",
    "fallback_application_name",
    "client_encoding",
    "connect_timeout",
    "load_balance_hosts",
    "passfile",
    "replication",
    "target_session_attrs",
}
UNASKED = {"sslcertmode": "allow", "channel_binding": "prefer"}  # libpq adds them by itself
FILES = {  # with their names in ~/.postgresql
    "sslcert": "postgresql.crt",
    "sslkey": "postgresql.key",
    "sslrootcert": "root.crt",
    "sslcrl": "root.crl",
    "sslcrldir": "",
}
RESOLVE_S = 2.0  # for the addresses of a name

_sources: WeakKeyDictionary[Connection, Mapping[str, Any]] = WeakKeyDictionary()


def note_source(connection: Connection, source: Any) -> None:
    """Remember from what the user's connection was made.

    `source` is a connection string, a pool of psycopg or a connection that it has lent, or a
    connection or an engine of SQLAlchemy. Anything else is ignored.
    """
    given: Mapping[str, Any] | None = None
    if isinstance(source, psycopg.BaseConnection):
        source = getattr(source, "_pool", None)
    engine: Any = getattr(source, "engine", None)
    if isinstance(source, str):
        given = conninfo_to_dict(source)
    elif isinstance(getattr(source, "conninfo", None), str):
        more = source.kwargs if isinstance(source.kwargs, Mapping) else {}
        given = conninfo_to_dict(source.conninfo) | {**more}
    elif hasattr(engine, "url") and hasattr(engine, "dialect"):
        _, given = engine.dialect.create_connect_args(engine.url)
    if given is not None:
        _sources[connection] = {name: given[name] for name in HOSTS if given.get(name)}


async def conninfo_of(connection: Connection) -> str:
    """The connection string with which another process reaches the same database.

    It has the password, unless that came from a password file.
    """
    used = _options(connection)
    defaults = _defaults()
    options = {
        name: value
        for name, value in used.items()
        if name in ALWAYS or (name not in NOT_STORED and value != defaults.get(name))
    }
    options |= await _hosts(connection, used)
    options |= _files(used)
    conninfo: str = make_conninfo(**options)
    return conninfo


def _options(connection: Connection) -> dict[str, str]:
    """The options with which the driver has connected."""
    if not hasattr(connection, "pgconn"):  # psycopg2, whose libpq may know more options
        known = {each.keyword.decode() for each in pq.Conninfo.get_defaults()}
        info: Any = connection.info
        used = info.dsn_parameters
        # `info.password` may be from a password file, which has to be read again after a change.
        dsn = getattr(connection, "dsn", "")
        if "password=" in dsn or "service" in used or os.environ.get("PGPASSWORD"):
            used |= {"password": info.password}
        return {name: value for name, value in used.items() if name in known and value}
    return {
        each.keyword.decode(): each.val.decode()
        for each in connection.pgconn.info
        if each.val is not None
    }


@functools.cache
def _defaults() -> dict[str, str]:
    compiled = {
        each.keyword.decode(): each.compiled.decode()
        for each in pq.Conninfo.get_defaults()
        if each.compiled is not None
    }
    return compiled | UNASKED


async def _hosts(connection: Connection, used: Mapping[str, str]) -> dict[str, str]:
    """All hosts that the user has given, if the connection leads to one of them."""
    source = _sources.get(connection, {})
    given = {
        name: str(source.get(name) or os.environ.get(variable, ""))
        for name, variable in HOSTS.items()
    }
    given["port"] = given["port"] or _defaults()["port"]
    port = used.get("port") or _defaults()["port"]
    for name in ("host", "hostaddr"):
        places = zip(given[name].split(","), cycle(given["port"].split(",")), strict=False)
        if used.get(name) and (used[name], port) in places:
            return given
    host = used.get("host") or connection.info.host
    address = used.get("hostaddr", "")
    if address and await _resolves(host, address):
        address = ""
    return {"host": host, "hostaddr": address, "port": port}


async def _resolves(host: str, address: str) -> bool:
    """Whether psycopg could find the address by itself, so that the user need not have given it."""
    try:
        async with asyncio.timeout(RESOLVE_S):
            found = await asyncio.get_running_loop().getaddrinfo(host, None)
    except OSError, TimeoutError:
        return False
    return any(at[0] == address for *_, at in found)


def _files(used: Mapping[str, str]) -> dict[str, str]:
    """The files that libpq reads, also those that it finds by itself, with their whole paths."""
    found = {}
    for option, name in FILES.items():
        given = used.get(option) or str(Path.home() / ".postgresql" / name) * bool(name)
        if given and (option in used or os.path.exists(given)):
            found[option] = given if given == "system" else os.path.abspath(given)
    passwords = os.path.abspath(used.get("passfile") or Path.home() / ".pgpass")
    return found | ({"passfile": passwords} if os.path.exists(passwords) else {})


def without_new_options(conninfo: str) -> str:
    """The string without an option that libpq 16 adds by itself, and earlier ones do not know.

    >>> without_new_options("host=db1 sslcertmode=allow dbname=orders")
    'host=db1 dbname=orders'
    """
    return re.sub(r"(^| )sslcertmode=allow(?= |$)", "", conninfo)


@functools.lru_cache(1000)
def with_password(conninfo: str, password: str | None) -> str:
    """The string with another password; None: without one.

    >>> with_password("dbname=orders password=secret", None)
    'dbname=orders'
    """
    options: dict[str, Any] = conninfo_to_dict(conninfo) | {"password": password}
    changed: str = make_conninfo(**options)
    return changed


@functools.lru_cache(1000)
def database_address(conninfo: str) -> str:
    """Names a database, without secrets.

    >>> database_address("host=db1 dbname=orders user=app password=secret")
    'app@db1:5432/orders'
    """
    given = conninfo_to_dict(conninfo)
    host = given.get("host") or given.get("hostaddr") or given.get("service") or "localhost"
    user = given.get("user") or ""
    return f"{user}@{host}:{given.get('port') or 5432}/{given.get('dbname') or user}"
