"""A member whose store is full does not accept connections."""

import asyncio
import socket
from typing import Any

import pytest
import ray

from raycons.config import MemberSettings, RaftSettings
from raycons.errors import StoreFull
from raycons.runtime.member.process.transports import start_transports
from raycons.runtime.member.spec import MemberSpec
from raycons.runtime.store.contract import Batch
from raycons.runtime.store.memory import MemoryStore
from raycons.runtime.transport.contract import SUPPORTED_VERSIONS, Address, Greeting
from raycons.runtime.transport.local import connect_locally
from raycons.runtime.transport.network_filter import NetworkFilter


class FullStore(MemoryStore):
    """Has no room for the port."""

    port = 0

    def write(self, batch: Batch) -> None:
        (*_, port) = batch.operations[0]
        self.port = int.from_bytes(port, "big")
        raise StoreFull("no space left")


def test_nobody_is_greeted_for_a_replica_whose_store_is_full(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(ray.util, "get_node_ip_address", lambda: "127.0.0.1")
    spec = MemberSpec(
        cluster="c",
        uuid="u",
        id=1,
        secret=b"s" * 32,
        storage="disk",
        transport="tcp",
        path=None,
        port_range=None,
        fault_injection=False,
        raft=RaftSettings(),
        member=MemberSettings(),
        settings=b"",
    )
    greeting = Greeting(
        versions=SUPPORTED_VERSIONS,
        cluster="u",
        id=1,
        nonce=1,
        incarnation=1,
        opening=1,
        address=None,
    )
    store = FullStore()

    class Deaf:
        """A shell that nothing reaches."""

        gate = NetworkFilter()

        def turn_over(self) -> None:
            """See MemberHandler."""

    async def fail() -> None:
        shell: Any = Deaf()
        with pytest.raises(StoreFull):
            await start_transports(spec, greeting, shell, store)
        await asyncio.sleep(0.01)
        assert store.port
        assert connect_locally(Address("127.0.0.1", store.port)) is None
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", store.port), timeout=5)

    asyncio.run(fail())
