"""The invariants of each protocol, and their common interface."""

from collections.abc import Sequence
from typing import Any, Protocol

from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import Effect
from raycons.consensus.quorum import Index, ReplicaId
from raycons.selftest.simulation.checks.crash_consistency import SnapshotChunks
from raycons.selftest.simulation.checks.multipaxos_invariants import MultiPaxosInvariants
from raycons.selftest.simulation.checks.raft_invariants import RaftInvariants
from raycons.selftest.simulation.checks.replicated_time import ReplicatedTimeChecker


class ProtocolInvariants(Protocol):
    """The invariants of one protocol, which check every step of all replicas.

    Its methods raise Violation.
    """

    pieces: SnapshotChunks
    time: ReplicatedTimeChecker

    @property
    def committed_configuration(self) -> Configuration:
        """The newest committed (or chosen) configuration."""

    @property
    def local_checker(self) -> Any:
        """The checks of what replicas conclude from messages."""

    @property
    def committed_index(self) -> Index:
        """The highest index that a replica knows to be committed."""

    def on_store_created(self, id: ReplicaId, configuration: Configuration) -> Any:
        """A store was created; returns its mirror, which the caller keeps up to date."""

    def on_started(self, replica: Any) -> None:
        """The process of `replica` has started and read its disk."""

    def check_effects(self, replica: Any, effects: Sequence[Effect], now: float) -> None:
        """The replica returned these effects, which are not carried out yet."""

    def on_sent(self, id: ReplicaId, to: ReplicaId, message: Any) -> None:
        """A replica sends a message."""

    def on_answer(self, place: str, index: Index, data: bytes, answer: bytes) -> bool:
        """Check a state machine's answer at `index`; returns True if it is the first one there."""

    def last_change(self, replica: Any) -> Index:
        """The index of the last change of the configuration that the replica has proposed."""

    def on_change(self, id: ReplicaId, replaced: Index, based_on: Index) -> None:
        """Check a leader's change: the order must be based on the configuration it replaces."""


def invariants_for(protocol: str) -> ProtocolInvariants:
    """Create the invariants of a protocol."""
    return MultiPaxosInvariants() if protocol == "multipaxos" else RaftInvariants()
