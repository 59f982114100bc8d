"""Checks for any protocol: the state machines of all replicas give equal answers and snapshots."""

from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.simulation.world import Violation
from raycons.selftest.simulation.checks.crash_consistency import SnapshotChunks
from raycons.selftest.simulation.checks.replicated_time import ReplicatedTimeChecker


class ReplicaAgreement:
    """Compares the answers and the snapshots of all replicas."""

    def __init__(self) -> None:
        self.pieces = SnapshotChunks()
        self.time = ReplicatedTimeChecker()
        self._answers: dict[tuple[str, Index], tuple[bytes, bytes]] = {}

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
