"""Checks what MultiPaxos replicas conclude from each other's messages about leases and reads.

lease-exclusivity        when a leader is elected, no earlier leader holds a lease
quorum-read              a read sees everything that was known to be chosen when it began
"""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from raycons.consensus.contract import Effect, ReadContext, ReadFailed, ReadReady, RoleChanged
from raycons.consensus.paxos.multipaxos.ballots import ballot_text
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.simulation.world import Violation
from raycons.selftest.simulation.checks.multipaxos_disk_mirror import MultiPaxosDiskMirror


class RunningReplica(NamedTuple):
    """A running replica."""

    replica: MultiPaxosReplica
    clock: Callable[[], float]  # returns the time on the replica's own clock
    floors: dict[ReadContext, Index]  # what was known to be chosen when each read began


class MultiPaxosLocalStateChecker:
    """Checks the reads and leases of all replicas."""

    checked: frozenset[type] = frozenset()  # the message types for which `on_received` is called

    def __init__(self) -> None:
        self._lives: dict[ReplicaId, RunningReplica] = {}

    def on_started(self, replica: MultiPaxosReplica, clock: Callable[[], float]) -> None:
        """A replica's process has started; `clock` returns its time."""
        self._lives[replica.id] = RunningReplica(replica, clock, {})

    def on_stopped(self, id: ReplicaId) -> None:
        """A replica's process has ended: forget what it had concluded."""
        self._lives.pop(id, None)

    def on_received(self, replica: Any, sender: ReplicaId, message: Any, before: Any) -> None:
        """Do nothing: wrong conclusions show in what replicas write and apply."""

    def on_acknowledged(self, id: ReplicaId, message: Any) -> None:
        """Do nothing: only Raft replicas send such acknowledgements."""

    def check_local_state(self, replica: MultiPaxosReplica, mirror: MultiPaxosDiskMirror) -> None:
        """Check that the replica counts no write as durable that it has not made."""
        if replica.durable_number > replica.outbox.write_number:
            raise Violation("own-disk", f"replica {replica.id} counts a write that it never made")

    def check_effects(self, replica: MultiPaxosReplica, effects: Sequence[Effect]) -> None:
        """Check the effects that the replica returned; its mirror already includes them."""
        for effect in effects:
            if isinstance(effect, ReadReady | ReadFailed):
                self._read_ended(replica, effect)
            elif isinstance(effect, RoleChanged) and effect.role == "leader":
                self._on_elected(replica, effect.term)

    def _on_elected(self, replica: MultiPaxosReplica, ballot: int) -> None:
        for other, clock, _ in self._lives.values():
            leader = other.leadership
            if leader is not None and other.term < ballot and leader.reads.lease_holds(clock()):
                raise Violation(
                    "lease-exclusivity",
                    f"replica {replica.id} leads {ballot_text(ballot)}, while leader {other.id} of "
                    f"{ballot_text(other.term)} holds a lease",
                )

    # --- reads ------------------------------------------------------------------------------------

    def read_began(self, id: ReplicaId, context: ReadContext, committed: Index) -> None:
        """A linearizable read began when `committed` was the highest slot known to be chosen."""
        self._lives[id].floors[context] = committed

    def _read_ended(self, replica: MultiPaxosReplica, effect: ReadReady | ReadFailed) -> None:
        floor = self._lives[replica.id].floors.pop(effect.context, 0)
        if isinstance(effect, ReadReady) and effect.index < floor:
            raise Violation(
                "quorum-read",
                f"replica {replica.id} is to serve a read at {effect.index}, but {floor} was "
                "chosen when it began",
            )
