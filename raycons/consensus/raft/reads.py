"""Linearizable reads without a log entry: read index, and leases on request.

Read index (dissertation, section 6.4): the leader notes its commit index, a round of heartbeats
confirms that it still leads, and the read is served once that index is applied. All waiting reads
share one round, and most rounds ask only a quorum (`consensus.deferral`). A follower asks its
leader for the index and serves the read itself.

Leases (section 6.4.1, based on promises instead of the election timeout): with each heartbeat a
follower promises not to vote for a while. The leader counts that time from when it *sent* the
heartbeat, minus a margin for clock drift, and answers at once while the promises of a quorum hold.
After a leader has asked a follower to campaign, it serves no lease reads in that term, because the
request may arrive late.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from raycons.consensus import quorum
from raycons.consensus.common.reads import LeaderReads
from raycons.consensus.contract import NEVER
from raycons.consensus.quorum import Index

if TYPE_CHECKING:
    from raycons.consensus.raft.leader import Leader


class RaftReads(LeaderReads):
    """When a Raft leader may answer a read."""

    leader: Leader

    def knows_past(self) -> bool:
        """Whether the term's first entry has committed.

        Until then, the commit index may be behind what an earlier leader acknowledged.
        """
        return self.leader.state.commit >= self.leader.term_start

    def read_index(self) -> Index:
        """The commit index."""
        return self.leader.state.commit

    def lease_holds(self, now: float) -> bool:
        """Whether the promises of a quorum hold now, and an entry of this term has committed."""
        leader, state = self.leader, self.leader.state
        if not state.configuration.lease_s or leader.leases_ended or not self.knows_past():
            return False
        until = {id: progress.promised_until for id, progress in leader.progress.items()}
        until[state.id] = NEVER  # a leader votes for nobody else
        return now < quorum.quorum_time(state.configuration.halves, until)

    def finish_rounds(self) -> None:
        """Answer the reads of all rounds that a quorum has confirmed."""
        leader, state = self.leader, self.leader.state
        acked = {id: progress.acked_round for id, progress in leader.progress.items()}
        acked[state.id] = leader.rounds.newest
        confirmed = state.quorum_index(acked)
        while self.in_flight and self.in_flight[0].number <= confirmed:
            done = self.in_flight.popleft()
            others = [id for id, round in acked.items() if round < done.number]
            leader.rounds.recipients.confirmed(done.number, others)
            self._answer(done.reads, done.read_at)

    def ask_all_followers(self, now: float) -> None:
        """Ask the other followers too; a new configuration may not need any of them."""
        super().ask_all_followers(now)
        if self.in_flight:
            self.finish_rounds()
