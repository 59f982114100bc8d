"""Data that a process shows to its user's other processes, for as long as it lives.

A notice may contain a secret. On Linux it is a file without a name, so it ends with its process,
however that ends; readers find it among the open files of that process. macOS shows no such file.
There it has a name, and a lock that ends with the process; the next reader or writer removes it.
"""

import contextlib
import fcntl
import glob
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

from raycons.runtime.system import LINUX

PREFIX = "raycons-notice-"


def post(content: bytes) -> int:
    """Show `content` until this process ends, or closes the returned file. Raises OSError."""
    file, path = tempfile.mkstemp(prefix=PREFIX)  # only this user may read it
    if LINUX:
        os.unlink(path)
    else:
        fcntl.flock(file, fcntl.LOCK_EX)
        posted()
    os.write(file, content)
    return file


def posted() -> list[bytes]:
    """The notices of this user's processes on this host; one that is being written is empty."""
    return [*(_unnamed() if LINUX else _named())]


def _unnamed() -> Iterator[bytes]:
    for file in glob.iglob("/proc/[0-9]*/fd/*"):
        with contextlib.suppress(OSError):  # the process may have ended
            if PREFIX in os.readlink(file) and os.stat(file).st_uid == os.geteuid():
                yield Path(file).read_bytes()


def _named() -> Iterator[bytes]:
    for path in Path(tempfile.gettempdir()).glob(f"{PREFIX}*"):
        with contextlib.suppress(OSError):  # another reader has removed it
            if path.lstat().st_uid != os.geteuid():
                continue
            with path.open("rb") as file:
                content = file.read()
                try:
                    fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
                except BlockingIOError:
                    yield content
                else:
                    if content:  # otherwise its process is about to lock it
                        path.unlink()
