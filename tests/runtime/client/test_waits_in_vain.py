"""A wait ends with the error of other calls once it cannot end otherwise, and not before."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

import pytest

from raycons import errors
from raycons.features.kv.handle import AsyncKv
from raycons.features.locks.handles import AsyncLock, lock_claim_request
from raycons.features.queues import AsyncQueue
from raycons.features.queues.builder import QueueOperationBuilder
from raycons.runtime.client.retrying import retry_until_served
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.codecs import codec_named
from raycons.runtime.state_machines.kv.formats import ALL_OPERATIONS
from raycons.runtime.transport.contract import Address, PeerId

from .cluster import ADDRESSES, Cluster

SETTINGS = ClientSettings(rediscovery_interval_s=0.01)


class LocalCluster:
    """A cluster in this process, whose only lock and semaphore are taken."""

    def __init__(self) -> None:
        self.cluster = Cluster()
        self.cluster.version = ALL_OPERATIONS
        self.client = AsyncClient(self.cluster.transport, ADDRESSES, self.search, SETTINGS)
        self.error: errors.RayconsError = errors.Unavailable("no member answers")
        self.searches = 0

    async def search(self) -> Mapping[PeerId, Address]:
        self.searches += 1
        raise self.error

    async def searched(self, times: int) -> None:
        end = self.searches + times
        async with asyncio.timeout(10):
            while self.searches < end:  # noqa: ASYNC110 - each turn of the loop is progress
                await asyncio.sleep(0)

    def lock(self, kind: str) -> AsyncLock:
        return AsyncLock(
            self.client.coordinator.claim_session, "a", lock_claim_request(kind, "a", 1, 1, None)
        )

    def queue(self) -> AsyncQueue[bytes]:
        return AsyncQueue(
            self.client, QueueOperationBuilder("a", codec_named("bytes"), self.client.settings)
        )

    def waits(self) -> dict[str, Callable[[], Awaitable[object]]]:
        return {
            "lock": self.lock("lock").acquire,
            "lock with a timeout": lambda: self.lock("lock").acquire(timeout=60),
            "semaphore": self.lock("semaphore").acquire,
            "election": self.lock("election").acquire,
            "item": self.queue().take,
            "item with a timeout": lambda: self.queue().take(timeout=60),
            "items": lambda: self.queue().take_many(3),
            "change": lambda: anext(AsyncKv(self.client).watch("a")),
        }


@pytest.mark.slow
@pytest.mark.parametrize("error", [errors.Unreachable, errors.ClusterLost])
def test_every_wait_ends_when_the_cluster_is_gone_for_good(
    error: type[errors.RayconsError],
) -> None:
    async def main() -> None:
        local_cluster = LocalCluster()
        complaints: list[object] = []
        local_cluster.client._loop.set_exception_handler(
            lambda _, context: complaints.append(context)
        )
        for kind in ("lock", "semaphore", "election"):
            await local_cluster.lock(kind).acquire()
        waits = {
            what: asyncio.ensure_future(call()) for what, call in local_cluster.waits().items()
        }
        await AsyncKv(local_cluster.client).put("b", b"1")
        for member in ADDRESSES:
            local_cluster.cluster.kill(member)
        waits["late lock"] = asyncio.ensure_future(local_cluster.lock("lock").acquire())
        await local_cluster.searched(5)
        assert not [what for what, wait in waits.items() if wait.done()]
        local_cluster.error = error("it is gone")
        await asyncio.wait(waits.values(), timeout=5)
        assert {what: type(told(wait)) for what, wait in waits.items()} == dict.fromkeys(
            waits, error
        )
        later = {
            what: asyncio.ensure_future(call()) for what, call in local_cluster.waits().items()
        }
        await asyncio.wait(later.values(), timeout=5)
        assert {what: type(told(wait)) for what, wait in later.items()} == dict.fromkeys(
            later, error
        )
        with pytest.raises(error, match="it is gone"):
            await AsyncKv(local_cluster.client).get("b")
        await local_cluster.client.close()
        assert not complaints

    asyncio.run(main())


def test_errors_of_a_lost_cluster_keep_no_earlier_calls_alive() -> None:
    async def main() -> None:
        local_cluster = LocalCluster()
        kv = AsyncKv(local_cluster.client)
        await kv.put("a", b"1")
        local_cluster.error = errors.ClusterLost("it is gone")
        for member in ADDRESSES:
            local_cluster.cluster.kill(member)
        frames = []
        for _ in range(4):
            with pytest.raises(errors.ClusterLost) as raised:
                await kv.get("a")
            frames.append(len(raised.traceback))
        assert frames[1:] == 3 * frames[1:2]

    asyncio.run(main())


@pytest.mark.slow
def test_a_result_that_can_never_be_stored_is_not_stored_for_ever() -> None:
    """Such as that of a step that calls `ray.shutdown` at its end."""
    failures = iter([errors.OutcomeUnknown("no answer"), errors.Unreachable("it is gone")])

    async def store() -> None:
        raise next(failures)

    with pytest.raises(errors.Unreachable):
        asyncio.run(retry_until_served(store))


def told(wait: asyncio.Future[object]) -> BaseException | None:
    return wait.exception() if wait.done() else None
