"""Pauses what would start by itself in a cluster that is restored under another name.

Stored functions and fields hold handles of the original, which may still run, and its batches and
schedules have effects outside. The records change before any member has them, so nothing runs in
between, wherever the restore is interrupted.
"""

from typing import Any

import msgspec

from raycons.features import autostart
from raycons.features.jobs.maps.storage.keys import MADE
from raycons.runtime.state_machines.kv.keys import PAIR
from raycons.runtime.state_machines.kv.queues import schedules
from raycons.runtime.state_machines.kv.records import HEADER_BYTES

_BATCHES = PAIR + MADE
_PROGRAMS = PAIR + autostart.ROOT.encode()


def pause_record(key: bytes, record: bytes, original: str) -> bytes:
    """A record of the state, for a copy of the cluster with the name `original`."""
    if key.startswith(_BATCHES):
        return record[:HEADER_BYTES] + _paused_batch(record[HEADER_BYTES:], original)
    if key.startswith(_PROGRAMS):
        return record.removesuffix(autostart.PAUSED) + autostart.PAUSED
    return schedules.pause_record(key, record)


def _paused_batch(spec: bytes, original: str) -> bytes:
    try:  # not as a `BatchSpec`, which would drop the fields of a later release
        fields = msgspec.msgpack.decode(spec, type=dict[str, Any])
    except msgspec.DecodeError:
        return spec  # no coordinator can read it either
    fields["paused"] = (
        f"it was restored from a backup of cluster {original!r}: "
        "call `map` again to continue it here"
    )
    return msgspec.msgpack.encode(fields)
