"""Shows other processes of this host that a run lives, so that they need not wait for its silence.

The archiver locks a file that is named after its claim. Only on its own host does that file exist,
and there it is unlocked once the archiver has died. Like heartbeats, this is only a courtesy.
"""

import contextlib
import fcntl
import os
import tempfile
from pathlib import Path

from raycons.runtime.store.permissions import FILE


class RunLiveness:
    """Locks the file of the claim with this token, if it can."""

    def __init__(self, token: str) -> None:
        self._file, self._descriptor = _file(token), -1
        with contextlib.suppress(OSError):
            self._descriptor = os.open(self._file, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, FILE)
            fcntl.flock(self._descriptor, fcntl.LOCK_SH)

    def end(self) -> None:
        """Remove the file."""
        if self._descriptor >= 0:
            with contextlib.suppress(OSError):
                self._file.unlink()
            os.close(self._descriptor)
            self._descriptor = -1


def has_died_here(token: str) -> bool:
    """Whether the archiver of the claim with this token ran on this host, and has died."""
    try:
        with _file(token).open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError, ValueError:
        return False
    return True


def forget(token: str) -> None:
    """Remove the file of a run that was superseded."""
    with contextlib.suppress(OSError, ValueError):
        _file(token).unlink()


def _file(token: str) -> Path:
    """Raises ValueError for a token that is no number: it comes from the bucket."""
    name = f"raycons-archiver-{os.uname().nodename}-{int(token, 16):016x}"  # hosts may share it
    return Path(tempfile.gettempdir(), name)
