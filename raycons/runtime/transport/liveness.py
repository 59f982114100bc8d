"""Lets members notice at once that another member on their host was killed.

When a process is killed, the kernel first frees its memory, and then closes its files and
connections. Freeing took 15 to 20 ms for a small member, and 0.2 ms for each additional MB. But the
files of a thread with its own file table close as soon as that thread ends: 0.5 to 5 ms after the
signal, whatever the size of the process. (The last thread to end frees the memory. A member has
about fifty threads, so it is rarely this one.)

Each member therefore has such a thread, which holds a listening socket and sleeps. Peers connect to
it and are never accepted, so the only event on such a connection is its end. The socket's name is
the random number of the store's opening, which peers know from the greeting. The socket has no
file, as in `local`, and is only visible on the same host. Other hosts use `remote_liveness`.
"""

import _thread
import asyncio
import contextlib
import ctypes
import gc
import logging
import os
import select
import signal
import socket
import struct
import threading
from collections.abc import Callable, Iterator

from raycons.runtime.system import LINUX
from raycons.runtime.transport.local import connect_by_name
from raycons.runtime.transport.tasks import start_task
from raycons.util import thread_locks

BACKLOG = 4096  # the most peers that can ever connect: a disconnected one keeps its place
START_S = 1.0  # the longest time that the loop waits for the thread

_CLOSE_RANGE = 436  # a system call since Linux 5.9, which not every C library names
_UNSHARE = 2  # lets this thread have its own file table
_LAST = 2**32 - 1

log = logging.getLogger(__name__)


class LivenessSocket:
    """Lasts until `close`, or until the process ends; does nothing on systems without support."""

    def __init__(self, opening: int) -> None:
        """`opening` is the number in the member's greeting."""
        self._ends: tuple[int, ...] = ()
        self._errors: list[OSError] = []
        if LINUX:
            self._begin(_name(opening))

    def close(self) -> None:
        ends, self._ends = self._ends, ()
        if ends:
            os.write(ends[1], b".")
        for end in ends:
            os.close(end)

    def _begin(self, name: str) -> None:
        ends = os.pipe()
        decided = thread_locks.Event()
        thread = threading.Thread(
            target=self._hold, args=(name, ends[0], decided), name="raycons-lifeline", daemon=True
        )
        with _collector_paused():
            thread.start()
            if decided.wait(START_S):
                self._ends = ends  # otherwise the thread itself closes them, once it runs
        for error in self._errors:  # logged here, because a log may be a file
            log.info("event=no-lifeline reason=%r", error)

    def _hold(self, name: str, until: int, decided: threading.Event) -> None:
        """Runs on a separate thread, without the process's files, and with signals blocked."""
        try:
            signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
            _keep_only(until)
            with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as held:
                held.bind(name)
                held.listen(BACKLOG)
                decided.set()
                os.read(until, 1)
        except OSError as error:
            self._errors.append(error)
        finally:
            decided.set()


def hold_in_thread(file: int) -> bool:
    """Keep a connection open in a new thread's own file table, until the other side closes it.

    Returns whether that was possible. If so, the caller closes its own descriptor.
    """
    poll = ctypes.CDLL(None).poll
    readable = ctypes.create_string_buffer(struct.pack("ihh", file, select.POLLIN, 0))
    decided = thread_locks.Event()
    held = False

    def hold() -> None:
        nonlocal held
        try:
            signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
            _keep_only(file)
            held = True
        except OSError:
            return
        finally:
            decided.set()
        # Unlike `select.poll` and `threading.Thread`, this allocates nothing when the thread wakes
        # up and ends, so it cannot trigger the garbage collector.
        while poll(readable, 1, -1) < 0:
            pass

    with _collector_paused(), contextlib.suppress(RuntimeError):  # too many threads
        _thread.start_new_thread(hold, ())
        decided.wait()
    return held


@contextlib.contextmanager
def _collector_paused() -> Iterator[None]:
    """An object that is collected on a thread with its own file table closes the wrong file."""
    collects = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if collects:
            gc.enable()


def _keep_only(file: int) -> None:
    """Separate this thread's files from the process's, and close all but one of them."""
    call = ctypes.CDLL(None, use_errno=True).syscall
    call.argtypes = [ctypes.c_long, ctypes.c_uint, ctypes.c_uint, ctypes.c_uint]
    if call(_CLOSE_RANGE, file + 1, _LAST, _UNSHARE):
        raise OSError(ctypes.get_errno(), "the kernel gives a thread no files of its own")
    if file:
        call(_CLOSE_RANGE, 0, file - 1, 0)


class LivenessWatch(asyncio.Protocol):
    """A peer's end of a liveness socket; does nothing if the liveness socket is out of reach."""

    def __init__(self, opening: int, cut: Callable[[], None]) -> None:
        """`cut` is called when the member with this `opening` ends, unless `release` came first."""
        self._cut: Callable[[], None] | None = cut
        self._transport: asyncio.BaseTransport | None = None
        self._task: asyncio.Task[None] | None = None
        try:
            sock = connect_by_name(_name(opening)) if LINUX else None
        except OSError:  # too many open files
            return
        if sock is not None:
            self._task = start_task(self._watch(sock), "watch a liveness socket")

    @property
    def is_in_reach(self) -> bool:
        """Whether the liveness socket was found on this host."""
        return self._task is not None

    @property
    def is_connected(self) -> bool:
        """Whether there is a liveness socket at the other end."""
        return self._transport is not None

    def release(self) -> None:
        """Stop watching: `cut` is not called any more."""
        self._cut = None
        if self._transport is not None:
            self._transport.close()

    async def _watch(self, sock: socket.socket) -> None:
        await asyncio.get_running_loop().create_unix_connection(lambda: self, sock=sock)
        if self._transport is None:
            sock.detach()  # uvloop closed it, and another file may have its descriptor by now
        elif self._cut is None:
            self._transport.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        cut, self._cut = self._cut, None
        if cut is not None:
            cut()


def _name(opening: int) -> str:
    return f"\0raycons/lifeline/{opening:x}"
