"""A client's actor calls fail for a moment, while the members and their leader stay the same."""

from queue import SimpleQueue
from typing import Any

import pytest

from raycons.runtime.client.background import background
from raycons.runtime.transport.actor import ActorClientTransport
from tests.runtime.cluster.cluster_factory import ClusterFactory


def test_queues_work_after_the_channel_has_reopened(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    channels, channel_opened = SimpleQueue(), ActorClientTransport.channel_opened

    def record(transport: ActorClientTransport, id: int, greeting: Any) -> Any:
        channels.put(transport._lines[id]._multiplexer.channel)
        return channel_opened(transport, id, greeting)

    monkeypatch.setattr(ActorClientTransport, "channel_opened", record)
    with cluster_factory.start(replicas=1, transport="actor") as cluster:
        queue = cluster.queue("jobs")
        queue.put("before")
        opened = [channels.get() for _ in range(channels.qsize())]
        background().loop.call_soon_threadsafe(opened[-1].reset, "a call failed")
        assert channels.get(timeout=60) is opened[-1]
        queue.put("after")
        assert [queue.take(timeout=60).value for _ in range(2)] == ["before", "after"]
