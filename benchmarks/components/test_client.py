"""The client: what writes cost a program, without the network and the members."""

import asyncio
from collections.abc import Mapping
from typing import Any

import msgspec
from pytest_benchmark.fixture import BenchmarkFixture

from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.protocol import Answer, Submit
from raycons.runtime.state_machines.kv.commands import PutDone
from raycons.runtime.state_machines.sessions.commands import (
    Execute,
    Executed,
    OpenSession,
    SessionCommand,
    SessionOk,
    SessionOpened,
)
from raycons.runtime.transport.contract import Address, ClientHandler, PeerId

WRITERS, ROUNDS = 256, 20
MEMBER: PeerId = 1
VALUE = b"v" * 64
encode = msgspec.msgpack.encode
decode = msgspec.msgpack.Decoder(SessionCommand).decode


class PromptMember:
    """A transport whose only member answers in the next turn, with prepared results."""

    def __init__(self, handler: ClientHandler) -> None:
        self._handler = handler
        self._loop = asyncio.get_running_loop()
        self._prepared: dict[int, bytes] = {}  # by the length of the command

    def send(self, member: PeerId, message: Any) -> None:
        """See ClientTransport."""
        if isinstance(message, Submit):
            answer = Answer(message.request, self._answer(message.payload))
            self._loop.call_soon(self._handler.received, member, answer)

    def _answer(self, payload: bytes) -> bytes:
        if len(payload) not in self._prepared:
            command = decode(payload)
            if isinstance(command, OpenSession):
                return encode(SessionOpened(1, command.ttl_s))
            if not isinstance(command, Execute):
                return encode(SessionOk())
            results = tuple(PutDone(1) for _ in msgspec.msgpack.decode(command.body))
            self._prepared[len(payload)] = encode(Executed(msgspec.Raw(encode(results))))
        return self._prepared[len(payload)]

    def update_addresses(self, addresses: Mapping[PeerId, Address]) -> None:
        """See ClientTransport."""
        self._loop.call_soon(self._handler.connected, MEMBER)

    def why_unreachable(self, member: PeerId) -> str | None:
        """See ClientTransport."""
        return None

    def flush(self) -> None:
        """See ClientTransport."""

    async def close(self) -> None:
        """See ClientTransport."""


def test_5120_writes_of_256_coroutines(benchmark: BenchmarkFixture) -> None:
    """Each coroutine writes again as soon as it has its answer."""
    with asyncio.Runner() as runner:

        async def connect() -> AsyncClient:
            return AsyncClient(PromptMember, {MEMBER: Address("here", 1)})

        client = runner.run(connect())
        kv = AsyncKv(client)

        async def writer() -> int:
            written = 0
            for _ in range(ROUNDS):
                written += await kv.put("jobs/42", VALUE)
            return written

        async def write() -> int:
            return sum(await asyncio.gather(*(writer() for _ in range(WRITERS))))

        assert benchmark(lambda: runner.run(write())) == WRITERS * ROUNDS
        runner.run(client.close())
