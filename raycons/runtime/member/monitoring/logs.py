"""Sends a member's log to its own file in Ray's log directory, and warnings to stderr.

Ray may copy the stderr of workers to the terminal of every driver. Messages such as role changes
belong in a file, which Ray's dashboard and `ray logs` show.

What fails is tried again every few seconds, for as long as the reason lasts. The log says it once.
"""

import logging
import traceback
from pathlib import Path

from raycons.runtime.member.ray_support.death_notices import claim_worker
from raycons.runtime.ray_internals.process import log_directory
from raycons.util import thread_locks

FORMAT = "%(asctime)s %(levelname)s %(name)s pid=%(process)d %(message)s"
LASTS_S = 60.0  # between two equal lines about the same condition, at most


class RepeatFilter(logging.Filter):
    """Leaves out a line that the same statement has written before, for as long as it repeats."""

    def __init__(self) -> None:
        super().__init__()
        self._seen: dict[tuple[str, int, str, str], float] = {}  # when last, the oldest first
        self._turn = thread_locks.RLock()  # `logging` calls filters before it takes its own lock

    def filter(self, record: logging.LogRecord) -> bool:
        """Whether the line is new; see `logging.Filter`."""
        error = record.exc_info[1] if record.exc_info else None
        reason = "".join(traceback.format_exception_only(error)) if error is not None else ""
        line = record.pathname, record.lineno, record.getMessage(), reason
        with self._turn:
            while self._seen and record.created - next(iter(self._seen.values())) > LASTS_S:
                del self._seen[next(iter(self._seen))]
            is_new = self._seen.pop(line, None) is None
            self._seen[line] = record.created
        return is_new


def log_to_file(name: str) -> None:
    """Send this process's raycons log to `raycons-<name>.log` in Ray's log directory.

    If that directory is unknown, the log goes to stderr.
    """
    claim_worker()  # the notice of its death does not belong on the user's terminal either
    logger = logging.getLogger("raycons")
    logger.setLevel(logging.INFO)
    logger.propagate = False
    formatter = logging.Formatter(FORMAT)
    screen = logging.StreamHandler()
    screen.setFormatter(formatter)
    screen.addFilter(RepeatFilter())
    directory = ray_log_directory()
    if directory is not None:
        path = directory / f"raycons-{name.replace('/', '-')}.log"
        file = logging.FileHandler(path)  # opened at once, with the mode that Ray's logs have
        file.setFormatter(formatter)
        file.addFilter(RepeatFilter())
        logger.addHandler(file)
        screen.setLevel(logging.ERROR)
    logger.addHandler(screen)


def ray_log_directory() -> Path | None:
    """Ray's log directory on this node, or None if unknown."""
    return Path(directory) if (directory := log_directory()) else None
