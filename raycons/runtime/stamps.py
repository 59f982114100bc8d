"""The date that a leader adds to each command, and for an object also a time zone and a seed.

A stamp has the date in microseconds since 1970 (8 bytes). In a group with an object, a random seed
(16 bytes) and the time zone follow. The zone is a POSIX rule, such as "CET-1CEST,M3.5.0,M10.5.0/3",
so it needs no database on the other hosts. The seed is a secret: tokens are derived from it.
"""

import functools
import os
from pathlib import Path
from time import time_ns

from raycons.runtime.state_machines.contract import DATE_BYTES

SEED_BYTES = 16
ZONE_AT = DATE_BYTES + SEED_BYTES
MAX_ZONE_BYTES = 100


def make_stamp(date_us: int, seed: bytes, zone: bytes = b"") -> bytes:
    """A stamp with these parts. Without a zone, each member uses its own."""
    return date_us.to_bytes(DATE_BYTES) + seed + zone


def date_stamp() -> bytes:
    """The stamp of this host at this moment, for a group without an object."""
    return (time_ns() // 1000).to_bytes(DATE_BYTES)


def current_stamp() -> bytes:
    """The same for a group with an object."""
    return make_stamp(time_ns() // 1000, os.urandom(SEED_BYTES), local_zone())


@functools.cache
def local_zone() -> bytes:
    """The time zone of this process. The last line of a zone's file is its rule (RFC 9636)."""
    from zoneinfo import TZPATH

    name = os.environ.get("TZ", "/etc/localtime").removeprefix(":")
    for file in (Path(folder, name) for folder in (*TZPATH, "/")):
        if file.is_file():
            return file.read_bytes().rstrip().rpartition(b"\n")[2][:MAX_ZONE_BYTES]
    return b"UTC0" if name.startswith("/") or not name else name.encode()[:MAX_ZONE_BYTES]
