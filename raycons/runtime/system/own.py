"""This process: its clock, memory, processors and limits, and its exit."""

import contextlib
import ctypes
import io
import itertools
import os
import platform
import re
import resource
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

from raycons.runtime.system import LINUX

# It goes on while the computer sleeps. On macOS, CLOCK_MONOTONIC does.
BOOT_CLOCK = time.CLOCK_BOOTTIME if LINUX else time.CLOCK_MONOTONIC
DESTRUCTORS_S = 3

_OPEN_MAX = 10_240  # every macOS allows so many open files


def environment() -> dict[str, str]:
    """What a child inherits. `os.environ` lacks what `os.putenv` and libraries in C have set."""
    entries = ctypes.POINTER(ctypes.c_char_p).in_dll(ctypes.CDLL(None), "environ")
    present = itertools.takewhile(bool, map(entries.__getitem__, itertools.count()))
    parts = (os.fsdecode(each).partition("=") for each in present)
    return {name: value for name, _, value in parts if name}


@contextlib.contextmanager
def with_variables(variables: Mapping[str, str | None]) -> Iterator[None]:
    """Change these environment variables during the block; None hides one."""

    def assign(values: Mapping[str, str | None]) -> None:
        for name, value in values.items():
            if value is None:
                os.environ.pop(name, None)
            else:
                os.environ[name] = value

    before = {name: os.environ.get(name) for name in variables}
    assign(variables)
    try:
        yield
    finally:
        assign(before)


def resident_bytes() -> int:
    """The memory that the process holds."""
    import psutil  # slow to import, and every program imports this module

    return int(psutil.Process().memory_info().rss)


def peak_bytes() -> int:
    """The most memory that the process has held, on Linux since `reset_peak`."""
    if not LINUX:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    (kib,) = re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())
    return int(kib) << 10


def shared_bytes() -> int:
    """The part of its memory that is shared, such as Ray's object store; only Linux knows it."""
    if not LINUX:
        return 0
    (kib,) = re.findall(r"RssShmem:\s*(\d+)", Path("/proc/self/status").read_text())
    return int(kib) << 10


def reset_peak() -> int:
    """Lower `peak_bytes` to the present memory, which only Linux can do; returns its new value."""
    if LINUX:
        Path("/proc/self/clear_refs").write_text("5")
    return peak_bytes()


def allowed_cores() -> set[int]:
    """The cores that the process may use: in a container, often not all of the host's."""
    return os.sched_getaffinity(0) if LINUX else set(range(os.cpu_count() or 1))


def cores() -> int:
    """The number of `allowed_cores`."""
    return len(allowed_cores())


def cpu_quota(limit: Path = Path("/sys/fs/cgroup/cpu.max")) -> float | None:
    """The CPU time that this container may use, in cores; None if it has no limit."""
    quota, period = limit.read_text().split() if limit.exists() else ("max", "")
    return None if quota == "max" else int(quota) / int(period)


def runnable_s(schedstat: str = "/proc/thread-self/schedstat") -> float:
    """How long this thread has run, plus its waits for a core where the kernel reports them."""
    if not LINUX:
        return time.thread_time()
    try:
        with io.FileIO(schedstat) as file:
            waited_ns = int(file.read(128).split()[1])
    except OSError, IndexError, ValueError:
        waited_ns = 0
    return time.thread_time() + waited_ns / 1e9


def processor(cpuinfo: Path = Path("/proc/cpuinfo")) -> str:
    """The processor's name, or else its kind."""
    lines = cpuinfo.read_text().splitlines() if LINUX and cpuinfo.exists() else []
    named = (line.partition(":")[2].strip() for line in lines if "model name" in line)
    return next(named, platform.machine())


def allow_open_files(wanted: int) -> None:
    """Raise the limit of open files as far as the user may, up to `wanted`."""
    now, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    if most != resource.RLIM_INFINITY:
        wanted = min(most, wanted)
    if now == resource.RLIM_INFINITY or now >= wanted:
        return
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, most))
    except ValueError:  # macOS reports no upper limit, but has one
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(now, min(wanted, _OPEN_MAX)), most))


def skip_destructors() -> None:
    """Keep the destructors of the libraries that are loaded by now from delaying the exit.

    On Linux `_exit` ends the process before them, with its exit code. macOS tells no handler that
    code, so there they get `DESTRUCTORS_S`, and then SIGALRM ends the process.
    """
    libc = ctypes.CDLL(None)
    if LINUX:
        libc.on_exit(libc._exit, None)
    else:
        libc["__cxa_atexit"](libc.alarm, ctypes.c_void_p(DESTRUCTORS_S), None)
