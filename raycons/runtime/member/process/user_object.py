"""Connects the machine of a user's object to its member. Only such members import this file."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import cast

import msgspec

from raycons.runtime.member.engine import Engine
from raycons.runtime.member.shell import EngineRunner
from raycons.runtime.objects.machine import ObjectMachine
from raycons.runtime.objects.process_host import ProcessHost
from raycons.runtime.state_machines.contract import Machine, State
from raycons.runtime.state_machines.kv.decoding import MALFORMED
from raycons.runtime.state_machines.kv.formats import AnyOperations
from raycons.runtime.state_machines.kv.objects import Checkpoint, ObjectOperation, Skip
from raycons.runtime.state_machines.kv.settings import KeyValueSettings
from raycons.runtime.state_machines.sessions import InternalCommand

UPKEEP_S = 0.25
RETRY_S = 10.0  # before a member runs a call again that has killed it, but not the others
# While a thread takes a snapshot, the loop waits this long for the interpreter after each system
# call. With Python's default of 5 ms, one turn could take longer than a heartbeat interval.
SWITCH_S = 0.0005

_encode = msgspec.msgpack.Encoder().encode
_decode_internal = msgspec.msgpack.Decoder(InternalCommand).decode
_decode_operations = msgspec.msgpack.Decoder(AnyOperations).decode


class UserObject:
    """The object in one member's process; `directory` is that of its store, if it has one."""

    machine: ObjectMachine

    def __init__(self, directory: Path | None) -> None:
        sys.setswitchinterval(SWITCH_S)
        self.host = ProcessHost(directory)
        self._retry_at: float | None = None

    def make_machine(
        self, state: State, limits: KeyValueSettings, may_delete: Callable[[int], bool]
    ) -> Machine:
        """The member's state machine, for a store that was just opened."""
        self.machine = ObjectMachine(state, limits, may_delete, host=self.host)
        return self.machine.with_sessions()

    async def maintain(self, shell: EngineRunner) -> None:
        """Report this member's findings, and get it past a call at which it has stopped."""
        # Each snapshot leaves a trial copy behind. If that has cycles, only a full collection may
        # free it.
        gc.set_threshold(*gc.get_threshold()[:2], 2)
        while not shell.stopped:
            await asyncio.sleep(UPKEEP_S)
            shell.run(partial(self._upkeep, cast(Engine, shell.engine)))

    def propose_skip(self, shell: EngineRunner, id: int) -> None:
        """Try to put a `Skip` into the log, if this member has stopped at that call."""
        if self.host.stopped is not None and self.host.stopped.id == id:
            shell.run(partial(cast(Engine, shell.engine).propose, _command(Skip(id))))

    def _upkeep(self, engine: Engine, now: float) -> None:
        if self.host.stopped is None:
            self._retry_at = None
            operation = self.machine.follower_operation(engine.replica.replicated_time_us(now))
            if operation is not None:
                engine.propose(_command(operation), now)
        elif self.machine.look_ahead(_decisions(engine)):
            self._retry_at = self._retry_at or now + RETRY_S
            if now >= self._retry_at:
                self.host.stopped = self._retry_at = None


def _command(operation: ObjectOperation) -> bytes:
    return _encode(InternalCommand(msgspec.Raw(_encode([operation]))))


def _decisions(engine: Engine) -> Iterator[Skip | Checkpoint]:
    """These operations in the entries that are committed, but not applied."""
    for entry in engine.unapplied:
        with contextlib.suppress(*MALFORMED):  # most are commands of clients
            operations = _decode_operations(_decode_internal(entry.data).body)
            yield from (each for each in operations if isinstance(each, Skip | Checkpoint))
