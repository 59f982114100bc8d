"""Peers notice the end of a killed member before the kernel has freed its memory."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from raycons.runtime.transport import connection, tcp
from raycons.runtime.transport.liveness import LivenessSocket, LivenessWatch, hold_in_thread

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it is Linux's way of ending")

OPENING = os.getpid()  # of a member: any number that no other one has

# A process with memory that takes the kernel some 50 ms to free, a liveness socket, and an open
# pipe. Its threads are as many as a member's: the last one of all frees the memory before its
# files.
LARGE = f"""
import mmap, threading, time
from raycons.runtime.transport.liveness import LivenessSocket

lifeline = LivenessSocket({OPENING})
memory = mmap.mmap(-1, 400 << 20, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
memory.madvise(mmap.MADV_NOHUGEPAGE)
for page in range(0, len(memory), mmap.PAGESIZE):
    memory[page] = 1
for _ in range(40):
    threading.Thread(target=time.sleep, args=(60,), daemon=True).start()
print("ready", flush=True)
time.sleep(60)
"""


on_one_host = pytest.mark.parametrize("play", ["asyncio", "uvloop"], indirect=True)
between_hosts = pytest.mark.parametrize(
    "play", ["asyncio as between hosts", "uvloop as between hosts"], indirect=True
)
ATTEMPTS = 4  # by chance the liveness socket's thread can be the last one


@pytest.fixture
def start_large() -> Iterator[Callable[[], subprocess.Popen[bytes]]]:
    with ExitStack() as started:

        def start() -> subprocess.Popen[bytes]:
            command = [sys.executable, "-c", LARGE]
            process = started.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
            started.callback(process.kill)
            assert process.stdout is not None
            assert process.stdout.readline() == b"ready\n"
            os.set_blocking(process.stdout.fileno(), False)
            return process

        yield start


@pytest.mark.usefixtures("processes")
@on_one_host
def test_a_killed_process_is_missed_while_it_still_has_its_files(
    play: Callable[[Any], None], start_large: Callable[[], subprocess.Popen[bytes]]
) -> None:
    async def files_are_open_at_the_end(transport_factory: Any) -> bool:
        large = start_large()
        assert large.stdout is not None
        ended = asyncio.Event()
        liveness_watch = LivenessWatch(OPENING, ended.set)
        await transport_factory.eventually(lambda: liveness_watch.is_connected)
        os.kill(large.pid, signal.SIGKILL)
        await ended.wait()
        assert not liveness_watch.is_connected
        found = large.stdout.read()  # b"": the end of the pipe
        large.wait()
        return found is None

    async def scenario(transport_factory: Any) -> None:
        for _ in range(ATTEMPTS):
            if await files_are_open_at_the_end(transport_factory):
                return
        pytest.fail("its files were closed each time")

    play(scenario)


@on_one_host
def test_closing_a_liveness_socket_notifies_its_holders_and_leaves_nothing(
    play: Callable[[Any], None],
) -> None:
    async def hold_and_let_go(transport_factory: Any) -> None:
        cut: list[str] = []
        liveness_socket = LivenessSocket(OPENING)
        held = LivenessWatch(OPENING, lambda: cut.append("held"))
        released = LivenessWatch(OPENING, lambda: cut.append("released"))
        LivenessWatch(OPENING, lambda: cut.append("released at once")).release()
        await transport_factory.eventually(lambda: held.is_connected and released.is_connected)
        released.release()
        liveness_socket.close()
        liveness_socket.close()
        await transport_factory.eventually(lambda: cut)
        await transport_factory.eventually(lambda: "raycons-lifeline" not in _threads())
        nothing = LivenessWatch(OPENING, lambda: cut.append("nothing"))
        await asyncio.sleep(0.01)
        assert cut == ["held"]
        assert not nothing.is_connected

    async def scenario(transport_factory: Any) -> None:
        await hold_and_let_go(transport_factory)
        files = len(os.listdir("/proc/self/fd"))  # with what the loop opened once and for all
        await hold_and_let_go(transport_factory)
        await transport_factory.eventually(lambda: len(os.listdir("/proc/self/fd")) == files)

    play(scenario)


def test_a_peer_is_lost_with_its_liveness_socket_though_its_connections_are_open(
    play: Callable[[Any], None], request: pytest.FixtureRequest
) -> None:
    async def scenario(transport_factory: Any) -> None:
        _, told, two, _ = await transport_factory.pair()
        two._liveness_socket.close()
        if "between hosts" in request.node.name:
            await asyncio.sleep(0.05)
            assert told.named("lost") == []
            return
        await told.until_named("lost")
        await told.until_named("connected", 2)  # it lives, after all
        assert told.named("lost") == [(2,)]
        assert set(told.peers) == {2}

    play(scenario)


@between_hosts
def test_a_member_on_another_host_is_lost_with_the_thread_that_holds_its_watch(
    play: Callable[[Any], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    held: list[int] = []
    monkeypatch.setattr(connection, "hold_in_thread", lambda file: not held.append(os.dup(file)))

    async def scenario(transport_factory: Any) -> None:
        _, one, _, two = await transport_factory.pair()
        await transport_factory.eventually(lambda: len(held) == 2)
        assert one.named("lost") == two.named("lost") == []
        os.close(held.pop())
        assert await one.until_named("lost") == [(2,)]
        await transport_factory.eventually(lambda: len(held) == 3)  # both live, and watch again

    play(scenario)
    for file in held:
        os.close(file)


def test_a_thread_holds_a_connection_until_the_other_side_closes_it() -> None:
    ours, theirs = socket.socketpair()
    with theirs:
        with ours:
            assert hold_in_thread(ours.fileno())
        with pytest.raises(BlockingIOError):
            theirs.recv(1, socket.MSG_DONTWAIT)
        theirs.shutdown(socket.SHUT_WR)
        theirs.settimeout(15)
        assert theirs.recv(1) == b""


@between_hosts
@pytest.mark.parametrize("accepts_watches", [True, False], ids=["old kernel", "old release"])
def test_a_member_that_cannot_be_watched_stays_connected(
    play: Callable[[Any], None], monkeypatch: pytest.MonkeyPatch, accepts_watches: bool
) -> None:
    offered: list[int] = []
    monkeypatch.setattr(connection, "hold_in_thread", offered.append)
    monkeypatch.setattr(tcp, "LINUX", accepts_watches)

    async def scenario(transport_factory: Any) -> None:
        one, _, _, told = await transport_factory.pair()
        await transport_factory.eventually(lambda: len(offered) == 2 * accepts_watches)
        for count in range(1, 20):
            one.send(2, 0, (1, b""))
            await told.until_named("received", count)
        assert (told.named("lost"), len(offered)) == ([], 2 * accepts_watches)

    play(scenario)


def _threads() -> set[str]:
    return {thread.name for thread in threading.enumerate()}
