"""Connections to hosts that are given by their names."""

import asyncio
import gc
import socket
from typing import Any

import pytest
import uvloop

from raycons.runtime.transport import resolving

UNKNOWN = "no such host!"  # no valid name, so the lookup fails without asking a server


@pytest.mark.slow
def test_a_cancelled_lookup_leaves_no_error_behind() -> None:
    unseen: list[dict[str, Any]] = []

    async def scenario() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, what: unseen.append(what))
        for _ in range(20):
            probing = asyncio.create_task(resolving.probe(UNKNOWN, 1))
            await asyncio.sleep(0)
            probing.cancel()
            await asyncio.wait([probing])
        with pytest.raises(socket.gaierror):
            await resolving.probe(UNKNOWN, 1)
        gc.collect()

    uvloop.run(scenario())
    assert unseen == []


def test_each_address_of_a_name_is_tried(monkeypatch: pytest.MonkeyPatch) -> None:
    found = [(0, 0, 0, "", (f"127.0.0.{number}", 7)) for number in (1, 2, 3)]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: found)

    async def attempt(host: str, port: int) -> str:
        if (host, port) != ("127.0.0.2", 7):
            raise ConnectionRefusedError
        return host

    assert asyncio.run(resolving.connect("head", 7, attempt)) == "127.0.0.2"
    with pytest.raises(ConnectionRefusedError):
        asyncio.run(resolving.connect("head", 8, attempt))
