"""Recognizes the entries that an idle cluster writes, for which the archive need not hurry.

Sessions end with their cluster, and leases with the programs that hold them. So nobody misses the
latest renewal of either after the loss of all disks.
"""

import msgspec

from raycons.consensus.contract import Entry, EntryKind
from raycons.runtime.member.serving.applier import command_of
from raycons.runtime.state_machines.kv.coordination import RenewLeases
from raycons.runtime.state_machines.sessions.commands import (
    Execute,
    InternalCommand,
    SessionCommand,
)

_decode_command = msgspec.msgpack.Decoder(SessionCommand).decode
_decode_renewals = msgspec.msgpack.Decoder(tuple[RenewLeases, ...]).decode


def is_housekeeping(entry: Entry) -> bool:
    """Whether an entry changes nothing but members, sessions, and the time left of leases."""
    if entry.kind != EntryKind.COMMAND:
        return True
    try:
        command = _decode_command(command_of(entry).data)
        if isinstance(command, Execute | InternalCommand):
            _decode_renewals(command.body)
    except msgspec.DecodeError, RecursionError:
        return False
    return True
