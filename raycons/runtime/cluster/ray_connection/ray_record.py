"""A file that records the Ray started by `raycons up`, so that commands and programs find it."""

import contextlib
from pathlib import Path

import msgspec

from raycons.runtime.store.host import default_root
from raycons.runtime.system.processes import start_time

RECORD = "local-ray.json"


class LocalRay(msgspec.Struct, frozen=True):
    """A Ray head that this user's `raycons up` started."""

    pid: int  # of the `ray start --block` process
    # the kernel's start time of that process, because another process may get the same number
    started: int
    address: str
    note: str = ""  # the file in which `ray start` stores the address for every `ray.init()`


def read_ray_record() -> LocalRay | None:
    """The Ray that `raycons up` started and that still runs, or None."""
    try:
        record = msgspec.json.decode((default_root() / RECORD).read_bytes(), type=LocalRay)
    except OSError, msgspec.MsgspecError:
        return None
    if start_time(record.pid) == record.started:
        return record
    remove_ray_record(record)
    return None


def remove_ray_record(record: LocalRay) -> None:
    """Remove the record of a Ray that has ended, and Ray's own file with its address.

    While Ray's file exists, every `ray.init()` tries to connect to that address, and fails. Ray
    itself removes the file only at `ray stop`.
    """
    (default_root() / RECORD).unlink(missing_ok=True)
    note = Path(record.note)
    with contextlib.suppress(OSError):
        if note.read_text().strip() == record.address:
            note.unlink()
