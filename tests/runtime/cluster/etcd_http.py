"""Asks a gateway through etcd's JSON interface."""

import base64
import contextlib
import http.client
import json
import socket
from random import Random
from typing import Any

# Above the ports of Ray's workers, and below those that Linux gives to any connection at any time.
PORTS = range(20_000, 32_768)
_unused = iter(Random().sample(PORTS, len(PORTS)))


def free_port() -> int:
    """A port on which nothing listens; each time another one."""
    for port in _unused:
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    raise AssertionError("no port is free")


def listens(port: int) -> bool:
    """Whether this port of the loopback address takes connections."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def post(port: int, path: str, **fields: bytes | str) -> dict[str, Any]:
    """The answer to a request."""
    body = json.dumps(fields, default=lambda data: base64.b64encode(data).decode())
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as line:
        line.request("POST", f"/v3/{path}", body)
        answer: dict[str, Any] = json.load(line.getresponse())
    return answer


def value_at(port: int, key: bytes) -> bytes | None:
    """The value of a key; None also if there is no answer."""
    with contextlib.suppress(OSError, KeyError):
        return base64.b64decode(post(port, "kv/range", key=key)["kvs"][0]["value"])
    return None
