"""Gathers the commands that reach the leader in one turn, so that small ones share an entry.

Every member pays for each entry: in the log, in the store, and with a pass through the state
machine. The operations of a shared entry are applied like those of one client's command, and each
command still has its own number in its session, and its own answer. With separate roles, the
replicas gather instead of the leader.

Rules of this file
- The commands of one connection keep their order. Those of different connections have none.
- No command may fail or be postponed because of another in its entry. So only operations with a
  small result are shared, and only after they were decoded here.
"""

from collections.abc import Iterator, Sequence
from typing import Annotated

import msgspec

from raycons.config import KIB
from raycons.runtime.member.protocol import Submit
from raycons.runtime.state_machines.kv.commands import CompareAndSwap, Put
from raycons.runtime.state_machines.kv.coordination import Claim, Increment, Release
from raycons.runtime.state_machines.kv.decoding import MALFORMED, MAX_PER_STEP
from raycons.runtime.state_machines.kv.objects import Call
from raycons.runtime.state_machines.kv.queues.messages import Enqueue, FinishItems, ids_needed
from raycons.runtime.state_machines.sessions.commands import EXECUTE_TAG, encode_shared
from raycons.runtime.transport.contract import ClientId

MAX_COMMANDS = 64  # in one entry
SMALL_BYTES = KIB  # of a command that may share an entry
MAX_SHARED_BYTES = (MAX_COMMANDS + 1) * SMALL_BYTES
_MAX_IDS = MAX_PER_STEP // MAX_COMMANDS  # that one command may use of those of its entry

Arrival = tuple[ClientId, Submit]
_Shareable = Put | CompareAndSwap | Increment | Claim | Release | Enqueue | FinishItems | Call


class _SmallExecute(msgspec.Struct, tag=EXECUTE_TAG, array_like=True, gc=False):
    """An `Execute` with nothing but shareable operations."""

    session: int
    number: int
    acknowledged: int
    operations: Annotated[tuple[_Shareable, ...], msgspec.Meta(min_length=1)]


_decode = msgspec.msgpack.Decoder(_SmallExecute).decode


def in_entries(arrivals: Sequence[Arrival]) -> Iterator[Sequence[Arrival]]:
    """The commands of each entry, in the order in which to propose the entries."""
    shared: dict[int, Arrival] = {}  # by session, which an entry may have only once
    clients: set[ClientId] = set()
    for arrival in arrivals:
        client, message = arrival
        session = sharing_session(message.payload)
        if client in clients or session in shared or len(shared) == MAX_COMMANDS:
            yield [*shared.values()]
            shared, clients = {}, set()
        if session is None:
            yield (arrival,)
        else:
            shared[session] = arrival
            clients.add(client)
    if shared:
        yield [*shared.values()]


def entry_data(arrivals: Sequence[Arrival]) -> bytes:
    """The data of the entry with these commands."""
    if len(arrivals) == 1:
        return arrivals[0][1].payload
    return encode_shared([message.payload for _, message in arrivals])


def sharing_session(payload: bytes) -> int | None:
    """The session of a command that may share an entry; None: it needs its own."""
    if len(payload) > SMALL_BYTES:
        return None
    try:
        command = _decode(payload)
    except MALFORMED:
        return None
    ids = len(command.operations)
    for operation in command.operations:
        if type(operation) is Enqueue or type(operation) is FinishItems:
            ids += ids_needed(operation)
    return command.session if ids <= _MAX_IDS else None
