"""Backpressure for short commands that touch large values.

A command of 128 deletes takes 2 KiB in the log, but can copy 128 MiB to the history. Every member
must apply it in one turn, and before all later entries. So the member that receives a command
estimates this work before the command enters the log:

- If the work exceeds `COMMAND_BYTES`, it keeps only the operations that fit into a turn. The others
  get no result, and clients of every release send those again, behind their later commands. A retry
  may be cut elsewhere, but the session applies only one version.
- It holds a heavy command until the earlier ones are applied, and the clients' buffers have room
  for its answer. Light commands of other clients pass, and so do all renewals of leases.

The estimate never changes the effect of an entry, so a wrong one costs only time and memory.
"""

from collections import ChainMap
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import msgspec
from msgspec.structs import replace

from raycons.config import KIB, MIB
from raycons.consensus.contract import NEVER
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import RefusalCode, Refused, Submit
from raycons.runtime.member.serving.applier import PREPARED_BYTES
from raycons.runtime.member.serving.pacing import (
    FIRST_PAUSE_S,
    TOTAL_BYTES,
    TURN_BYTES,
    AnswerPacer,
)
from raycons.runtime.state_machines.contract import State
from raycons.runtime.state_machines.kv.commands import Put
from raycons.runtime.state_machines.kv.coordination import RenewLeases
from raycons.runtime.state_machines.kv.decoding import MALFORMED
from raycons.runtime.state_machines.kv.etcd.messages import EtcdLeaseRenew
from raycons.runtime.state_machines.kv.formats import AnyOperation, AnyOperations
from raycons.runtime.state_machines.kv.objects import Call
from raycons.runtime.state_machines.kv.touched_size import ComparedKeys, touched_bytes
from raycons.runtime.state_machines.sessions.commands import EXECUTE_TAG, SharedExecute
from raycons.runtime.transport.contract import ClientId

HEAVY_BYTES = 32 * KIB  # a heavy command touches this much more than its own size
# About 0.1 s of work, or half of the default election timeout. A cut changes the order of a
# client's writes, so smaller commands stay whole.
COMMAND_BYTES = 13 * MIB
MIN_OPERATIONS = 2  # a client takes a single `Failed` as the result of all its operations
MAX_HELD_BYTES = 32 * MIB
LOST_S = 1.0  # how long to wait for the last heavy command, which may have been lost
# Looking up every key twice would slow small puts. So a member looks up only a sample of them, and
# all of them for a while after it has found a large value.
PUTS_PER_SAMPLE = 17
ALL_PUTS_S = 10.0


class _Execute(msgspec.Struct, tag=EXECUTE_TAG, array_like=True, gc=False):
    session: int
    number: int
    acknowledged: int
    operations: AnyOperations


_decode = msgspec.msgpack.Decoder(_Execute).decode
_ONLY_PUTS = {Put}
_ONLY_CALLS = {Call}
_RENEWALS = {RenewLeases, EtcdLeaseRenew}


@dataclass(eq=False, repr=False)
class CommandPacer:
    """Decides when a command enters the log, and with how many of its operations."""

    _state: State
    _ports: EnginePorts
    _admit: Callable[[ClientId, Submit, float], None]  # passes a command on
    _is_pending: Callable[[ClientId, int], bool]  # whether that request is unanswered

    def __post_init__(self) -> None:
        # Its session limits the answers to one client, whose watches must not block its commands.
        self.held: AnswerPacer[tuple[Submit, float]] = AnswerPacer(
            self._ports, self._release, TOTAL_BYTES
        )
        self._held_bytes = 0
        self._last_heavy = 0, 0, -NEVER  # client, request, time
        self._compared: ComparedKeys = {}  # by the heavy commands since the last `held.resume`
        self._next_sample = 0  # the number of puts before it
        self._all_puts_until = -NEVER

    def submit(self, client: ClientId, message: Submit, now: float) -> None:
        """Admit a command as soon as there is room."""
        held = self.held
        is_behind = held.waiting and held.has_waiting(client) and not _only_renews(message)
        if not (is_behind or self._is_heavy(message, now)):
            self._admit(client, message, now)
        elif self._held_bytes >= MAX_HELD_BYTES:
            text = "earlier operations on large values are still waiting"
            self._ports.respond(client, Refused(message.request, RefusalCode.OVERLOADED, 0, text))
        else:
            self._held_bytes += len(message.payload)
            awaited = self._last_heavy
            held.submit(client, (message, now), now)
            if held.waiting:  # they must not also wait for each command that passes them
                self._last_heavy = awaited

    def resume(self, now: float) -> None:
        """Admit the next commands once the earlier ones are applied; due at `held.resume_at`."""
        client, request, admitted_at = self._last_heavy
        if now < admitted_at + LOST_S and self._is_pending(client, request):
            self.held.resume_at = now + FIRST_PAUSE_S
        else:
            self._compared = {}
            self.held.resume(now)

    def forget(self, client: ClientId) -> None:
        self._held_bytes -= sum(len(message.payload) for message, _ in self.held.forget(client))

    def leadership_lost(self, leader: ReplicaId) -> None:
        """Refuse the held commands, which have had no effect."""
        self._held_bytes = 0
        for client, (message, _) in self.held.take_all():
            self._ports.respond(client, Refused(message.request, RefusalCode.NOT_LEADER, leader))

    def _is_heavy(self, message: Submit, now: float) -> bool:
        operations = _operations(message.payload)
        kinds = {*map(type, operations)}
        if kinds == _ONLY_CALLS:
            return False
        if kinds == _ONLY_PUTS:
            first = self._next_sample
            self._next_sample = (first - len(operations)) % PUTS_PER_SAMPLE
            for put in operations[first::PUTS_PER_SAMPLE]:
                if touched_bytes(self._state, put, HEAVY_BYTES, {}) >= HEAVY_BYTES:
                    self._all_puts_until = now + ALL_PUTS_S
                    break
            if now >= self._all_puts_until:
                return False
        room_bytes = len(message.payload) + HEAVY_BYTES
        # Only `_release` counts a key, and so may add it.
        compared = ChainMap({}, self._compared) if self._compared else {}
        for operation in operations:
            room_bytes -= touched_bytes(self._state, operation, room_bytes, compared)
            if room_bytes <= 0:
                return True
        return False

    def _release(self, client: ClientId, held: tuple[Submit, float], now: float) -> None:
        message, since = held
        self._held_bytes -= len(message.payload)
        if self.held.sheds(client, message, now - since):
            return
        message, size_bytes = cut_to_size(self._state, message, self._compared)
        self.held.count(client, size_bytes, now)
        self._last_heavy = client, message.request, now
        self._admit(client, message, now)


def cut_to_size(state: State, message: Submit, compared: ComparedKeys) -> tuple[Submit, int]:
    """The command, cut if it exceeds `COMMAND_BYTES`, and the bytes that it touches.

    If it stays whole, the keys that it compares are added to `compared`.
    """
    size_bytes = kept = kept_bytes = 0
    replaced: set[bytes] = set()
    known = ChainMap({}, compared)
    for count, operation in enumerate(_operations(message.payload)):
        if type(operation) is Put:
            if operation.key in replaced:  # it copies only a value of this command
                continue
            replaced.add(operation.key)
        if kept < MIN_OPERATIONS or kept_bytes < TURN_BYTES:
            kept, kept_bytes = count, size_bytes
        if size_bytes >= COMMAND_BYTES and kept >= MIN_OPERATIONS:
            return _shortened(message, kept), kept_bytes
        size_bytes += touched_bytes(state, operation, COMMAND_BYTES, known)
    compared.update(known.maps[0])
    return message, size_bytes


def _only_renews(message: Submit) -> bool:
    kinds = {*map(type, _operations(message.payload))}
    return bool(kinds) and kinds <= _RENEWALS


def _operations(payload: bytes) -> Sequence[AnyOperation]:
    """The operations of a command; none for a very long one, which takes a turn to decode."""
    try:
        return _decode(payload).operations if len(payload) < PREPARED_BYTES else ()
    except MALFORMED:
        return ()


def _shortened(message: Submit, count: int) -> Submit:
    """The command with only its first operations, as the client encoded them."""
    command = msgspec.msgpack.decode(message.payload, type=SharedExecute)
    payload = msgspec.msgpack.encode(replace(command, operations=command.operations[:count]))
    return replace(message, payload=payload)
