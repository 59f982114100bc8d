"""Decides whether a group's disks have room for more data.

A member whose disk is nearly full notifies the others. Unless the members with room are a quorum,
every member refuses commands that add data. It refuses them before they are proposed, because
entries in the log must have the same result everywhere. Other commands are accepted, so that
clients can delete and compact data.

A deletion first copies the values to the history, and the members could not even start again if it
filled their disks. So it is also refused if there is no room for the copies: for good if they are
too large, or else until the space of earlier deletions is free.

Some deletions need a small record of raycons itself: a durable actor that deletes from its map also
stores the answer, and must have started before. An aborted transaction lets go of its locks once
the decision is stored. The client marks such transactions in its request (`Submit.freeing`), and
members accept their small values. The mark does not enter the log.

Nobody knows whether a call shrinks a user's object, but it stores only its arguments until the next
snapshot. So small calls are accepted until they have used half of the spare room, and an upgrade
even after that.
"""

from collections.abc import Set
from typing import Any

import msgspec

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.protocol import DiskFull, RefusalCode, Submit
from raycons.runtime.state_machines.contract import State
from raycons.runtime.state_machines.kv.commands import Append, CompareAndSwap, Put, Txn
from raycons.runtime.state_machines.kv.coordination import (
    DeferredWrite,
    FencedWrite,
    Increment,
    Push,
    PutAttached,
    WriteWithTtl,
)
from raycons.runtime.state_machines.kv.decoding import MALFORMED
from raycons.runtime.state_machines.kv.deletion_size import deleted_bytes
from raycons.runtime.state_machines.kv.etcd.messages import EtcdPut, EtcdTxn
from raycons.runtime.state_machines.kv.format3 import PushDeduplicated
from raycons.runtime.state_machines.kv.formats import AnyOperations
from raycons.runtime.state_machines.kv.objects import Call, Install
from raycons.runtime.state_machines.kv.queues.messages import (
    Enqueue,
    FinishItems,
    QueueTransaction,
    SetSchedule,
    Tick,
)
from raycons.runtime.state_machines.sessions.commands import Execute, SessionCommand
from raycons.runtime.store.free_space import MIB
from raycons.util.nesting import bounded_decoder

HEARD_S = 3.0  # how long a notification is valid
RECORD_BYTES = 4096  # the largest value of such a record
NO_ROOM = (
    "the disks of the members are nearly full: nothing was written. Enlarge them, or delete some "
    "keys and compact, and try again: deletions need space themselves until they are compacted"
)
NO_CALLS = (
    "the disks of the members are full: the method has not run. Enlarge them, or start a higher "
    "version of the class whose __upgrade__ shrinks the object"
)
FREEING = "the disks are nearly full, and the space of earlier deletions is still being freed"
TOO_MUCH = (
    "a deletion first copies the values to the history, and the disks have room to delete only "
    "{mib:.1f} MiB at once: nothing was deleted; delete fewer keys at a time, and compact"
)
UNLIMITED = 2**62
LARGE_DELETION_BYTES = 256 * MIB  # larger than commands may reasonably delete

_WRAPPERS = (FencedWrite, DeferredWrite, WriteWithTtl)
_decode_command = bounded_decoder(msgspec.msgpack.Decoder(SessionCommand))
_decode_operations = msgspec.msgpack.Decoder(AnyOperations).decode


class SpaceFreeingTxn(Txn, tag=Txn.__struct_config__.tag, frozen=True):
    """In a client: a transaction that frees space or locks. It is encoded like any other."""


class GroupDiskSpace:
    """The members of a group with room, as far as one of them knows."""

    def __init__(self) -> None:
        self.full = False  # whether to refuse commands that add data
        self.is_exhausted = False  # whether to refuse small calls, too
        self.guarded = False  # whether to ask `rejection_reason` before each command
        # the members without room, and until when their notifications are valid
        self._cramped: dict[ReplicaId, tuple[float, DiskFull]] = {}
        self._deletable_bytes = UNLIMITED  # by one command
        self._left_bytes = UNLIMITED  # of it, until the next check of the disks
        self._freeing = False

    def note_full(self, member: ReplicaId, message: DiskFull, now: float) -> None:
        """A member, possibly this one, has no room."""
        self._cramped[member] = now + HEARD_S, message

    def update(self, configuration: Configuration, now: float, own: DiskFull | None = None) -> None:
        """Update the fields. `own` is what this member's disk has room for, unless `note_full`
        knows.

        One disk without room stops nobody, so it then does not limit deletions either.
        """
        self._cramped = {id: said for id, said in self._cramped.items() if said[0] > now}
        self.full = _lacks_quorum(configuration, self._cramped.keys())
        exhausted = {id for id, (_, said) in self._cramped.items() if not said.takes_calls}
        self.is_exhausted = _lacks_quorum(configuration, exhausted)
        limits = [] if own is None else [own]
        if self.full:
            limits += [message for _, message in self._cramped.values()]
        self._deletable_bytes = min((each.deletable_bytes for each in limits), default=UNLIMITED)
        self._left_bytes = self._deletable_bytes
        self._freeing = any(each.freeing for each in limits)
        self.guarded = self.full or self._deletable_bytes < LARGE_DELETION_BYTES

    def reserve(self, deleted_bytes: int) -> bool:
        """Use the room for a deletion of this size, if there is any."""
        if deleted_bytes > self._left_bytes:
            return False
        self._left_bytes -= deleted_bytes
        return True

    def rejection_reason(
        self, message: Submit, state: State | None
    ) -> tuple[RefusalCode, str] | None:
        """Why to refuse a client's command now; `state`: the data, if this member has them."""
        operations = _operations(message.payload)
        freeing = frozenset(message.freeing)
        if self.full and any(
            adds_data(operation, place in freeing) for place, operation in enumerate(operations)
        ):
            return RefusalCode.NO_ROOM, NO_ROOM
        kinds = {*map(type, operations)}
        if self.is_exhausted and Call in kinds:
            return RefusalCode.NO_ROOM, NO_CALLS
        if state is None:
            return None
        needed_bytes = deleted_bytes(state, operations, self._deletable_bytes + 1)
        if self.full and kinds & {Call, Install}:
            needed_bytes += len(message.payload)
        if self.reserve(needed_bytes):
            return None
        if self._freeing or needed_bytes <= self._deletable_bytes:
            return RefusalCode.OVERLOADED, FREEING
        return RefusalCode.NO_ROOM, TOO_MUCH.format(mib=self._deletable_bytes / MIB)


def _lacks_quorum(configuration: Configuration, cramped: Set[ReplicaId]) -> bool:
    if not cramped or not configuration.voters:
        return False
    roomy = configuration.ids - cramped
    replicas = configuration.playing(Duty.REPLICA)  # with separate roles, only these have data
    starved = bool(replicas) and not replicas & roomy
    return starved or not configuration.quorums.chooses(roomy & configuration.electors)


def _operations(payload: bytes) -> AnyOperations:
    """The operations in a client's command. Invalid ones are left to the state machine's answer."""
    try:
        command = _decode_command(payload)
        return _decode_operations(command.body) if type(command) is Execute else ()
    except MALFORMED:
        return ()


def frees_space(operation: Any) -> bool:
    """Whether a client has marked this operation, for `Submit.freeing`."""
    if type(operation) in _WRAPPERS:
        return frees_space(operation.operation)
    return type(operation) is SpaceFreeingTxn


def adds_data(operation: Any, freeing: bool = False) -> bool:
    """Whether one operation may store a value, besides the small records of a `freeing` one."""
    if type(operation) in _WRAPPERS:
        return adds_data(operation.operation, freeing)
    if isinstance(operation, Txn | EtcdTxn):
        steps = (*operation.then, *operation.otherwise)
        # With `map`, each of up to 511 nested transactions takes one frame instead of two.
        return any(map(adds_data, (step for step in steps if not (freeing and _is_small(step)))))
    if type(operation) is QueueTransaction:
        parts = (operation.operation, *operation.then, *operation.otherwise)
        return any(map(adds_data, parts))
    if isinstance(operation, FinishItems):  # workers must be able to empty a queue
        return any(len(result or b"") > RECORD_BYTES for result in operation.results)
    if isinstance(operation, Call):
        return len(operation.arguments) + len(operation.keywords) > RECORD_BYTES
    if isinstance(operation, Enqueue | SetSchedule | Tick):
        return True
    return type(operation) in (
        Put,
        Append,
        CompareAndSwap,
        Increment,
        PutAttached,
        Push,
        PushDeduplicated,
        EtcdPut,
    )


def _is_small(step: Any) -> bool:
    return type(step) is Put and len(step.value) <= RECORD_BYTES
