"""What a member knows about the other members' copies of a user's object.

A member sends reports only while one of them is in trouble. So a member without a recent report
counts as able to serve, but only one that has said so can take over from another.
"""

from raycons.consensus.quorum import Index, ReplicaId
from raycons.runtime.member.protocol import CopyReport

VALID_S = 2.0


class PeerCopies:
    """The latest report of each peer.

    Attributes:
        substitute: the peer to which this member sends its clients while it cannot serve, or 0.
    """

    def __init__(self) -> None:
        self.substitute: ReplicaId = 0
        self._reports: dict[ReplicaId, tuple[float, CopyReport]] = {}

    def add(self, sender: ReplicaId, report: CopyReport, now: float) -> None:
        self._reports[sender] = now + VALID_S, report

    def forget(self, peer: ReplicaId) -> None:
        """The connection to a peer has ended."""
        self._reports.pop(peer, None)

    def recent(self, now: float) -> dict[ReplicaId, CopyReport]:
        """The reports that are still valid."""
        return {id: report for id, (until, report) in self._reports.items() if until > now}

    def unable(self, now: float) -> set[ReplicaId]:
        """The peers that cannot serve."""
        return {id for id, report in self.recent(now).items() if not report.can_serve}

    def able(self, now: float, applied: Index = 0) -> list[ReplicaId]:
        """The peers that have said that they can serve, and have applied this entry."""
        return [id for id, it in self.recent(now).items() if it.can_serve and it.applied >= applied]
