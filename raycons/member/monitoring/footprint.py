"""The memory and processor time of a member's process."""

from __future__ import annotations

import os
import resource
import sys
import time
from pathlib import Path

KIB = 1024
MEMORY = Path("/proc/self/statm")  # in pages: total, resident, ...


def resident_bytes() -> int:
    """The resident memory of the process, or its maximum so far if the system only reports that."""
    try:
        return int(MEMORY.read_bytes().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        most = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return most if sys.platform == "darwin" else most * KIB


def processor_s() -> float:
    """The processor time of all threads of the process."""
    return time.process_time()
