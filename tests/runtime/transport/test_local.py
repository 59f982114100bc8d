"""Processes of one host find each other's Unix sockets; all others use TCP."""

import asyncio
import os
import socket
import sys
from collections.abc import Callable
from typing import Any

import pytest

from raycons.runtime.transport import dialer
from raycons.runtime.transport.contract import Address
from raycons.runtime.transport.local import connect_locally, listen_locally

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="abstract names are Linux's")

HERE = Address("10.9.8.7", 65_001)  # nobody needs to have the address


def test_a_listener_is_found_by_its_address_alone() -> None:
    assert connect_locally(HERE) is None
    with listen_locally(HERE, 1) as listening:  # type: ignore[union-attr]
        assert listen_locally(HERE, 1) is None
        assert connect_locally(Address(HERE.host, HERE.port - 1)) is None
        with connect_locally(HERE) as connected:  # type: ignore[union-attr]
            accepted, _ = listening.accept()
            with accepted:
                connected.sendall(b"hello")
                assert accepted.recv(5) == b"hello"
    assert connect_locally(HERE) is None


def test_another_user_s_listener_is_left_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    with listen_locally(HERE, 1):  # type: ignore[union-attr]
        mine = os.geteuid()
        monkeypatch.setattr(os, "geteuid", lambda: mine + 1)
        assert connect_locally(HERE) is None


def test_members_meet_there_unless_they_are_on_different_hosts(
    play: Callable[[Any], None], request: pytest.FixtureRequest
) -> None:
    async def scenario(transport_factory: Any) -> None:
        one, *_ = await transport_factory.pair()
        met = {connection._who == "this host" for connection in one._connections}
        assert met == {"between hosts" not in request.node.name}

    play(scenario)


@pytest.mark.slow
def test_a_listener_that_dies_during_the_greeting_costs_no_other_file(
    play: Callable[[Any], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The connection ends before the dialer hears that it was made."""

    def connect(address: Address) -> socket.socket | None:
        with listen_locally(HERE, 1):  # type: ignore[union-attr]
            return connect_locally(HERE)

    async def scenario(transport_factory: Any) -> None:
        monkeypatch.setattr(dialer, "connect_locally", connect)
        one, _ = await transport_factory.member(1)
        one.update_addresses({2: HERE})
        files = []
        for _ in range(200):
            await asyncio.sleep(0.001)
            files.append(os.open(os.devnull, os.O_RDONLY))
        one.update_addresses({})
        for file in files:
            os.close(file)  # raises where somebody else has closed it

    play(scenario)
