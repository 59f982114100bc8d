"""Other processes on this host. One that has ended, or is another user's, gives empty answers."""

import contextlib
import ctypes
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import psutil

from raycons.runtime.system import LINUX, reaper

POLL_S = 0.1  # where the kernel does not report the end of a process

_PIDFD_OPEN = 434  # the number of this system call on all processors that Ray supports
_EXITING = 4  # PF_EXITING, among Linux's flags of a process


def start_time(pid: int) -> int | None:
    """A number that is higher for a process that started later; None once its last thread has
    ended and released its files and locks, even if it is not reaped.
    """
    if not LINUX:
        return _ask(pid, _started_us, None)
    try:
        fields = _stat(pid)  # psutil adds the time of the boot, which changes with the clock
    except OSError:
        return None
    return None if fields[0] == b"Z" and int(fields[17]) <= 1 else int(fields[19])  # 17: threads


def _started_us(process: Any) -> int | None:
    if process.status() == psutil.STATUS_ZOMBIE:
        return None
    # `create_time()` changes when the clock is set. The time by which psutil itself recognizes a
    # process does not, but it has no public name.
    _, started_s = getattr(process, "_ident", None) or (None, None)
    return int((process.create_time() if started_s is None else started_s) * 1e6)


def has_ended(pid: int) -> bool:
    """Whether a process has ended, or has begun to end and may have closed some of its files.

    >>> has_ended(os.getpid())
    False
    """
    if not LINUX:
        return start_time(pid) is None
    try:
        fields = _stat(pid)
    except FileNotFoundError:
        return True
    except OSError:
        return False
    return fields[0] in (b"Z", b"X") or bool(int(fields[6]) & _EXITING)


def name(pid: int) -> str:
    """The name of the process's program."""
    return _ask(pid, psutil.Process.name, "")


def arguments(pid: int) -> list[str]:
    """The command line of a process, or the title that it has given itself."""
    return _ask(pid, psutil.Process.cmdline, [])


def environment(pid: int) -> dict[str, str]:
    """The environment with which a process started. On macOS a title may hide it."""
    return _ask(pid, psutil.Process.environ, {})


def peak_bytes(pid: int) -> int:
    """The most memory that a process has held. Only Linux knows it; elsewhere, the present one.

    >>> peak_bytes(os.getpid()) > 1 << 20
    True
    """
    if not LINUX:
        return _ask(pid, lambda it: int(it.memory_info().rss), 0)
    status = _ask(pid, lambda _: Path(f"/proc/{pid}/status").read_bytes(), b"")
    return sum(int(line.split()[1]) << 10 for line in status.splitlines() if b"VmHWM:" in line)


def ancestors(pid: int) -> list[int]:
    """The parent of a process, or the process that has adopted it, then that one's parent, ..."""
    return [each.pid for each in _ask(pid, psutil.Process.parents, list[Any]())]


def descendants(pid: int) -> list[int]:
    """The children of a process, their children, and so on."""
    return [each.pid for each in _ask(pid, lambda it: it.children(recursive=True), list[Any]())]


def session(leader: int) -> list[int]:
    """The living processes of a session."""
    found = []
    for pid in psutil.pids():
        with contextlib.suppress(OSError):  # the process has ended
            if pid and os.getsid(pid) == leader and start_time(pid) is not None:
                found.append(pid)
    return found


def with_argument(argument: str) -> list[int]:
    """The processes that have this argument on their command line."""
    return [pid for pid in psutil.pids() if argument in arguments(pid)]


def is_ours(pid: int) -> bool:
    """Whether the process has our user, and means the same processes by the same numbers."""
    if _ask(pid, lambda it: it.uids().effective, -1) != os.geteuid():
        return False
    try:
        return not LINUX or os.readlink(f"/proc/{pid}/ns/pid") == os.readlink("/proc/self/ns/pid")
    except OSError:
        return False


def has_open(pid: int, file: Path) -> bool:
    """Whether the process has this very file open, under whatever path."""
    if LINUX:  # these links also lead into the mounts of another container
        links = _ask(pid, lambda _: [*Path(f"/proc/{pid}/fd").iterdir()], list[Path]())
    else:
        links = [Path(each.path) for each in _ask(pid, psutil.Process.open_files, list[Any]())]
    for link in links:
        with contextlib.suppress(OSError):  # only files of that name are asked: a disk may hang
            path = link.readlink() if LINUX else link
            if path.name == file.name and link.samefile(file):
                return True
    return False


def watch(pid: int) -> int:
    """Open a file descriptor that becomes readable when the process ends; raises OSError.

    Conda's Python lacks `os.pidfd_open`, because it is built for older kernels.
    """
    if not LINUX:
        return _watch_by_thread(pid)
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    watched: int = ctypes.CDLL(None, use_errno=True).syscall(_PIDFD_OPEN, pid, 0)
    if watched < 0:
        raise OSError(ctypes.get_errno(), f"cannot watch process {pid}")
    return watched


def _watch_by_thread(pid: int) -> int:
    started = start_time(pid)
    watched, told = os.pipe()

    def poll() -> None:
        while started is not None and start_time(pid) == started:
            time.sleep(POLL_S)
        with contextlib.suppress(BrokenPipeError):
            os.write(told, b".")  # to close it is not enough: a forked child has it, too
        os.close(told)

    threading.Thread(target=poll, name="raycons-watch", daemon=True).start()
    return watched


def start_logged(
    command: Sequence[str], log: Path, mode: str = "wb", **options: Any
) -> subprocess.Popen[bytes]:
    """Start a command with `Popen`'s options. It has no input, and all its output goes to `log`."""
    with log.open(mode) as output:
        return subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT, **options
        )


def bound(command: Sequence[str]) -> list[str]:
    """The command under a `reaper`: all its processes end with it, and with this process."""
    options = ("-I", "-S") if LINUX else ("-P",)  # psutil needs the usual path
    return [sys.executable, *options, reaper.__file__, sys.platform, str(os.getpid()), *command]


def _ask[T](pid: int, question: Callable[[Any], T], otherwise: T) -> T:
    try:
        return question(psutil.Process(pid))
    except psutil.Error, OSError, ValueError:  # ValueError: a negative number
        return otherwise


def _stat(pid: int) -> list[bytes]:
    """Linux's fields after the name: state, parent, group, session, terminal, its group, flags."""
    with open(f"/proc/{pid}/stat", "rb") as file:
        return file.read().rpartition(b")")[2].split()
