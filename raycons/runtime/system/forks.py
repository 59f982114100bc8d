"""Runs work in a forked copy of this process, which neither blocks nor harms the process itself.

The copy would hold everything that the process holds, so it gives up all files and connections at
once. It dies with the thread that has started it, and ends without any exit handler.

It has only one thread. So it hangs if it needs a lock or a pool of another thread, as every
operation of polars does. The parent recognizes this, because the child sleeps without using a core.

The parent kills a child that uses up the memory. Ray would kill the parent instead, and in a pod,
the kernel would kill every process.
"""

import contextlib
import ctypes
import enum
import gc
import mmap
import os
import re
import resource
import select
import signal
import struct
import threading
import warnings
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import NoReturn

from raycons.config import MIB
from raycons.runtime.system import LINUX, own
from raycons.util import thread_locks

CAN_FORK = LINUX  # the system libraries of macOS crash in a child
NICENESS = 10  # it yields to the parent, but still finishes on a busy host
MAX_CPU_S = 900
TICK_S = 0.25
LOOKS = 25  # at the memory, in each tick
SMALL_BYTES = 16 * MIB  # a child may take so much of the margin
DEADLOCK_TICKS = 4  # for which it waits for a lock, without any progress
SLEEP_TICKS = 100  # for which it waits for anything else

_PR_SET_PDEATHSIG = 1
_LENGTH = struct.Struct("q")
_DONE = -1  # in place of a length
# What Python, SQLite and CUDA say in a child.
_NEEDS_PARENT = re.compile(
    r"Bad file descriptor|disk I/O error|locking protocol|forked|initialization error"
)

Work = Callable[[], Iterable[bytes]]

_pulse: mmap.mmap  # in a child: a byte that its parent can read


def needs_parent(error: str) -> bool:
    """Whether this error in a child says that it lacks the parent's files or devices."""
    return bool(_NEEDS_PARENT.search(error))


@contextlib.contextmanager
def allow_waiting() -> Iterator[None]:
    """In a child: a block in which Python code may sleep or wait, without counting as hung.

    Python runs a signal's handler during its own waits, but not during those of an extension.
    """

    def answer(*_: object) -> None:
        _pulse[0] = (_pulse[0] + 1) % 256

    signal.signal(signal.SIGURG, answer)
    try:
        yield
    finally:
        signal.signal(signal.SIGURG, signal.SIG_DFL)  # which ignores it


class End(enum.Enum):
    """How a child has ended."""

    DONE = enum.auto()
    DIED = enum.auto()
    HUNG = enum.auto()
    OUT_OF_MEMORY = enum.auto()


class Child:
    """A child that runs `work`, and sends what that yields. Raises OSError if it cannot start.

    Attributes:
        messages: those that have arrived; take them from the left.
        end: None until it has ended, and all its messages have arrived.
        cause: of its death, as in "the process was killed by SIGSEGV".
        cpu_s: the processor time that it has used, once it has ended.
        peak_bytes: its memory, including what it shared with the parent.
        shared_bytes: the memory of the parent.
    """

    def __init__(
        self,
        work: Work,
        on_news: Callable[[], None],
        niceness: int = NICENESS,
        left_bytes: Callable[[], int] = lambda: 0,
    ) -> None:
        """`on_news` is called on another thread, for the first waiting message and at the end.

        `left_bytes` is how much more memory may be used.
        """
        self.messages: deque[bytes] = deque()
        self.end: End | None = None
        self.cause = "ended"
        self.cpu_s, self.peak_bytes, self.shared_bytes = 0.0, 0, own.resident_bytes()
        self._on_news, self._left_bytes = on_news, left_bytes
        self._min_left_bytes = min(0, left_bytes() - SMALL_BYTES)
        self._pulse = mmap.mmap(-1, 1)
        self._lock = thread_locks.Lock()  # so that no signal goes to the next owner of its id
        self._is_reaped = False
        parent, prctl = os.getpid(), ctypes.CDLL(None).prctl
        self._pipe, writing = os.pipe()
        try:
            with warnings.catch_warnings(action="ignore"):  # about the other threads
                self.pid = os.fork()
        except OSError:
            os.close(self._pipe)
            os.close(writing)
            raise
        if self.pid == 0:
            _run(work, writing, self._pulse, lambda: _detach(parent, prctl, writing, niceness))
        os.close(writing)
        threading.Thread(target=self._receive, name="raycons-child", daemon=True).start()

    def kill(self, number: int = signal.SIGKILL) -> None:
        """Send it a signal, unless it has ended."""
        with self._lock, contextlib.suppress(ProcessLookupError):
            if not self._is_reaped:
                os.kill(self.pid, number)

    def _receive(self) -> None:
        end = End.DIED
        try:
            while (length := _LENGTH.unpack(self._read(_LENGTH.size))[0]) != _DONE:
                self.messages.append(self._read(length))
                if len(self.messages) == 1:
                    self._on_news()
            end = End.DONE
        except (TimeoutError, MemoryError) as error:
            end = End.HUNG if isinstance(error, TimeoutError) else End.OUT_OF_MEMORY
            self.kill()
        except EOFError:
            pass
        finally:
            os.close(self._pipe)
            self._reap()
            if end is End.OUT_OF_MEMORY:
                self.cause = "needed more memory than the host has free"
            self.end = end
            self._on_news()

    def _read(self, size: int) -> bytes:
        parts = []
        while size:
            self._await_data()
            parts.append(os.read(self._pipe, size))
            if not parts[-1]:
                raise EOFError
            size -= len(parts[-1])
        return b"".join(parts)

    def _await_data(self) -> None:
        """Count ticks instead of time, so that a pause of the whole host is no hang."""
        poll, idle, used = select.poll(), 0, b""
        poll.register(self._pipe, select.POLLIN)
        while not any(poll.poll(1000 * TICK_S / LOOKS) or self._look() for _ in range(LOOKS)):
            before, fields = used, self._proc("stat").rpartition(b")")[2].split()
            used = b" ".join([*fields[11:13], self._pulse[:]])  # the time of all its threads
            idle = idle + 1 if fields[:1] == [b"S"] and used == before else 0
            if idle >= (DEADLOCK_TICKS if b"futex" in self._proc("wchan") else SLEEP_TICKS):
                raise TimeoutError
            if idle:
                self.kill(signal.SIGURG)  # see `allow_waiting`

    def _look(self) -> bool:
        if self._left_bytes() < self._min_left_bytes:
            raise MemoryError
        return False

    def _proc(self, name: str) -> bytes:
        with contextlib.suppress(OSError):
            return Path(f"/proc/{self.pid}/{name}").read_bytes()
        return b""

    def _reap(self) -> None:
        with contextlib.suppress(ChildProcessError):  # if this process ignores SIGCHLD
            os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOWAIT)
        with self._lock, contextlib.suppress(ChildProcessError):
            self._is_reaped = True
            _, status, usage = os.wait4(self.pid, 0)
            self.cpu_s, self.peak_bytes = usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024
            self.cause = _cause(os.waitstatus_to_exitcode(status))


def _cause(code: int) -> str:
    if code >= 0:
        return f"exited with status {code}"
    name = signal.Signals(-code).name if -code in set(signal.Signals) else f"signal {-code}"
    hints = {"SIGKILL": ", probably for lack of memory", "SIGXCPU": f" after {MAX_CPU_S} s"}
    return f"was killed by {name}{hints.get(name, '')}"


def _run(work: Work, pipe: int, pulse: mmap.mmap, detach: Callable[[], None]) -> NoReturn:
    global _pulse
    status, _pulse = 1, pulse
    try:
        detach()
        with open(pipe, "wb", closefd=False) as file:
            for message in work():
                file.write(_LENGTH.pack(len(message)))
                file.write(message)
                file.flush()
            file.write(_LENGTH.pack(_DONE))
        status = 0
    finally:
        os._exit(status)


def _detach(parent: int, prctl: Callable[..., int], pipe: int, niceness: int) -> None:
    gc.disable()  # it must not finalize the parent's garbage
    prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)
    # Replace each file by one that refuses all use. If the numbers became free, an inherited object
    # could write to the next file that gets its number.
    unusable = os.open("/", os.O_PATH)
    for file in {*map(int, os.listdir("/proc/self/fd"))} - {1, 2, pipe, unusable}:
        os.dup2(unusable, file)
    signal.set_wakeup_fd(-1)
    for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
        signal.signal(number, signal.SIG_DFL)  # Ray's handlers would report the member's end
    os.nice(niceness)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with contextlib.suppress(ValueError):  # the limit is lower already
        resource.setrlimit(resource.RLIMIT_CPU, (MAX_CPU_S, MAX_CPU_S + 1))
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")  # the kernel kills it first
