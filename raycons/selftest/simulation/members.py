"""A member of a group with a log, whose every effect and message the invariants check."""

from collections.abc import Callable
from functools import partial
from typing import Any

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.contract import (
    NEVER,
    Apply,
    Effect,
    EntryId,
    Persist,
    PersistAccepted,
    ReadContext,
    Refusal,
    Replica,
    Send,
)
from raycons.consensus.messages import SnapshotChunk
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.raft.messages import Appended, Heartbeat
from raycons.lab.simulation.buggify import Buggifier
from raycons.lab.simulation.processes.member_process import GROUP, MakeMachine
from raycons.runtime.member.protocol import ChangeMembership, Submit
from raycons.runtime.member.proxy_engine import ProxyEngine
from raycons.runtime.member.storage.layout import GroupKeys
from raycons.runtime.state_machines.sessions.commands import encode_shared
from raycons.runtime.store.contract import Space
from raycons.runtime.transport.contract import ClientId
from raycons.selftest.simulation.checks.common import ProtocolInvariants
from raycons.selftest.simulation.checks.crash_consistency import DiskChecker
from raycons.selftest.simulation.checks.request_ids import RequestIdChecker
from raycons.selftest.simulation.group import Group, GroupMember

FREQUENT_MESSAGES = {Apply, Persist, PersistAccepted, Send}  # only the invariants check these
SHARED_PREFIX = encode_shared([])[:-1]  # without the number of commands
LOAD_CHANGES = 0.1  # the probability that the load changes with a request
SPACE_CHANGES = 0.2  # the probability that the free space changes with a piece of a snapshot
AMPLE_BYTES = 1 << 40


class VirtualMember(GroupMember):
    """A replica's process and disk, which reports its steps to the invariants."""

    def __init__(
        self,
        id: ReplicaId,
        group: Group,
        make_machine: MakeMachine,
        duty: Duty,
        invariants: ProtocolInvariants[Any],
        provocations: Buggifier,
    ) -> None:
        super().__init__(id, group, make_machine, duty)
        self._invariants = invariants
        self._request_ids = RequestIdChecker(id)
        self._local_checker = invariants.local_checker
        self._provocations = provocations
        self.disk.lateness_s = provocations.sync_lateness_s
        if "lost-fsync" in group.scenario.rates:
            self.disk.drop_syncs()
        self._drawn_space = group.world.random(f"free space {id}")
        self.slow_heartbeats = 0  # how many it sent at the pace of an idle group

    # --- life -------------------------------------------------------------------------------------

    def create(self, configuration: Configuration) -> None:
        super().create(configuration)
        self.mirror = self._invariants.on_store_created(self.id, configuration)
        self._image = DiskChecker(
            self.id,
            GROUP,
            self.disk.content,
            self._invariants.pieces,
            keeps_later=self._scenario.protocol == "multipaxos",
        )
        self.disk.written = self._image.on_written

    def _open(self) -> None:
        super()._open()
        assert self.engine is not None
        self._provocations.instrument(self.engine)
        if not self._scenario.production:
            if self._scenario.sharing is not None:
                self.engine._service.watches.hold_s = self._scenario.sharing.hold_s
            self.engine._proposals.linger.min_commands = 1
            self.engine._proposals.linger.share = self._scenario.linger_share
        self._image.on_started(self.engine)
        replica = self.engine.replica
        # The invariants get the replica's effects before they are carried out.
        drain = partial(self._drain, replica.drain)
        setattr(replica, "drain", drain)  # noqa: B010  mypy forbids the plain assignment
        setattr(replica, "read", partial(self._read, replica.read))  # noqa: B010
        setattr(replica, "propose", partial(self._propose, replica.propose))  # noqa: B010
        if self._scenario.free_bytes:
            self._measure_free_space()
            replica.admit_chunk = partial(self._admit_chunk, replica.admit_chunk)
        self._invariants.on_started(replica)
        self._local_checker.on_started(replica, lambda: self.now)

    def crash(self) -> None:
        self._local_checker.on_stopped(self.id)
        super().crash()

    def crash_and_lose_writes(self, batches: int) -> int:
        """Crash the process; its disk also loses batches that it had reported as durable.

        The replica keeps its term, vote and configuration. So the disk keeps every batch that
        changed them, or the log up to the entry with that configuration.
        """
        self.crash()
        keys = GroupKeys(GROUP)
        last_of_configuration = keys.entry(self.mirror.configurations[-1][0])

        def must_stay(space: Space, key: bytes) -> bool:
            if space is Space.META:
                return key == keys.hard_state
            return space is Space.LOG and key <= last_of_configuration

        forgotten = self.disk.lose_synced_batches(batches, must_stay)
        if forgotten:
            self.doubtful = True
            self.mirror.disk_lost_data()
        return forgotten

    def change_clock(self, rate: float, forward_s: float) -> None:
        if self.is_leader:
            self._invariants.time.on_clock_jump(forward_s)
        super().change_clock(rate, forward_s)

    @property
    def _fastest_now(self) -> float:
        """The time on a clock with the highest rate that the scenario allows."""
        return self._world.now * (1 + self._scenario.drift)

    @property
    def committed_configuration(self) -> Configuration:
        """The newest configuration that its group has committed, whether it knows that or not."""
        return self._invariants.committed_configuration

    @property
    def replica(self) -> Replica | None:
        """The replica; None while the process is down."""
        return self.engine.replica if self.engine is not None else None

    @property
    def is_leader(self) -> bool:
        return self.engine is not None and self.engine.replica.role == "leader"

    @property
    def logged_configurations(self) -> list[tuple[Index, Configuration]]:
        """The configurations in the log, as of the last start or write."""
        return [entry for entry in self.mirror.logged_configurations if entry[1].peers]

    # --- events -----------------------------------------------------------------------------------

    def _receive(self, sender: ReplicaId, message: Any, now: float) -> None:
        assert self.engine is not None
        replica: Any = self.engine.replica
        if type(message) in self._local_checker.checked:
            before = (replica.role, replica.commit, replica.timer.deadline)
            super()._receive(sender, message, now)
            self._local_checker.on_received(replica, sender, message, before)
        else:
            super()._receive(sender, message, now)

    def _serve(self, client: ClientId, message: Any, now: float) -> None:
        assert self.engine is not None
        replica = self.engine.replica
        replaced, before = replica.configuration_index, self._invariants.last_change(replica)
        if self._scenario.linger_share and self._random.random() < LOAD_CHANGES:
            self.engine.set_load(min(self._random.uniform(0.0, 2.0), 1.0))
        super()._serve(client, message, now)
        if (
            isinstance(message, ChangeMembership)
            and self._invariants.last_change(replica) != before
        ):
            self._invariants.on_change(self.id, replaced, message.based_on)

    def _measure_free_space(self) -> None:
        """Draw the room on a disk that other programs also use, until the faults end."""
        assert self.engine is not None
        random, scarce_bytes = self._drawn_space, self._scenario.free_bytes
        is_scarce = self._provocations.active and random.random() < 0.6
        free_bytes = random.choice([0, scarce_bytes]) if is_scarce else AMPLE_BYTES
        self.engine.set_free_space(free_bytes, scarce_bytes // 4)

    def _admit_chunk(
        self, original: Callable[[SnapshotChunk, float], bool], chunk: SnapshotChunk, now: float
    ) -> bool:
        if not self._provocations.active or self._drawn_space.random() < SPACE_CHANGES:
            self._measure_free_space()
        admitted = original(chunk, now)
        if not admitted:
            self._counted("snapshots abandoned" if chunk.sequence else "snapshots declined", {})
        return admitted

    def _became_durable(self, incarnation: int, number: int) -> None:
        self.mirror.on_synced(self.disk.batches_durable)
        super()._became_durable(incarnation, number)

    def _report_durable(self, number: int, now: float) -> None:
        super()._report_durable(number, now)
        assert self.engine is not None
        self._local_checker.check_local_state(self.engine.replica, self.mirror)

    # --- actions ----------------------------------------------------------------------------------

    def _end_turn(self, now: float) -> None:
        assert self.engine is not None
        if self.engine._proposals.linger.until < NEVER:
            serves = self.engine._service.takes_commands()
            self._counted("lingered" if serves else "stepped down while lingering", {})
        super()._end_turn(now)
        base = self.engine.replica.log.base
        if base.index > self.mirror.base.index:
            self.mirror.on_compacted(base)

    def _drain(self, original: Callable[[float], list[Effect]], now: float) -> list[Effect]:
        effects = original(now)
        assert self.engine is not None
        if effects:
            for effect in effects:
                if type(effect) is Apply:
                    self._invariants.time.on_applied(effect.entries, self._fastest_now)
            self._invariants.check_effects(self.engine.replica, effects, now)
            self._local_checker.check_local_state(self.engine.replica, self.mirror)
            rare = [effect for effect in effects if type(effect) not in FREQUENT_MESSAGES]
            if rare:
                self._local_checker.check_effects(self.engine.replica, rare)
                self._image.check_effects(rare)
            first = effects[0]
            if type(first) is Persist and first.truncate_from:
                self._counted("log-truncated", {})
        return effects

    def _propose(
        self, original: Callable[..., EntryId | Refusal], *arguments: Any
    ) -> EntryId | Refusal:
        outcome = original(*arguments)
        if isinstance(outcome, EntryId):
            self._invariants.time.on_proposed(outcome, self._fastest_now)
        return outcome

    def _read(
        self, original: Callable[[ReadContext, float], None], context: ReadContext, now: float
    ) -> None:
        self._local_checker.read_began(self.id, context, self._invariants.committed_index)
        original(context, now)

    def send(self, to: ReplicaId, message: Any) -> None:
        self._invariants.on_sent(self.id, to, message)
        self._request_ids.on_sent(self.incarnation, message)
        kind = type(message)
        if kind is Appended:
            self._local_checker.on_acknowledged(self.id, message)
        elif kind is SnapshotChunk:
            self._invariants.pieces.on_sent(message)
        elif kind is Heartbeat and message.pace > 1:
            self.slow_heartbeats += 1
        elif kind is Submit and message.payload.startswith(SHARED_PREFIX):
            self._counted("shared entries forwarded", {})
        super().send(to, message)

    def sync(self, number: int) -> None:
        self.mirror.on_write_submitted(number, self.disk.batches_written)
        super().sync(number)

    def event(self, name: str, fields: dict[str, Any]) -> None:
        if name == "snapshot-installed":
            self._image.on_installed()
        super().event(name, fields)
        if name == "retired":
            self._world.after(0.0, self._retire)

    def _retire(self, _: Any) -> None:
        """As in production, a replica that its leader retired never serves again."""
        self.crash()
        self.destroyed = True


class VirtualProxy(GroupMember):
    """A proxy leader. No invariant watches it: its errors show at the other members."""

    engine: ProxyEngine | None  # type: ignore[assignment]  # another one, behind the same ports
    replica = None
    slow_heartbeats = 0
    logged_configurations = ()
