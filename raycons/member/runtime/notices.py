"""Shows a member in memory to programs on its host, which may need it while Ray's head is away.

A notice contains the cluster's secret. So it is a file without a name: it ends with its process,
however that ends. Only programs of the same user find it, among the open files of that process.
"""

from __future__ import annotations

import contextlib
import glob
import os
import tempfile
from pathlib import Path

import msgspec

from raycons.member.spec import MemberSpec
from raycons.transport.contract import Address, PeerId

PREFIX = "raycons-notice-"


class Notice(msgspec.Struct, frozen=True, kw_only=True):
    """What a client needs to reach a member without Ray."""

    cluster: str  # the name
    uuid: str
    id: PeerId
    secret: bytes
    settings: bytes  # the cluster's, encoded
    address: Address
    head: str  # of the member's Ray


def post(member: MemberSpec, address: Address) -> int:
    """Show the member until this process ends, or closes the returned file. Raises OSError."""
    import ray

    notice = Notice(
        cluster=member.cluster,
        uuid=member.uuid,
        id=member.id,
        secret=member.secret,
        settings=member.settings,
        address=address,
        head=str(ray.get_runtime_context().gcs_address),
    )
    file, path = tempfile.mkstemp(prefix=PREFIX)  # only this user may read it
    os.unlink(path)
    os.write(file, msgspec.json.encode(notice))
    return file


def notices() -> list[Notice]:
    """The notices of this user's processes on this host."""
    found = []
    for file in glob.iglob("/proc/[0-9]*/fd/*"):
        with contextlib.suppress(OSError, msgspec.MsgspecError):  # the process may have ended
            if PREFIX in os.readlink(file) and os.stat(file).st_uid == os.geteuid():
                found.append(msgspec.json.decode(Path(file).read_bytes(), type=Notice))
    return found
