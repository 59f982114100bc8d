"""While a process works for a batch, it follows the waits and the permits of all its handles."""

import functools
from collections.abc import Iterator
from contextlib import contextmanager

from raycons.features.jobs.maps.running.cpu_loans import CpuLender
from raycons.features.jobs.maps.running.cpus import FreedCpu
from raycons.features.jobs.maps.running.permits import PermitStock
from raycons.features.rate_limits import loans
from raycons.runtime.client import long_waits
from raycons.runtime.client.blocking import BlockingClient
from raycons.runtime.client.shell import AsyncClient
from raycons.util import thread_locks

_lock = thread_locks.Lock()
_threads = 0  # that work for a batch; an actor has several, all for the same one


@contextmanager
def working_for(client: BlockingClient, id: str) -> Iterator[None]:
    """This thread works for the batch. Ray may use the process for other tasks afterwards."""
    global _threads
    with _lock:
        long_waits.handler, loans.may_keep_stock = _freed_cpu(client), _stock(client, id).may_keep
        _threads += 1
    try:
        yield
    finally:
        with _lock:
            _threads -= 1
            if not _threads:
                long_waits.handler = loans.may_keep_stock = None


@functools.lru_cache(maxsize=1)
def _freed_cpu(client: BlockingClient) -> FreedCpu:
    return FreedCpu(CpuLender(client.run(_itself)))


@functools.lru_cache(maxsize=4)
def _stock(client: BlockingClient, id: str) -> PermitStock:
    return PermitStock(client.run(_itself), id)


async def _itself(client: AsyncClient) -> AsyncClient:
    return client
