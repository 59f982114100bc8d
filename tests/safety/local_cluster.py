"""Members without Ray: the real hosting, shell, store and sockets, on one event loop.

Only the questions to Ray are simulated: the node's id and address, and the search for peers by
name. Members of the last release run this file too.
"""

import asyncio
import gc
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest
import ray.util
import uvloop

from raycons.config import MemberSettings, RaftSettings
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.status import ClusterStatus, summarize
from raycons.runtime.member.codec import MemberCodec
from raycons.runtime.member.process import lifecycle
from raycons.runtime.member.process.lifecycle import MemberProcess
from raycons.runtime.member.spec import MemberSpec, MemberState
from raycons.runtime.store import directory
from raycons.runtime.store.contract import Store
from raycons.runtime.transport.contract import SUPPORTED_VERSIONS, Address, ClientHandler, Greeting
from raycons.runtime.transport.tcp_client import TcpClientTransport
from tests.waiting import wait_until

CLUSTER, UUID, SECRET = "prod", "11111111-2222-3333-4444-555555555555", b"s" * 32
DEADLINE_S = 30.0

WrapStore = Callable[[int, Store], Store]


def member_spec(root: Path, id: int, **fields: Any) -> MemberSpec:
    """What a member actor's constructor would get."""
    plain = MemberSpec(
        cluster=CLUSTER,
        uuid=UUID,
        id=id,
        secret=SECRET,
        storage="disk",
        transport="tcp",
        path=str(root),
        port_range=None,
        fault_injection=True,
        raft=RaftSettings(),
        member=MemberSettings(),
        settings=b"{}",
    )
    return msgspec.structs.replace(plain, **fields)


def leave_ray_out(patch: pytest.MonkeyPatch, host: str = "127.0.0.1") -> None:
    """Let members run without a Ray."""

    async def no_upkeep(self: MemberProcess, *arguments: Any) -> None:
        """Metrics and the search for peers go through Ray."""

    patch.setattr(lifecycle, "_node_id", lambda: "node")
    patch.setattr(ray.util, "get_node_ip_address", lambda: host)
    patch.setattr(MemberProcess, "_maintain", no_upkeep)


class LocalCluster:
    """Some members of one cluster, each with a data root of its own."""

    def __init__(self, path: Path, **spec: Any) -> None:
        self.path = path
        self.members: dict[int, MemberProcess] = {}
        self.configuration: Configuration | None = None
        self._spec = spec
        self._clients: list[AsyncClient] = []

    def root(self, id: int) -> Path:
        """The data root of member `id`: each has a host of its own."""
        return self.path / f"host-{id}"

    def store_path(self, id: int) -> Path:
        """The directory of member `id`'s store."""
        return directory.replica_path(self.root(id), CLUSTER, id)

    def open(self, id: int, root: Path | None = None) -> MemberProcess:
        """Start a member's process; it opens what it finds."""
        member = MemberProcess(member_spec(root or self.root(id), id, **self._spec))
        self.members[id] = member
        return member

    async def bootstrap(self, ids: Iterable[int] = (1, 2, 3), lease_s: float = 0.0) -> None:
        """Make the cluster, and wait for a leader."""
        made = [await self.open(id).create_store() for id in ids]
        peers = tuple(Peer(each.id, each.nonce, Role.VOTER, host=each.host) for each in made)
        self.configuration = Configuration(peers, len(peers) + 1, lease_s=lease_s)
        for each in made:
            await self.members[each.id].bootstrap(self.configuration, {})
        self.share_addresses()
        await wait_until(self.leader, "a leader")

    def share_addresses(self) -> None:
        """Tell everybody where everybody listens."""
        addresses = self.addresses()
        for member in self.members.values():
            member.update_addresses(addresses)

    def addresses(self) -> dict[int, Address]:
        """Where the serving members listen."""
        return {
            id: member.transports.transport.address
            for id, member in self.members.items()
            if member.state is MemberState.SERVING
        }

    async def reopen(self, id: int, root: Path | None = None) -> MemberProcess:
        """Start a member's process again, and wait until it serves."""
        member = self.open(id, root)
        await wait_until(lambda: member.state is not MemberState.OPENING)
        assert member.state is MemberState.SERVING, member.reason
        self.share_addresses()
        return member

    async def stop(self, id: int) -> None:
        """End a member's process in good order."""
        await self.members.pop(id).close()

    def status(self, id: int) -> dict[str, Any]:
        """What a member says of itself."""
        return self.members[id].status()

    def summary(self) -> ClusterStatus:
        """What `cluster.status()` would return."""
        spec = ClusterSpec(name=CLUSTER, uuid=UUID, secret=SECRET, settings=ClusterSettings())
        return summarize(spec, {id: self.status(id) for id in self.members}, ())

    def counters(self, id: int) -> dict[str, int]:
        """What a member's transport counted."""
        return dict(self.members[id].transports.transport.counters)

    async def wait_for_counter(self, id: int, counter: str, count: int = 1) -> None:
        """Wait until a member's transport counted something so often."""
        await wait_until(lambda: self.counters(id)[counter] >= count, counter)

    async def connected(self, id: int, peer: int) -> None:
        """Wait until a member is connected to a peer."""
        await wait_until(lambda: peer in self.status(id)["connections"], f"{id} meets {peer}")

    def leader(self) -> int:
        """The leader of the newest term; 0: none."""
        leading = [
            (status["term"], id)
            for id in self.members
            if (status := self.status(id)).get("role") == "leader"
        ]
        return max(leading, default=(0, 0))[1]

    def client(self, **settings: Any) -> AsyncClient:
        """A client over TCP."""

        def transport(handler: ClientHandler) -> TcpClientTransport:
            return TcpClientTransport(
                client_greeting(), SECRET, handler, MemberCodec(), random=random.Random(1), group=0
            )

        client = AsyncClient(transport, self.addresses(), None, ClientSettings(**settings))
        self._clients.append(client)
        return client

    async def close(self) -> None:
        """End everything."""
        for client in self._clients:
            await client.close()
        for id in list(self.members):
            await self.stop(id)


def client_greeting() -> Greeting:
    """A client's; its version is this one's."""
    return Greeting(SUPPORTED_VERSIONS, UUID, 0, 0, 0, 0, None)


@asynccontextmanager
async def local_cluster(path: Path, **spec: Any) -> AsyncIterator[LocalCluster]:
    """A local cluster that is closed at the end, with the collector as it was before."""
    before = gc.get_threshold()
    made = LocalCluster(path, **spec)
    try:
        yield made
    finally:
        await made.close()
        gc.unfreeze()  # serving members freeze what there is
        gc.set_threshold(*before)


def run_async(story: Callable[[], Awaitable[None]]) -> None:
    """Run a story on the loop that Ray uses; what a callback raised unseen fails the test."""
    unseen: list[dict[str, Any]] = []

    async def whole() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, what: unseen.append(what))
        async with asyncio.timeout(2 * DEADLINE_S):
            await story()

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(whole())
    assert unseen == []


def wrap_stores(patch: pytest.MonkeyPatch, wrap: WrapStore) -> None:
    """Put something of a test's own between members and their stores."""
    original = directory.MemberDirectory.open_store

    def open_store(held: directory.MemberDirectory) -> Any:
        store = original(held)
        wrapped: Any = wrap(held.identity.replica, store)
        frees = ("has_garbage", "reclaim", "has_large_deletions", "free_large_deletions")
        for name in ("path", "trim_log", "missing_file", *frees):
            setattr(wrapped, name, getattr(store, name))
        return wrapped

    patch.setattr(directory.MemberDirectory, "open_store", open_store)
