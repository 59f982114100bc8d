"""One seed of a group that replicates a user's class, with all faults and invariants of its log."""

import math
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import cached_property, partial
from itertools import product
from mmap import mmap
from typing import NamedTuple, cast
from unittest import mock
from zlib import crc32

from msgspec.structs import replace

from raycons.consensus.configuration import Configuration
from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.processes.clients import WorkloadClient
from raycons.lab.simulation.processes.member_process import MemberProcess
from raycons.lab.simulation.scenario import Scenario, draw_seed
from raycons.lab.simulation.world import Violation, World
from raycons.runtime.member.process.object_upkeep import ObjectUpkeep, decisions
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.objects.machine import ObjectMachine
from raycons.runtime.objects.process import deaths
from raycons.runtime.objects.process.host import FINISHED, Host
from raycons.runtime.objects.running.lifecycle import READY
from raycons.runtime.state_machines import journal
from raycons.runtime.state_machines.contract import (
    Command,
    Machine,
    Notify,
    State,
    Table,
)
from raycons.runtime.state_machines.journal import END_KEY, FIRST_KEY, JournalingMachine
from raycons.runtime.state_machines.kv.decoding import MAX_PER_STEP
from raycons.runtime.state_machines.kv.objects import Skip
from raycons.runtime.state_machines.sessions.table import SessionTable
from raycons.runtime.store.memory import MemoryStore
from raycons.selftest.simulation.members import VirtualMember
from raycons.selftest.simulation.objects import hazards
from raycons.selftest.simulation.objects.clients import ObjectClient
from raycons.selftest.simulation.objects.model import ObjectModel
from raycons.selftest.simulation.phases import SeedResult
from raycons.selftest.simulation.run import LogRun

DEADLY_CALLS = 0, 0, 0, 1, 2, 2, 3  # in one run
BACKUP_SHARE = 0.003  # of the entries; after these, a backup is restored and checked
PIECE_BYTES = 200  # so that a snapshot has several pieces, and the next one may have fewer
EXPECTED_EVENTS = (
    "backups restored",
    "callers woken",
    "calls dropped",
    "calls that raised",
    "hosts fixed",
    "members that joined after a skip",
    "objects restored",
    "queries that wrote",
    "result BUSY",
    "result DEFERRED",
    "result OutcomeUnknown",
    "result REFUSED",
    "snapshot-installed",
    "snapshots of objects",
    "timers that ran",
    "timers that were gone",
    "upgrades done",
    "upgrades tried",
)
LOOK_S = 0.1
PATIENCE_S = 2.5  # for a moment at which it may drop the call
DELAYS_S = 0.0, 0.0, 0.0, 0.002, 0.002, 0.05, 0.05, 0.3, 0.3, 1.0  # of a host's thread


class SimulatedHost(Host):
    """Does a snapshot, a restore or an upgrade at once, or later, as a member's thread does."""

    interrupts = (KeyboardInterrupt, hazards.Died, Violation)

    def __init__(self, world: World, member: MemberProcess, record: deaths.DeathRecord) -> None:
        super().__init__()
        self._world, self._member, self._incarnation = world, member, member.incarnation
        self._random = world.random(f"host {member.id} {member.incarnation}")
        self._pending: list[Callable[[], None]] = []
        self._deaths = record
        self.progress, self.stops = record.words, record.stops()
        self.step_bytes = self._random.choice([1000, 4000, self.step_bytes])

    @property
    def is_alive(self) -> bool:
        return self._member.running and self._member.incarnation == self._incarnation

    def resume(self, id: int) -> None:
        self._deaths.resume(self.stops.pop(id))

    def stamp(self) -> bytes:
        return self._member.stamp()

    def start(self, work: Callable[[], None]) -> None:
        self._pending.append(work)
        if delay_s := self._random.choice(DELAYS_S):
            self._world.after(delay_s, self._finish)
        else:
            self._finish(None)

    def wait(self, is_done: Callable[[], bool], at_most_s: float = math.inf) -> None:
        if at_most_s == math.inf:
            self._finish(None)

    def _finish(self, _: None) -> None:
        while self._pending and self.is_alive:
            self._pending.pop(0)()


class Copy(NamedTuple):
    """The parts of one process that run the object."""

    member: MemberProcess
    machine: ObjectMachine
    host: SimulatedHost
    upkeep: ObjectUpkeep


class Operator:
    """Gets a group past deadly calls: with `skip-call`, or by fixing the hosts.

    `copies` are those of the latest processes, by member.

    Attributes:
        forgiven: the members whose next process follows a clean stop.
    """

    def __init__(
        self,
        world: World,
        copies: Mapping[int, Copy],
        configurations: Callable[[], list[Configuration]],
        counts: Counter[str],
    ) -> None:
        self.forgiven: set[int] = set()
        self._world, self._random = world, world.random("skips")
        self._copies, self._configurations, self._counts = copies, configurations, counts
        self._stuck_since: dict[int, float] = {}
        self._decided: set[int] = set()
        world.after(LOOK_S, self._look)

    def _look(self, _: None) -> None:
        self._world.after(LOOK_S, self._look)
        alive = [copy for copy in self._copies.values() if copy.host.is_alive]
        if new := hazards.dropped - self._decided:
            self._decided |= new
            self._counts["calls dropped"] += len(new)
            if alive and self._random.random() < 0.3:
                self._restart([self._random.choice(alive)])
        ids = {each.id for copy in alive if (each := copy.host.stopped)} - hazards.dropped
        if not ids:
            return
        id = min(ids)
        if self._world.now > self._stuck_since.setdefault(id, self._world.now) + PATIENCE_S:
            self.fix_hosts()
        elif self._may_skip(id):
            for copy in alive:
                copy.member.run(partial(self._propose, copy, id))

    def _may_skip(self, id: int) -> bool:
        """As `features.state_machine.skipping.check_skippable`."""
        listed = {each for it in self._configurations() for each in it.ids} & self._copies.keys()
        return all(
            host.is_alive
            and (stopped := host.stopped) is not None
            and stopped.id == id > max(machine.copy.changed, host.progress[FINISHED])
            for _, machine, host, _ in map(self._copies.__getitem__, listed)
        )

    def _propose(self, copy: Copy, id: int, now: float) -> None:
        assert copy.member.engine is not None
        copy.upkeep.propose_skip(copy.member.engine, id, now)

    def fix_hosts(self) -> None:
        """Install what was missing, and stop and start the cluster."""
        self._counts["hosts fixed"] += 1
        self._stuck_since.clear()
        hazards.deadly.clear()
        self._restart([*self._copies.values()])

    def _restart(self, copies: list[Copy]) -> None:
        for member, *_ in copies:
            self.forgiven.add(member.id)
            member.crash()
            self._world.after(self._random.uniform(0.01, 0.2), member.restart)


def draw_object_scenario(seed: int) -> Scenario:
    """The scenario of Raft or MultiPaxos, without the clients that have locks."""
    random = World(seed).random("objects")
    drawn = draw_seed(seed, random.choice(["raft", "multipaxos"]))
    return replace(
        drawn,
        sharing=None,
        has_object=True,
        think_s=random.choice([0.05, 0.1, 0.2]),
        # A snapshot has the code, so it would take longer than the run in the smallest chunks.
        member=replace(
            drawn.member, snapshot_chunk_bytes=max(drawn.member.snapshot_chunk_bytes, 2000)
        ),
    )


class ObjectRun(LogRun):
    """Members store equal objects as different bytes, so the model compares the objects."""

    @cached_property
    def model(self) -> ObjectModel:
        """The plain instance."""
        return ObjectModel(self.events)

    @cached_property
    def _deadly_at(self) -> list[float]:
        """They come together, as the retries of a program do."""
        random = self.world.random("deadly calls")
        first = random.uniform(0.5, 3.0)
        count = random.choice(DEADLY_CALLS)
        return sorted((first + random.choice([0.0, 0.2]) for _ in range(count)), reverse=True)

    def execute(self, seconds: float) -> SeedResult:
        self._copies: dict[int, Copy] = {}
        self._files: dict[int, mmap] = {}  # `running-call`, which outlasts a process
        self._skipper = Operator(self.world, self._copies, self._configurations, self.events)
        with _own_globals():
            return super().execute(seconds)

    def _recover_quorum(self) -> None:
        """Dropping a call needs all replicas, so a mere quorum needs hosts that can run it."""
        self._deadly_at.clear()
        if hazards.deadly:
            self._skipper.fix_hosts()
        super()._recover_quorum()

    def _recover(self) -> None:
        """As in LogRun. Without further calls, all timers must run, and credits must be spent."""
        clients = cast(list[ObjectClient], self.callers)
        self.nemesis.stop_faults()
        for client, id in product(clients, self.members):
            self.network.reset(client.id, id)  # a lost question would last for half a minute
        super()._recover()
        self._await("timers", lambda: not self.model.timers.due_us, lambda: "some have not run")
        self._await_waiters(clients)
        for client in clients * 2:  # one at a time, so that no other call wakes it
            client.wait_once_more()
            self._await_waiters(clients)

    def _await_waiters(self, clients: list[ObjectClient]) -> None:
        self._await(
            "waiters",
            lambda: not any(it.retrying or (it.waiting and self.model.credits) for it in clients),
            lambda: f"callers wait, although there are {self.model.credits} credits",
        )

    def _create_client(self, id: int) -> WorkloadClient:
        return ObjectClient(self.model, self.events, self._deadly_at, id, *self.group.for_clients)

    def _make_unwatched_machine(self, state: State) -> SessionTable:
        return JournalingMachine(state, self.scenario.key_value).with_sessions()

    def _make_machine(self, id: ReplicaId, state: State) -> Machine:
        assert isinstance(state, WriteBehindState)
        who, member = f"replica {id}", self.members[id]
        assert isinstance(member, VirtualMember)
        host = SimulatedHost(self.world, member, self._open_record(id))
        machine = ObjectMachine(
            state,
            self.scenario.key_value,
            host=host,
            interval_s=self.world.random("checkpoints").choice([0.2, 1.0, 3.0]),
            observer=partial(self.model.on_record, who),
        )
        random = self.world.random(f"upkeep {id} {member.incarnation}")
        self._copies[id] = copy = Copy(member, machine, host, ObjectUpkeep(machine, host, random))
        self.world.after(0.0, self._keep_up, copy)
        apply, load, store = machine.apply, machine.load, machine.checkpoints.store

        def apply_and_check(command: Command, tell: Notify | None = None) -> bytes:
            answer = apply(command, tell)
            if machine.lifecycle.phase is READY:
                self.model.check_copy(who, machine, command.index)
                follows_skip = any(
                    0 <= command.index - at // MAX_PER_STEP < 2 for at in hazards.dropped
                )
                if follows_skip or random.random() < BACKUP_SHARE:
                    self._check_backup(who, state, command.index)
            return answer

        def count_and_store() -> bool:
            before, has_stored = machine.snapshots.count, store()
            self.events["snapshots of objects"] += machine.snapshots.count - before
            return has_stored

        def count_and_load() -> None:
            load()
            self.events["objects restored"] += state.applied[0] > 0

        vars(machine).update(apply=apply_and_check, load=count_and_load)
        vars(machine.checkpoints).update(store=count_and_store)
        return machine.with_sessions()

    def _open_record(self, id: ReplicaId) -> deaths.DeathRecord:
        if id not in self._files:
            self._files[id] = deaths.map_file(None)
            self.events["members that joined after a skip"] += bool(hazards.dropped)
        record = deaths.DeathRecord(self._files[id])
        if id in self._skipper.forgiven:
            self._skipper.forgiven.remove(id)
            record.forgive()
        return record

    def _keep_up(self, copy: Copy) -> None:
        def step(now: float) -> None:
            engine = copy.member.engine
            assert engine is not None
            hazards.dropped.update(
                each.id for each in decisions(engine) if type(each) is Skip and each.id > 0
            )
            copy.upkeep.step(engine, now)

        if copy.host.is_alive:
            if not copy.member.paused:
                copy.member.run(step)
            self.world.after(copy.upkeep.pause_s, self._keep_up, copy)

    def _check_backup(self, who: str, state: State, index: int) -> None:
        """A new cluster that begins with this member's records must have the same object."""
        restored = WriteBehindState(MemoryStore(), 1, 1, header_key=b"header")
        restored.put_all(Table.CURRENT, dict(state.scan(Table.CURRENT, FIRST_KEY, END_KEY)))
        host = Host()
        host.interrupts = SimulatedHost.interrupts
        machine = ObjectMachine(restored, self.scenario.key_value, host=host)
        machine.load()
        self.model.check_copy(f"a backup of {who}", machine, index)
        self.events["backups restored"] += 1

    def _fingerprint(self, coverage: dict[str, int]) -> tuple[int, ...]:
        return (crc32(repr((self.model.summaries, coverage)).encode()),)


@contextmanager
def _own_globals() -> Iterator[None]:
    with (
        mock.patch.object(journal, "PIECE_BYTES", PIECE_BYTES),
        mock.patch.object(deaths.log, "disabled", True),
        mock.patch.multiple(hazards, deadly=set(), dropped=set()),
    ):
        yield
