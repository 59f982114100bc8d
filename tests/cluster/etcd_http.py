"""Asks a gateway through etcd's JSON interface."""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import socket
from typing import Any


def free_port() -> int:
    """A port on which nothing listens."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port: int = server.getsockname()[1]
    return port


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
