"""An interrupt at any point of a blocking call leaves nothing acquired behind."""

import contextlib
import os
import sys
import time
from collections.abc import Callable
from types import CodeType, FrameType
from typing import Any

import msgspec
import pytest

import raycons
from raycons.features.locks.blocking import Lease, Lock
from raycons.features.locks.handles import lock_claim_request
from raycons.features.locks.lease import AsyncLease
from raycons.features.queues.blocking import Queue
from raycons.features.queues.builder import QueueOperationBuilder
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.interrupts import starts_uninterrupted
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.codecs import codec_named
from raycons.runtime.state_machines.kv.coordination import (
    ClaimsListed,
    GetQueueLengths,
    ListClaims,
    QueueLengths,
)
from raycons.runtime.state_machines.kv.formats import ALL_OPERATIONS, Replies

from .cluster import ADDRESSES, Cluster

PATIENCE_S = 10.0
PACKAGE = os.path.dirname(raycons.__file__) + os.sep


class Strike:
    """Interrupts the calling thread at one of the points where CPython handles signals.

    These are the starts of functions, and the returns of calls into C.
    """

    def __init__(self, at: int, instead: Callable[[], object] | None = None) -> None:
        """`instead`: what another thread does there, which CPython may switch to."""
        self.left = at
        self._instead = instead
        self.struck = ""

    def __enter__(self) -> None:
        sys.setprofile(self._look)

    def __exit__(self, *error: object) -> None:
        sys.setprofile(None)

    def _look(self, frame: FrameType, event: str, argument: Any) -> None:
        code = frame.f_code
        if PACKAGE not in code.co_filename or event not in ("call", "c_return"):
            return
        if event == "call" and not handles_signals_at_start(code):
            return
        self.left -= 1
        if self.left < 0 and not self.struck:
            self.struck = f"{event} in {code.co_qualname}, line {frame.f_lineno}"
            if self._instead is None:
                raise KeyboardInterrupt
            self._instead()


def handles_signals_at_start(code: CodeType) -> bool:
    def plain() -> None: ...

    def patched() -> None: ...

    starts_uninterrupted(patched)
    resume = set(plain.__code__.co_code[:2]) ^ set(patched.__code__.co_code[:2])
    assert resume == {0, 2}
    opcode = plain.__code__.co_code[0]
    pairs = zip(code.co_code[::2], code.co_code[1::2], strict=True)
    return next(argument for each, argument in pairs if each == opcode) < 2


class LocalCluster:
    """A cluster in this process, and one blocking client."""

    def __init__(self) -> None:
        self.cluster = Cluster()
        self.cluster.version = ALL_OPERATIONS
        self.client = BlockingClient(self._connect)
        self.locks = 0

    async def _connect(self) -> AsyncClient:
        return AsyncClient(self.cluster.transport, ADDRESSES)

    def lock(self) -> Lock:
        self.locks += 1  # another one each time, so that a lock left behind blocks nobody
        name = f"lock {self.locks}"
        return Lock(self.client, name, lock_claim_request("lock", name, 1, 1, None), None)

    def lease(self) -> Lease:
        def make(client: AsyncClient, lose: Callable[[str], object]) -> AsyncLease:
            return AsyncLease(client.coordinator.leases, 10.0, lose)

        return Lease(self.client, make, None)

    def queue(self) -> Queue[bytes]:
        codec = codec_named("bytes")
        return Queue(
            self.client, QueueOperationBuilder("q", codec, self.client.settings, attempts=0)
        )

    def held(self) -> int:
        """How many locks, items and leases are held, without the lease of the locks."""
        answer = self.cluster.machine.query(
            msgspec.msgpack.encode((ListClaims(b""), GetQueueLengths(b"")))
        )
        claims, lengths = msgspec.msgpack.decode(answer, type=Replies)
        assert isinstance(claims, ClaimsListed)
        assert isinstance(lengths, QueueLengths)
        leases = len(self.cluster.key_value._leases._leases) - 1
        return len(claims.claims) + sum(each.taken for each in lengths.queues) + leases


def enter_lock(local_cluster: LocalCluster) -> None:
    with local_cluster.lock():
        pass


def acquire_lock(local_cluster: LocalCluster) -> None:
    lock = local_cluster.lock()
    assert lock.acquire()
    sys.setprofile(None)
    lock.release()


def begin_lease(local_cluster: LocalCluster) -> None:
    with local_cluster.lease():
        pass


def take_item(local_cluster: LocalCluster) -> None:
    with local_cluster.queue().take():
        pass


def take_items(local_cluster: LocalCluster) -> None:
    with local_cluster.queue().take_many(3) as items:
        assert items


def take_next_items(local_cluster: LocalCluster) -> None:
    with local_cluster.queue().take_many(2) as items, items.next():
        pass


def work_off(local_cluster: LocalCluster) -> None:
    left = [True, False, None]  # a success, a failure, and the end

    def function(value: bytes) -> None:
        match left.pop(0):
            case False:
                raise KeyError(value)
            case None:
                raise SystemExit

    with contextlib.suppress(SystemExit):
        local_cluster.queue().work(function)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:coroutine")  # one that was made, and then interrupted
@pytest.mark.filterwarnings("ignore:Exception ignored in.*generator")  # interrupted as it closes
@pytest.mark.parametrize(
    "work",
    [enter_lock, acquire_lock, begin_lease, take_item, take_items, take_next_items, work_off],
)
def test_nothing_stays_held(work: Callable[[LocalCluster], None]) -> None:
    local_cluster = LocalCluster()
    local_cluster.queue().put_all([b"%d" % number for number in range(2000)])
    enter_lock(local_cluster)  # the client's lease lasts from now on
    at, finished = 0, False
    while not finished:
        strike = Strike(at)
        with contextlib.suppress(KeyboardInterrupt), strike:
            work(local_cluster)
        finished = not strike.struck
        enter_lock(local_cluster)  # after what the interrupted call may have begun
        deadline = time.monotonic() + PATIENCE_S
        while local_cluster.held():
            assert time.monotonic() < deadline, f"something is held after {strike.struck}"
            time.sleep(0.001)
        at += 1
    assert at > 20
    local_cluster.client.close()
