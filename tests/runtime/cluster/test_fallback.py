"""A driver that cannot reach the members' ports for a while uses actor calls meanwhile."""

import asyncio
from typing import Any

import pytest

import raycons.aio
from raycons.runtime.cluster import connection
from raycons.runtime.transport import fallback_client
from raycons.runtime.transport.contract import Address
from raycons.runtime.transport.dialer import Dialer
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import wait_until


class Firewall:
    """Keeps this process from ports that are named; the members go on among themselves."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.shut: set[int] = set()
        attempt, takes = Dialer._attempt, connection._accepts_connections

        async def attempt_if_open(dialer: Dialer) -> None:
            if dialer.address.port not in self.shut:
                await attempt(dialer)

        async def takes_if_open(at: Address) -> bool:
            return at.port not in self.shut and await takes(at)

        patch.setattr(Dialer, "_attempt", attempt_if_open)
        patch.setattr(connection, "_accepts_connections", takes_if_open)

    def shut_out(self, client: Any, members: set[int]) -> None:
        """End what is open to `members`, and let nothing through any more."""
        self.shut = {client.members[id].port for id in members}
        for pipe in [
            pipe for id, pipe in client._transport._chosen._sockets._pipes.items() if id in members
        ]:
            pipe.abort()


def test_members_out_of_reach_are_called_until_their_ports_answer_again(
    cluster_factory: ClusterFactory, recordings: Recordings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fallback_client, "GRACE_S", 0.3)
    firewall = Firewall(monkeypatch)
    cluster_factory.start(storage="memory")

    async def story() -> None:
        cluster = await raycons.aio.connect(cluster_factory.name)
        kv, client = recordings.wrap(cluster.kv()), cluster.client
        await kv.put("a", b"1")
        await wait_until(lambda: len(client.reachable) == 3, "all are connected")
        called = client._transport._chosen._by_call

        # Some only, the leader among them: it is called, the others keep their sockets.
        firewall.shut_out(client, {client.leader})
        lost = client.leader
        await kv.put("a", b"2", timeout=10)
        assert called <= {lost}
        await wait_until(lambda: called == {lost}, "the member out of reach is called")

        firewall.shut_out(client, {1, 2, 3})
        for number in range(20):
            await kv.put("b", str(number).encode(), timeout=10)
        await wait_until(lambda: called == {1, 2, 3}, "all are called")
        assert await kv.get("a") == b"2"

        firewall.shut = set()
        await wait_until(lambda: not called and len(client.reachable) == 3, "sockets again")
        await kv.put("c", b"3")
        assert await kv.get("b") == b"19"
        await cluster.close()

    asyncio.run(story())


@pytest.mark.slow
def test_a_lock_survives_the_return_to_sockets(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fallback_client, "GRACE_S", 0.3)
    firewall = Firewall(monkeypatch)
    cluster_factory.start(storage="memory")

    async def story() -> None:
        holder = await raycons.aio.connect(cluster_factory.name)
        await holder.kv().put("a", b"1")
        firewall.shut_out(holder.client, {1, 2, 3})
        called = holder.client._transport._chosen._by_call
        await wait_until(lambda: len(called) == 3, "all are called")
        other = await raycons.aio.connect(cluster_factory.name)  # keeps the shared channels open
        await other.kv().put("a", b"2")
        async with holder.lock("lock"):
            firewall.shut = set()
            await wait_until(lambda: not called, "sockets again")
            assert not await other.lock("lock").acquire(timeout=2)
        await other.close()
        await holder.close()

    asyncio.run(story())


def test_a_probe_can_be_cancelled_just_as_it_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the transport would act on a member that it has already forgotten."""

    async def story() -> None:
        connected = asyncio.get_running_loop().create_future()
        monkeypatch.setattr(connection, "probe", lambda host, port: connected)
        probing = asyncio.create_task(connection._accepts_connections(Address("127.0.0.1", 1)))
        await asyncio.sleep(0)
        connected.set_result(None)
        probing.cancel()
        await asyncio.wait([probing])
        assert probing.cancelled()

    asyncio.run(story())
