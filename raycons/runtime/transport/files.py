"""Open files: a member's store has priority over its connections.

The kernel gives each new file the lowest free number. If connections are refused once the lowest
free number exceeds a limit, all numbers above that limit remain for others: the tables and logs of
the store, connections of members, and Ray's own files.
"""

import os
import resource

from raycons.runtime.system.own import allow_open_files

# The same limit that Ray sets for its drivers. With a higher one, code that closes every possible
# file number takes longer.
ENOUGH = 65_536
# Files that clients leave to the store, for tables that it has yet to open, and to connections of
# members. New connections may use a quarter of them until they have sent a greeting.
SPARE = 1024


def raise_file_limit() -> None:
    """Allow this process as many open files as its user may have, up to `ENOUGH`."""
    allow_open_files(ENOUGH)


def free_descriptors() -> int:
    """How many file numbers lie between the lowest free one and the limit."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        lowest = os.open(os.devnull, os.O_RDONLY)
    except OSError:
        return 0
    os.close(lowest)
    return ENOUGH if limit == resource.RLIM_INFINITY else limit - lowest


def reserved_descriptors() -> int:
    """How many files a member's clients leave to the rest of its process."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return SPARE if limit == resource.RLIM_INFINITY else min(SPARE, limit // 2)
