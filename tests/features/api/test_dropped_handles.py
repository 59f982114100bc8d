"""Handles that are never closed, or closed late: on another loop, or when the interpreter exits."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from raycons.features.api.blocking import Cluster
from raycons.features.api.handle import AsyncCluster
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.background import background
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.settings import ClusterSettings
from tests.runtime.client import cluster as fakes
from tests.waiting import eventually

ROOT = Path(__file__).parents[3]


async def opened(members: fakes.Cluster) -> AsyncCluster:
    cluster_spec = ClusterSpec(name="prod", uuid="1", secret=b"", settings=ClusterSettings())
    return AsyncCluster(cluster_spec, AsyncClient(members.transport, fakes.ADDRESSES))


def handle_on(members: fakes.Cluster) -> Cluster:
    return Cluster(background().run(opened(members)))


def test_a_dropped_handle_closes_its_connections() -> None:
    members = fakes.Cluster()
    handle = handle_on(members)
    kv = handle.kv()
    del handle  # the store's handle uses the connections still
    assert kv.put("a", b"1") == 1
    draft = kv.txn().then(kv.op.put("a", b"2"))
    del kv
    assert draft.commit().succeeded
    with pytest.warns(ResourceWarning, match=r"cluster 'prod' was dropped without close\(\)"):
        del draft
    eventually(lambda: members.transports[0].closed)
    assert len(members.machine) == 0  # the session ended


def test_a_dropped_handle_for_asyncio_closes_its_connections() -> None:
    members = fakes.Cluster()

    async def kv_alone() -> AsyncKv[bytes]:
        return (await opened(members)).kv()

    async def main() -> None:
        kv = await kv_alone()
        assert await kv.put("a", b"1") == 1
        draft = kv.txn().then(kv.op.put("a", b"2"))
        del kv
        assert (await draft.commit()).succeeded
        with pytest.warns(ResourceWarning, match="prod"):
            del draft
        while not members.transports[0].closed:  # noqa: ASYNC110 - each turn is progress
            await asyncio.sleep(0)

    asyncio.run(main())


def test_a_closed_handle_is_dropped_in_silence(recwarn: pytest.WarningsRecorder) -> None:
    with handle_on(fakes.Cluster()) as handle:
        handle.kv().put("a", b"1")
    del handle
    assert not [warning for warning in recwarn if warning.category is ResourceWarning]


@pytest.mark.parametrize("still_runs", [True, False])
def test_a_handle_for_asyncio_may_be_closed_on_another_loop(still_runs: bool) -> None:
    members = fakes.Cluster()
    with asyncio.Runner() as home:
        handle = home.run(opened(members))
        home.run(handle.kv().put("a", b"1"))
        if still_runs:
            home.run(asyncio.to_thread(asyncio.run, handle.close()))
            assert members.transports[0].closed
    if not still_runs:
        asyncio.run(handle.close())


AT_EXIT = """
import sys
from tests.features.api.test_dropped_handles import fakes, handle_on

class Service:
    def __init__(self):
        self.cluster = handle_on(fakes.Cluster())
        self.kv = self.cluster.kv()
        self.kv.put("a", b"1")

    def __del__(self):
        assert sys.is_finalizing()
        try:
            self.kv.put("a", b"2")
        except Exception as error:
            print(type(error).__name__, error, flush=True)
        self.cluster.close()
        print("closed", flush=True)

def served():
    with handle_on(fakes.Cluster()) as cluster:
        yield cluster

service = Service()
generator = served()
next(generator)
"""


@pytest.mark.usefixtures("processes")
def test_closing_a_handle_while_the_interpreter_ends_does_not_wait() -> None:
    program = [sys.executable, "-c", AT_EXIT]
    ended = subprocess.run(
        program, cwd=ROOT, capture_output=True, text=True, timeout=60, check=True
    )
    assert ended.stderr == ""
    told, closed = ended.stdout.splitlines()
    assert told.startswith("Closed the interpreter is shutting down")
    assert closed == "closed"
