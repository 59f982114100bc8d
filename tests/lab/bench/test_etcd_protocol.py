"""The comparison of the gateway with etcd, and the client that counts the events of watches."""

import asyncio

import pytest
import uvloop

from raycons.errors import ClusterError
from raycons.lab.bench.suite.peers.cases import PeerCase, comparison_cases
from raycons.lab.bench.suite.peers.grpc_client import DATA, PREFIX, frame
from raycons.lab.bench.suite.peers.serving import PeerRunner
from raycons.lab.bench.suite.peers.watching import WatchLoad, WatchStream
from raycons.lab.bench.suite.runner import Measurement
from tests.cli.sandbox import Sandbox
from tests.lab.bench.test_peer_clients import Wire

KEY = b"the-key"


def responses(*messages: bytes, frame_bytes: int = 100) -> bytes:
    data = b"".join(PREFIX.pack(len(message)) + message for message in messages)
    parts = (data[first : first + frame_bytes] for first in range(0, len(data), frame_bytes))
    return b"".join(frame(DATA, 0, 1, part) for part in parts)


@pytest.mark.parametrize("cut_bytes", [1, 4, 11, 1000])
@pytest.mark.parametrize("frame_bytes", [1, 3, 100])
def test_events_are_counted_once_however_they_are_cut(cut_bytes: int, frame_bytes: int) -> None:
    stream = WatchStream(KEY, b"", 2, lambda: None)
    data = responses(b"created", b"created", KEY, KEY + b"..." + KEY, frame_bytes=frame_bytes)
    for first in range(0, len(data), cut_bytes):
        stream.data_received(data[first : first + cut_bytes])
    assert (stream.uncreated, stream.events) == (0, 3)


def test_a_change_waits_for_every_connection_and_faults_are_errors() -> None:
    async def main() -> None:
        watches = WatchLoad(KEY, b"", connections=2, each=2)
        one, two = watches.streams
        created = watches.delivered(0)
        for stream in watches.streams:
            assert not created.done()
            stream.connection_made(Wire())
            stream.data_received(responses(b"", b""))
        await created

        first = watches.delivered()
        one.data_received(responses(KEY, KEY))
        two.data_received(responses(KEY))
        assert not first.done()
        two.data_received(responses(KEY))
        await first

        second = watches.delivered()
        one.data_received(responses(KEY, KEY, KEY))
        with pytest.raises(ClusterError, match="more events than there were changes"):
            await second
        two.connection_lost(None)
        with pytest.raises(ClusterError, match="ended a stream"):
            await watches.delivered()

    asyncio.run(asyncio.wait_for(main(), 10))


@pytest.mark.usefixtures("ray_session")
def test_the_gateway_and_etcd_are_measured_by_one_client() -> None:
    loads = {"operations": ("write", "watch"), "clients": (2,), "seconds": 0.3, "warm_up_s": 0.0}
    cases = [
        case
        for case in comparison_cases(["gateway", "etcd"], **loads)
        if isinstance(case, PeerCase)
    ]
    assert [case.peer for case in cases] == ["gateway", "etcd"] * 2
    assert len({case.case.parameters["client"] for case in cases}) == 1

    async def measure() -> list[Measurement]:
        async with PeerRunner() as peers:
            return [await peers.measure(case, 0) for case in cases]

    for case, measured in zip(cases, uvloop.run(measure()), strict=True):
        each = 1000 if case.operation == "watch" else 1
        operations = measured.figures["operations_per_second"] * case.seconds
        in_flight = len(measured.samples) - round(operations / each)  # at the end
        assert 0 <= in_flight <= case.clients


@pytest.mark.long
def test_the_command_relates_the_gateway_to_etcd(sandbox: Sandbox) -> None:
    options = ("--peers", "etcd", "--operation", "read", "--seconds", "1", "--rounds", "1")
    _, gateway, etcd = sandbox.json("bench", "compare", *options)["rows"]
    ours, theirs = (row["operations_per_second"]["median"] for row in (gateway, etcd))
    assert gateway["ratios_to"] == etcd["subject"] == "etcd"
    assert gateway["throughput_ratio"]["median"] == pytest.approx(ours / theirs, abs=0.01)


@pytest.mark.long
def test_the_command_times_all_pages_of_the_gateway_and_of_etcd(sandbox: Sandbox) -> None:
    options = ("--peers", "etcd", "--operation", "page", "--seconds", "10", "--rounds", "1")
    gateway, etcd = sandbox.json("bench", "compare", *options)["rows"]
    ours, theirs = (row["p50_ms"]["median"] for row in (gateway, etcd))
    assert etcd["subject"] == "etcd"
    assert etcd["p50_ratio"]["median"] == pytest.approx(theirs / ours, abs=0.01)
