"""What a member does for a user's object between entries. It is pure, so the simulator runs it.

A member that is restoring its copy may win an election, because no other may have its log, or be
ready. It then hands over to the first member that reports that it can serve.
"""

import contextlib
from collections.abc import Iterator
from random import Random

import msgspec

from raycons.consensus.contract import NEVER, EntryKind
from raycons.runtime.member.engine import Engine
from raycons.runtime.member.protocol import CopyReport
from raycons.runtime.member.serving.applier import command_of
from raycons.runtime.objects.machine import ObjectMachine
from raycons.runtime.objects.process.host import Host
from raycons.runtime.state_machines.kv.decoding import MALFORMED
from raycons.runtime.state_machines.kv.formats import AnyOperation, AnyOperations
from raycons.runtime.state_machines.kv.objects import Checkpoint, Skip
from raycons.runtime.state_machines.sessions.commands import InternalCommand

UPKEEP_S = 0.25
BUSY_S = 0.005  # while it stores a snapshot, or queries wait for a child
HANDOVER_S = 0.5  # for which a member is unable to serve, before another one takes over
RETRY_S = 10.0  # before a member runs a call again that has killed it, but not the others

_encode = msgspec.msgpack.Encoder().encode
_decode_internal = msgspec.msgpack.Decoder(InternalCommand).decode
_decode_operations = msgspec.msgpack.Decoder(AnyOperations).decode
_INTERNAL = _encode(InternalCommand(msgspec.Raw(b"\x90")))[:-1]  # how such a command begins


class ObjectUpkeep:
    """Stores snapshots, reports findings, and gets the member past calls at which it stops."""

    def __init__(self, machine: ObjectMachine, host: Host, random: Random) -> None:
        """Create it before the machine is loaded."""
        host.is_joining = True
        self._machine, self._host, self._random = machine, host, random
        self._retry_at: float | None = None
        self._marker: Skip | None = None
        self._look_at = 0.0
        self._unable_since = NEVER

    @property
    def pause_s(self) -> float:
        """When to call `step` again, unless the host wakes the member earlier."""
        return BUSY_S if self._machine.has_steps else UPKEEP_S

    def step(self, engine: Engine, now: float) -> None:
        """Do what is due."""
        if now >= self._look_at:
            self._look_at = now + UPKEEP_S / 2
            self._look_ahead(engine, now)
            self._report(engine, now)
            self._hand_over(engine, now)
            # Under another Python, the user may have to return to the release that wrote the store.
            if self._machine.instance is not None:
                engine.replica.versions.offered = engine.replica.versions.newest
            self._machine.group_format = engine.replica.configuration.version
            operation = self._machine.follower_operation(engine.replica.replicated_time_us(now))
            if operation is not None and self._host.stopped is None:
                engine.propose(_command(operation), now)
        if self._machine.step():
            engine.write_state(now)

    def propose_skip(self, engine: Engine, id: int, now: float) -> None:
        """Try to put a `Skip` into the log, if this member has stopped at that call."""
        if (stopped := self._host.stopped) is not None and stopped.id == id:
            engine.propose(_command(Skip(id)), now)

    def _report(self, engine: Engine, now: float) -> None:
        machine, copies = self._machine, engine.peer_copies
        machine.queries.note_version()
        version = (isolated := machine.queries.isolated).version
        for report in copies.recent(now).values():
            if report.version == version:
                isolated.note_deadly(report.deadly)
        if (
            not machine.can_serve
            or self._unable_since < NEVER
            or isolated.deadly
            or copies.unable(now)
        ):
            applied = engine.state.applied[0]
            engine.report_copy(CopyReport(machine.can_serve, applied, version, isolated.deadly))
        self._unable_since = NEVER if machine.can_serve else min(self._unable_since, now)

    def _hand_over(self, engine: Engine, now: float) -> None:
        copies, able = engine.peer_copies, []
        if now >= self._unable_since + HANDOVER_S:
            # If this member has stopped at a call, one that is not past it would stop there, too.
            able = copies.able(now, engine.state.applied[0] + (self._host.stopped is not None))
        engine.redirect_clients(self._random.choice(able) if able else 0)
        if able and engine.is_leader and not engine.replica.transferee:
            engine.replica.transfer(copies.substitute, now)  # it refuses a learner

    def _look_ahead(self, engine: Engine, now: float) -> None:
        host = self._host
        if not (engine.has_joined if host.is_joining else host.stops):
            return
        later = [*decisions(engine)]
        is_applied = self._machine.lifecycle.look_ahead(later)
        host.is_joining = False
        self._retry_at = (self._retry_at or now + RETRY_S) if is_applied else None
        first = host.stops.get(min(host.stops, default=0))
        if first is None or not (first.is_forgiven or now >= (self._retry_at or now + 1)):
            self._marker = None
        elif self._marker is not None and self._marker in later:
            host.resume(first.id)
            self._marker = self._retry_at = None
        else:
            self._marker = self._marker or Skip(-1 - self._random.getrandbits(62))
            engine.propose(_command(self._marker), now)


def _command(operation: AnyOperation) -> bytes:
    return _encode(InternalCommand(msgspec.Raw(_encode([operation]))))


def decisions(engine: Engine) -> Iterator[Skip | Checkpoint]:
    """These operations in the entries that are committed, but not applied."""
    for entry in engine.unapplied:
        data = command_of(entry).data if entry.kind == EntryKind.COMMAND else b""
        if data.startswith(_INTERNAL):  # most are commands of clients
            with contextlib.suppress(*MALFORMED):
                operations = _decode_operations(_decode_internal(data).body)
                yield from (each for each in operations if isinstance(each, Skip | Checkpoint))
