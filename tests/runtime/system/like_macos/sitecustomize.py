"""Makes Linux look like macOS to raycons, in each process that has this folder on its PYTHONPATH.

The code of raycons finds `sys.platform == "darwin"`, the calls that only macOS has, and neither
/proc nor the calls that only Linux has. Ray and psutil, which have their own code for macOS, still
see Linux. Each attempt at /proc or the like is noted in the file LIKE_MACOS_LOG, because the code
may catch the error.
"""

import errno
import fcntl
import os
import select
import socket
import struct
import sys
import time
from importlib.util import find_spec

ABSENT = {
    os: ("fdatasync", "pidfd_open", "posix_fallocate", "posix_fadvise", "sched_getaffinity"),
    select: ("epoll",),
    socket: ("SO_PEERCRED", "TCP_KEEPIDLE", "TCP_USER_TIMEOUT"),
    time: ("CLOCK_BOOTTIME",),
}
ABSENT_IN_LIBC = ("on_exit", "prctl", "setns", "syscall")
F_FULLFSYNC, LOCAL_PEERPID, OPEN_MAX = 51, (0, 2), 10_240


def package(frame):
    return frame.f_globals.get("__name__", "").partition(".")[0]


def is_asked_by_raycons(through=()):
    """Whether the nearest caller outside of the standard library, and of `through`, is ours."""
    frame = sys._getframe(1)
    while frame and package(frame) in (__name__, *through, *sys.stdlib_module_names):
        frame = frame.f_back
    return frame is not None and package(frame) == "raycons"


def note(what):
    with open(os.environ["LIKE_MACOS_LOG"], "a") as log:
        print(what, file=log)


def change(module, instead):
    """Let raycons see other values of a module's attributes; None: it lacks one."""
    others = {name: vars(module).pop(name) for name in instead if name in vars(module)}

    def find(name):
        found = (instead if package(sys._getframe(1)) == "raycons" else others).get(name)
        if found is None:
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        return found

    module.__getattr__ = find


def refuse(event, arguments):
    if event in ("open", "os.listdir", "os.scandir"):
        path = str(arguments[0])
        if path.startswith(("/proc", "/sys/")) and is_asked_by_raycons():
            note(f"refused {path}")
            raise FileNotFoundError(errno.ENOENT, "no such file on macOS", path)
        if path.endswith("/environ") and is_asked_by_raycons(through=("psutil",)):
            raise PermissionError(errno.EACCES, "the title of a process hides it on macOS", path)
    elif event in ("socket.bind", "socket.connect"):
        if str(arguments[1]).startswith("\0") and is_asked_by_raycons():
            note("refused an abstract socket")
            raise FileNotFoundError(errno.ENOENT, "no such file on macOS")
    elif event == "ctypes.dlsym":
        if arguments[1] in ABSENT_IN_LIBC and is_asked_by_raycons():
            note(f"refused {arguments[1]}")
            raise AttributeError(arguments[1])
    elif event == "resource.setrlimit":
        if arguments[1][0] > OPEN_MAX and is_asked_by_raycons():
            raise ValueError("current limit exceeds maximum limit")


def control(descriptor, command, *arguments, linux=fcntl.fcntl):
    if command != F_FULLFSYNC:
        return linux(descriptor, command, *arguments)
    note(f"full sync of {os.readlink(f'/proc/self/fd/{descriptor}')}")
    os.fsync(descriptor)
    return 0


def option(sock, *which, linux=socket.socket.getsockopt):
    if which != LOCAL_PEERPID:
        return linux(sock, *which)
    return struct.unpack("iII", linux(sock, socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]


for module, names in ABSENT.items():
    change(module, dict.fromkeys(names))
os.process_cpu_count = os.cpu_count  # as where `sched_getaffinity` is missing
change(sys, {"platform": "darwin"})
fcntl.fcntl = control
socket.socket.getsockopt = option
sys.modules["caio"] = None
sys.addaudithook(refuse)

# This file hides that of `tests/forked_workers`.
if sys.argv[0].endswith("/workers/default_worker.py") and find_spec("worker_template"):
    __import__("worker_template").start_worker()
