"""Members without Ray, each in its own process (see `member_process`)."""

import asyncio
import random
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from raycons.consensus.configuration import Configuration, Duty, Peer, Role
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.codec import MemberCodec
from raycons.runtime.transport.contract import Address
from raycons.runtime.transport.tcp_client import TcpClientTransport

from .local_cluster import SECRET, client_greeting

WINDOW = 128  # of MultiPaxos


class Process:
    """A member in a process of its own."""

    def __init__(
        self,
        root: Path,
        id: int,
        *,
        protocol: str = "raft",
        host: str = "127.0.0.1",
        launcher: Sequence[str] = (),
        **settings: int,
    ) -> None:
        """`launcher`: the words of the command before the interpreter."""
        self.root, self.id, self.protocol = root, id, protocol
        self._host, self._launcher = host, launcher
        self._settings = [f"{name}={value}" for name, value in settings.items()]
        self._process: asyncio.subprocess.Process | None = None

    async def start(self) -> dict[str, Any]:
        self._process = await asyncio.create_subprocess_exec(
            *self._launcher,
            sys.executable,
            str(Path(__file__).with_name("member_process.py")),
            str(self.root),
            str(self.id),
            self.protocol,
            self._host,
            *self._settings,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=1 << 20,
        )
        opened: dict[str, Any] = await self.ask("opened")
        return opened

    async def ask(self, method: str, *arguments: Any) -> Any:
        assert self._process is not None
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(msgspec.json.encode([method, arguments]) + b"\n")
        line = await self._process.stdout.readline()
        assert line, f"member {self.id} ended"
        return msgspec.json.decode(line)

    async def kill(self) -> None:
        if self._process is None:
            return
        if self._process.returncode is None:
            self._process.kill()
        await self._process.wait()


async def introduce(members: list[Process]) -> dict[int, Address]:
    """Tell everybody where everybody listens."""
    at = {str(member.id): await member.ask("address") for member in members}
    for member in members:
        await member.ask("locate", at)
    return {int(id): Address(*address) for id, address in at.items()}


async def found(
    members: list[Process], version: int = 1, duties: Sequence[Duty] = ()
) -> dict[int, Address]:
    """Make the cluster with this format of commands; where its members listen."""
    peers = []
    for member, duty in zip(members, duties or [Duty.ALL] * len(members), strict=True):
        await member.start()
        made = await member.ask("make", duty)
        role = Role.VOTER if duty in (Duty.ALL, Duty.ACCEPTOR) else Role.LEARNER
        peers.append(Peer(member.id, made["nonce"], role, host=made["host"], duty=duty))
    window = WINDOW if members[0].protocol == "multipaxos" else 0
    configuration = Configuration(tuple(peers), len(peers) + 1, version=version, window=window)
    for member in members:
        await member.ask("begin", configuration)
    return await introduce(members)


def connect(addresses: dict[int, Address]) -> AsyncClient:
    def transport(handler: Any) -> TcpClientTransport:
        return TcpClientTransport(
            client_greeting(), SECRET, handler, MemberCodec(), random=random.Random(1), group=0
        )

    return AsyncClient(transport, addresses, None, ClientSettings(timeout_s=30.0))


async def until(condition: Callable[[], Awaitable[object]], seconds: float) -> None:
    deadline = time.monotonic() + seconds
    while not await condition():
        assert time.monotonic() < deadline
        await asyncio.sleep(0.05)
