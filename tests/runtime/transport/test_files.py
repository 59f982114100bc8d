"""Clients leave enough open files to the member's store."""

import os
import resource
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from raycons.runtime.transport import files

Play = Callable[[Callable[[Any], Any]], None]


@pytest.fixture
def few_files() -> Iterator[int]:
    """Room for some twenty more open files in this process; gives how many are for clients."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    # Earlier tests may have closed some files below others that are open: fill these gaps.
    highest = max(map(int, os.listdir("/dev/fd")))
    fillers = [os.open(os.devnull, os.O_RDONLY)]
    while fillers[-1] < highest:
        fillers.append(os.open(os.devnull, os.O_RDONLY))
    resource.setrlimit(resource.RLIMIT_NOFILE, (2 * fillers[-1] + 50, before[1]))
    yield 25
    resource.setrlimit(resource.RLIMIT_NOFILE, before)
    for each in fillers:
        os.close(each)


def test_clients_are_refused_with_a_reason_before_the_store_lacks_files(
    play: Play, few_files: int
) -> None:
    async def scenario(transport_factory: Any) -> None:
        member, _ = await transport_factory.member(1)
        clients = []
        while not member.counters["rejected_crowd"]:
            client, told = transport_factory.client()
            clients.append((client, told))
            client.update_addresses({1: member.address})
            await told.until(lambda told=told: told.events)
        assert 1 < len(clients) <= few_files
        refused, told = clients[-1]
        assert "no room for more: close handles" in refused.why_unreachable(1)

        free = (
            files.free_descriptors() - files.reserved_descriptors() * 3 // 4 - 6
        )  # which two connections of peers need
        others = [os.open(os.devnull, os.O_RDONLY) for _ in range(free)]
        peer, told_peer = await transport_factory.member(2)  # members still find each other
        peer.update_addresses({1: member.address})
        await told_peer.until_named("connected")
        for file in others:
            os.close(file)

        for client, _ in clients[:-1]:
            await client.close()
        await told.until_named("connected")  # it tried again

    play(scenario)


def test_a_process_may_open_what_its_user_may() -> None:
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (before[1] // 2, before[1]))
    files.raise_file_limit()
    assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] == min(before[1], files.ENOUGH)
    resource.setrlimit(resource.RLIMIT_NOFILE, before)
