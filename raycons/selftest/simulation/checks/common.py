"""What the checks of Raft and MultiPaxos share. Their methods raise Violation."""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import (
    Effect,
    EntryId,
    ReadContext,
    ReadFailed,
    ReadReady,
    RoleChanged,
    Term,
)
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.simulation.world import Violation
from raycons.selftest.simulation.checks.crash_consistency import SnapshotChunks
from raycons.selftest.simulation.checks.replicated_time import ReplicatedTimeChecker


@dataclass(slots=True)
class UnsyncedWrite:
    """A write that the disk may still lose."""

    number: int  # the replica's number of the write
    # How many batches the disk had written with this one; 0: none yet.
    position: int = field(default=0, init=False)


class DiskMirror[W: UnsyncedWrite]:
    """A copy of what one replica has written, which knows what the disk has synced."""

    def __init__(self, id: ReplicaId, configuration: Configuration) -> None:
        self.id = id
        self.base = EntryId(0, 0)
        self.configurations: list[tuple[Index, Configuration]] = [(0, configuration)]
        self._writes: deque[W] = deque()

    @property
    def configuration(self) -> Configuration:
        """The latest in the log under Raft, and the latest applied one under MultiPaxos."""
        return self.configurations[-1][1]

    def on_write_submitted(self, number: int, batches: int) -> None:
        """The replica's writes up to `number` are in the disk's first `batches` batches."""
        for write in reversed(self._writes):
            if write.position:
                return
            if write.number <= number:
                write.position = batches


class RunningReplica(NamedTuple):
    """A running replica."""

    replica: Any
    clock: Callable[[], float]  # returns the time on the replica's own clock
    floors: dict[ReadContext, Index]  # what was committed when each read began


class LocalStateChecker(ABC):
    """Checks what replicas conclude from messages: here, about reads and leases."""

    checked: frozenset[type] = frozenset()  # the message types for which `on_received` is called
    _read_invariant: str
    _committed: str  # the protocol's word for it

    def __init__(self) -> None:
        self._lives: dict[ReplicaId, RunningReplica] = {}

    def on_started(self, replica: Any, clock: Callable[[], float]) -> None:
        """A replica's process has started; `clock` returns its time."""
        self._lives[replica.id] = RunningReplica(replica, clock, {})

    def on_stopped(self, id: ReplicaId) -> None:
        """A replica's process has ended: forget what it had concluded."""
        self._lives.pop(id, None)

    def read_began(self, id: ReplicaId, context: ReadContext, committed: Index) -> None:
        """A linearizable read began when `committed` was the highest committed index."""
        self._lives[id].floors[context] = committed

    def check_effects(self, replica: Any, effects: Sequence[Effect]) -> None:
        """Check the effects that the replica returned; its mirror already includes them."""
        for effect in effects:
            if type(effect) is ReadReady or type(effect) is ReadFailed:
                floor = self._lives[replica.id].floors.pop(effect.context, 0)
                if type(effect) is ReadReady and effect.index < floor:
                    raise Violation(
                        self._read_invariant,
                        f"replica {replica.id} is to serve a read at {effect.index}, but {floor} "
                        f"was {self._committed} when it began",
                    )
            elif type(effect) is RoleChanged and effect.role == "leader":
                self._on_elected(replica, effect.term)

    def _lease_holder_before(self, term: Term) -> Any:
        """A leader of an earlier term that holds a lease; None if there is none."""
        for other, clock, _ in self._lives.values():
            leader = other.leadership
            if leader is not None and other.term < term and leader.reads.lease_holds(clock()):
                return other
        return None

    @abstractmethod
    def _on_elected(self, replica: Any, term: Term) -> None: ...

    @abstractmethod
    def check_local_state(self, replica: Any, mirror: Any) -> None:
        """Check what a replica counts as durable, after its effects and after each sync."""


class ProtocolInvariants[M: DiskMirror[Any]](ABC):
    """The invariants of one protocol, which check every step of all replicas."""

    def __init__(self, local_checker: Any) -> None:
        self.local_checker = local_checker
        self.pieces = SnapshotChunks()
        self.time = ReplicatedTimeChecker()
        self.committed_index: Index = 0  # the highest that a replica knows to be committed
        self.committed_configuration = Configuration((), 1)  # the newest one
        self._mirrors: dict[ReplicaId, M] = {}
        self._answers: dict[tuple[str, Index], tuple[bytes, bytes]] = {}
        self._last_led: Term = 0
        self._snapshots: dict[int, Index] = {}  # the last index of each sent snapshot
        self._terms: dict[ReplicaId, Term] = {}
        self._commit: dict[ReplicaId, Index] = {}
        self._applied: dict[ReplicaId, Index] = {}

    def on_store_created(self, id: ReplicaId, configuration: Configuration) -> M:
        """A store was created; returns its mirror, which the caller keeps up to date."""
        if id in self._mirrors:
            raise Violation("identity", f"a new replica is given id {id}, which was used before")
        self._mirrors[id] = self._create_mirror(id, configuration)
        if configuration.peers:
            self.committed_configuration = configuration
        return self._mirrors[id]

    def on_answer(self, place: str, index: Index, data: bytes, answer: bytes) -> bool:
        """Check a state machine's answer at `index`; returns True if it is the first one there.

        At one index, all replicas must apply the same command and return the same answer.
        """
        first = self._answers.setdefault((place, index), (data, answer))
        if first != (data, answer):
            raise Violation(
                "state-machine-safety",
                f"at entry {index} a state machine ({place}) applied {data!r} and answered "
                f"{answer!r}; another replica's applied {first[0]!r} and answered {first[1]!r}",
            )
        return first[1] is answer

    def on_change(self, id: ReplicaId, replaced: Index, based_on: Index) -> None:
        """Check a leader's change: the order must be based on the configuration it replaces."""
        if replaced != based_on:
            raise Violation(
                "configuration",
                f"leader {id} replaces configuration {replaced} on an order based on {based_on}",
            )

    @abstractmethod
    def _create_mirror(self, id: ReplicaId, configuration: Configuration) -> M: ...

    @abstractmethod
    def on_started(self, replica: Any) -> None:
        """The process of `replica` has started and read its disk."""

    @abstractmethod
    def check_effects(self, replica: Any, effects: Sequence[Effect], now: float) -> None:
        """Check effects that are not carried out yet; `now` is on the replica's own clock."""

    @abstractmethod
    def on_sent(self, id: ReplicaId, to: ReplicaId, message: Any) -> None:
        """A replica sends a message: what it acknowledges must be on its disk."""

    @abstractmethod
    def last_change(self, replica: Any) -> Index:
        """The index of the last change of the configuration that the replica has proposed."""
